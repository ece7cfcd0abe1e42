//! Measures this process's wall time and CPU time.

use std::{
    fs,
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use zms_integration_tests::proxy::Counts;

use crate::{Failure, statistics::percentile};

/// A stopwatch for wall time and CPU time.
pub(crate) struct Stopwatch {
    wall: Instant,
    cpu: Duration,
    wake_ups: Option<u64>,
}

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self { wake_ups: wake_ups(|_| true), cpu: process_cpu(), wall: Instant::now() }
    }

    /// Returns the sample for `messages` since the start.
    pub(crate) fn stop(&self, messages: u64) -> Sample {
        let wall = self.wall.elapsed();
        Sample {
            messages,
            wall,
            cpu: process_cpu().saturating_sub(self.cpu),
            peak: peak_memory(),
            wake_ups: wake_ups(|_| true).zip(self.wake_ups).map(|(now, before)| now.saturating_sub(before)),
            latency: None,
            effort: None,
            allocations: None,
            batch_size: None,
            traffic: None,
        }
    }
}

/// CPU time of all threads of this process, in user and kernel mode.
fn process_cpu() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    // Neither is negative, since the clock starts with the process.
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Returns this process's peak resident memory, if the system reports it.
pub(crate) fn peak_memory() -> Option<u64> {
    zms_integration_tests::resources::peak_resident(std::process::id()).map(|bytes| bytes as u64)
}

/// Returns how often the live threads with the selected names have slept, if the system reports it.
pub(crate) fn wake_ups(selects: fn(&str) -> bool) -> Option<u64> {
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        let field = |name: &str| Some(status.lines().find_map(|line| line.strip_prefix(name))?.trim());
        field("Name:").filter(|name| selects(name))?;
        field("voluntary_ctxt_switches:")?.parse::<u64>().ok()
    };
    Some(fs::read_dir("/proc/self/task").ok()?.flatten().filter_map(of_thread).sum())
}

/// One measurement.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sample {
    /// Messages measured.
    pub(crate) messages: u64,
    /// How long they took.
    pub(crate) wall: Duration,
    /// The CPU time that the process spent meanwhile, on all threads.
    pub(crate) cpu: Duration,
    /// The process's peak resident memory, in bytes.
    pub(crate) peak: Option<u64>,
    /// How often its threads slept and were woken meanwhile.
    pub(crate) wake_ups: Option<u64>,
    /// Per-message latency, if the workload measures it.
    pub(crate) latency: Option<Latency>,
    /// Total handler time, if the workload's handlers wait.
    pub(crate) effort: Option<HandlerTime>,
    /// Allocations on the measured thread, if the workload counts them.
    pub(crate) allocations: Option<u64>,
    /// The mean number of records in the batches that the broker has stored, including the warm-up.
    pub(crate) batch_size: Option<f64>,
    /// The traffic with the brokers, including the start and the warm-up. The runner's proxies count it.
    pub(crate) traffic: Option<Counts>,
}

/// Latency of single messages.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Latency {
    /// Half of the messages were faster.
    pub(crate) p50: Duration,
    /// One in a hundred was slower.
    pub(crate) p99: Duration,
}

/// The total time spent in handlers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct HandlerTime {
    /// The measured total.
    pub(crate) spent: Duration,
    /// The total of the requested waits.
    pub(crate) nominal: Duration,
    /// The number of concurrent handlers.
    pub(crate) workers: u32,
}

impl Sample {
    /// Adds the latencies of the single messages.
    pub(crate) fn with_latencies(mut self, mut latencies: Vec<Duration>) -> Self {
        latencies.sort_unstable();
        self.latency = Some(Latency { p50: percentile(&latencies, 50), p99: percentile(&latencies, 99) });
        self
    }

    pub(crate) fn with_effort(self, effort: HandlerTime) -> Self {
        Self { effort: Some(effort), ..self }
    }

    pub(crate) fn with_allocations(self, allocations: u64) -> Self {
        Self { allocations: Some(allocations), ..self }
    }

    /// Returns the workers' utilisation: handler time per worker divided by wall time. NaN if handlers do not wait.
    pub(crate) fn of_the_ideal(&self) -> f64 {
        self.effort.map_or(f64::NAN, |effort| self.part(effort.spent / effort.workers))
    }

    /// Like [`of_the_ideal`](Self::of_the_ideal) with the requested waits, so late timers count as overhead.
    pub(crate) fn of_nominal(&self) -> f64 {
        self.effort.map_or(f64::NAN, |effort| self.part(effort.nominal / effort.workers))
    }

    fn part(&self, time: Duration) -> f64 {
        time.as_secs_f64() / self.wall.as_secs_f64()
    }

    /// Returns the number of allocations, or NaN if they were not counted.
    pub(crate) fn allocations(&self) -> f64 {
        self.allocations.map_or(f64::NAN, as_f64)
    }

    /// Returns the allocations per message, or NaN if they were not counted.
    pub(crate) fn allocations_each(&self) -> f64 {
        self.allocations() / as_f64(self.messages)
    }

    /// Returns the wake-ups per message, or NaN if they are unknown.
    pub(crate) fn wake_ups_each(&self) -> f64 {
        self.wake_ups.map_or(f64::NAN, as_f64) / as_f64(self.messages)
    }

    /// Returns the peak memory in MiB, or NaN if it is unknown.
    pub(crate) fn peak_mib(&self) -> f64 {
        self.peak.map_or(f64::NAN, |bytes| as_f64(bytes) / 1_048_576.0)
    }

    /// Messages per second.
    pub(crate) fn rate(&self) -> f64 {
        as_f64(self.messages) / self.wall.as_secs_f64()
    }

    /// CPU time of one message, in nanoseconds.
    pub(crate) fn cpu_ns(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e9 / as_f64(self.messages)
    }

    pub(crate) fn to_json(self) -> Value {
        let mut value = json!({
            "messages": self.messages,
            "wall_ns": nanos(self.wall),
            "cpu_ns": nanos(self.cpu),
        });
        if let Some(peak) = self.peak {
            value["peak_bytes"] = peak.into();
        }
        if let Some(wake_ups) = self.wake_ups {
            value["wake_ups"] = wake_ups.into();
        }
        if let Some(allocations) = self.allocations {
            value["allocations"] = allocations.into();
        }
        if let Some(batch_size) = self.batch_size {
            value["batch_size"] = batch_size.into();
        }
        if let Some(traffic) = self.traffic {
            value["requests"] = traffic.requests.into();
            value["request_bytes"] = traffic.request_bytes.into();
            value["response_bytes"] = traffic.response_bytes.into();
        }
        if let Some(effort) = self.effort {
            value["spent_ns"] = nanos(effort.spent).into();
            value["nominal_ns"] = nanos(effort.nominal).into();
            value["workers"] = effort.workers.into();
        }
        if let Some(latency) = self.latency {
            value["p50_ns"] = nanos(latency.p50).into();
            value["p99_ns"] = nanos(latency.p99).into();
        }
        value
    }

    pub(crate) fn from_json(text: &str) -> Result<Self, Failure> {
        let value: Value = serde_json::from_str(text)?;
        let nanos = |field: &str| value[field].as_u64().map(Duration::from_nanos);
        let needed = |field: &str| nanos(field).ok_or_else(|| format!("a measurement without {field}"));
        let workers = value["workers"].as_u64().and_then(|workers| u32::try_from(workers).ok());
        Ok(Self {
            messages: value["messages"].as_u64().ok_or("a measurement without messages")?,
            wall: needed("wall_ns")?,
            cpu: needed("cpu_ns")?,
            peak: value["peak_bytes"].as_u64(),
            wake_ups: value["wake_ups"].as_u64(),
            latency: nanos("p50_ns").zip(nanos("p99_ns")).map(|(p50, p99)| Latency { p50, p99 }),
            effort: nanos("spent_ns")
                .zip(nanos("nominal_ns"))
                .zip(workers)
                .map(|((spent, nominal), workers)| HandlerTime { spent, nominal, workers }),
            allocations: value["allocations"].as_u64(),
            batch_size: value["batch_size"].as_f64(),
            traffic: None,
        })
    }
}

/// Saturates after 584 years.
fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[expect(clippy::cast_precision_loss, reason = "counts of messages and bytes stay far below 2^53")]
pub(crate) fn as_f64(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Sample {
        Sample {
            messages: 4,
            wall: Duration::from_secs(2),
            cpu: Duration::from_micros(8),
            peak: Some(3 << 20),
            wake_ups: Some(6),
            effort: Some(HandlerTime {
                spent: Duration::from_secs(6),
                nominal: Duration::from_secs(4),
                workers: 4,
            }),
            allocations: Some(5),
            batch_size: Some(1.5),
            traffic: None,
            latency: Some(Latency { p50: Duration::from_micros(3), p99: Duration::from_millis(1) }),
        }
    }

    #[test]
    fn sample_round_trips_through_json() {
        let plain = Sample { latency: None, effort: None, peak: None, allocations: None, ..sample() };
        for sample in [sample(), plain] {
            assert_eq!(Sample::from_json(&sample.to_json().to_string()).unwrap(), sample);
        }
    }

    #[test]
    fn rate_and_cpu_are_per_message() {
        assert!((sample().rate() - 2.0).abs() < 1e-9);
        assert!((sample().cpu_ns() - 2000.0).abs() < 1e-9);
    }

    #[test]
    fn ideal_means_fully_busy_workers() {
        assert!((sample().of_the_ideal() - 0.75).abs() < 1e-9);
        assert!((sample().of_nominal() - 0.5).abs() < 1e-9);
        assert!(Sample { effort: None, ..sample() }.of_the_ideal().is_nan());
    }

    #[test]
    fn peak_memory_is_read_from_proc() {
        let expected = fs::exists("/proc/self/status").unwrap();
        assert_eq!(peak_memory().is_some_and(|bytes| bytes > 100_000), expected);
    }

    #[test]
    fn cpu_time_includes_other_threads() {
        let watch = Stopwatch::start();
        let work = || (0..20_000_000_u64).fold(0, |sum, i| std::hint::black_box(sum ^ i));
        std::thread::spawn(work).join().unwrap();
        let sample = watch.stop(1);
        assert!(sample.cpu > Duration::from_millis(1), "{sample:?}");
    }
}
