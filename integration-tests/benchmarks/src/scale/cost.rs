//! The cost of each busy topic, and how it changes with their number.

use std::{fs, time::Duration};

use zms_integration_tests::resources::Resources;

use super::protocol::Started;
use crate::{
    Failure,
    statistics::{Goal, Range},
};

/// Growth counts as linear if the cost per topic rises by no more than this, which allows for noise and CPU caches.
const LINEAR: Goal = Goal::AtMost(1.25);

/// The total cost of one instance's busy topics.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Cost {
    pub(super) busy: usize,
    /// To resolve each topic and have its first message acknowledged.
    pub(super) first_send: Duration,
    pub(super) first_send_cpu: Duration,
    /// From the first registry change until the last topic had switched.
    pub(super) reroute: Duration,
    pub(super) reroute_cpu: Duration,
    /// The CPU time of the mock clusters during the reroute. They serve both instances, and compete with them for the cores.
    pub(super) reroute_mocks_cpu: Duration,
    /// For one more message to each topic, at a constant rate. Includes the work that a reroute leaves for later.
    pub(super) next_send_cpu: Duration,
    /// The resident bytes that this added.
    pub(super) memory: usize,
    /// The same after the reroute, when the old clients still have the topics.
    pub(super) memory_rerouted: usize,
}

impl Cost {
    /// Returns the cost up to the first messages. It includes the busy topics' share of resolving all topics.
    pub(super) fn of_start(started: &Started, busy: usize) -> Result<Self, Failure> {
        let Started { topics, first, known, used, .. } = *started;
        let share = f64::from(u32::try_from(busy)?) / f64::from(u32::try_from(topics)?);
        let millis = |millis: u128| millis.try_into().map(Duration::from_millis);
        let unused_memory = known.resident.saturating_sub(first.resident) * (topics - busy) / topics;
        Ok(Self {
            busy,
            first_send: millis(started.known_ms)?.mul_f64(share) + millis(started.used_ms)?,
            first_send_cpu: started.known_cpu.mul_f64(share) + started.used_cpu,
            memory: used.resident.saturating_sub(first.resident + unused_memory),
            ..Self::default()
        })
    }

    /// Returns each figure per topic, with its name and whether it is the SDK's.
    #[expect(clippy::cast_precision_loss, reason = "the figures are only printed")]
    fn per_topic(&self) -> [(&'static str, f64, bool); 8] {
        let micros = |time: Duration| time.as_secs_f64() * 1e6 / self.busy as f64;
        let kib = |bytes: usize| bytes as f64 / 1024.0 / self.busy as f64;
        [
            ("first_send_us", micros(self.first_send), true),
            ("first_send_cpu_us", micros(self.first_send_cpu), true),
            ("reroute_us", micros(self.reroute), true),
            ("reroute_cpu_us", micros(self.reroute_cpu), true),
            ("next_send_cpu_us", micros(self.next_send_cpu), true),
            ("memory_kib", kib(self.memory), true),
            ("memory_rerouted_kib", kib(self.memory_rerouted), true),
            ("reroute_mocks_cpu_us", micros(self.reroute_mocks_cpu), false),
        ]
    }
}

/// Returns a line for each figure: its value per topic in each run, and the ratio of the last run to the first.
pub(super) fn growth(runs: &[Cost]) -> Vec<String> {
    let Some(first) = runs.first() else { return Vec::new() };
    let line = |(index, (name, at_first, is_ours)): (usize, (&str, f64, bool))| {
        let value = |run: &Cost| run.per_topic()[index].1;
        let mut words = vec![format!("per_topic={name}")];
        words.extend(runs.iter().map(|run| format!("at_{}={:.1}", run.busy, value(run))));
        if let Some(ratio) = Range::of(runs[1..].last().map(|last| value(last) / at_first)) {
            words.push(format!("ratio={:.2}", ratio.median));
            words.extend(is_ours.then(|| format!("goal={LINEAR} {}", LINEAR.verdict(ratio))));
        }
        words.join(" ")
    };
    first.per_topic().into_iter().enumerate().map(line).collect()
}

/// Returns the CPU time of all threads of a process, including those that have ended.
pub(super) fn cpu_time(process: u32) -> Result<Duration, Failure> {
    Ok(Resources::of(process).ok_or("the process has exited")?.cpu_time)
}

/// Returns the resident bytes of a process.
pub(super) fn resident(process: u32) -> Result<usize, Failure> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("the process has exited")?;
    Ok(line.trim_end_matches("kB").trim().parse::<usize>()? * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_compares_the_cost_per_topic() {
        let cost = |busy, seconds| Cost {
            busy,
            reroute: Duration::from_secs(seconds),
            memory: busy * 2048,
            ..Cost::default()
        };
        let lines = growth(&[cost(1_000, 1), cost(10_000, 50)]);
        for expected in [
            "per_topic=reroute_us at_1000=1000.0 at_10000=5000.0 ratio=5.00 goal=<=1.25 short",
            "per_topic=memory_kib at_1000=2.0 at_10000=2.0 ratio=1.00 goal=<=1.25 ok",
        ] {
            assert!(lines.iter().any(|line| line == expected), "{lines:#?}");
        }
        assert!(growth(&[cost(1_000, 1)]).iter().all(|line| !line.contains("ratio")));
    }
}
