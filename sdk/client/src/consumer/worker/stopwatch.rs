//! Measures handler latency.

use std::time::{Duration, Instant};

use zms_core::stats::histogram::Histogram;

/// Times one worker's handler calls. Reading the clock costs as much as a very fast handler, so fast calls are timed
/// per run and only slower ones individually.
pub(super) struct Stopwatch {
    /// The start of the run, or of the current call if calls are timed individually.
    since: Option<Instant>,
    /// The calls that have finished since then.
    calls: u64,
    per_call: bool,
    /// The longest call of the run.
    longest: Duration,
    /// The time of the run's calls that were timed individually.
    timed: Duration,
}

/// Calls faster than this are not timed individually.
const FAST_CALL: Duration = Duration::from_millis(1);

impl Stopwatch {
    pub(super) fn new() -> Self {
        Self { since: None, calls: 0, per_call: true, longest: Duration::ZERO, timed: Duration::ZERO }
    }

    pub(super) fn begin(&mut self, clock: impl Fn() -> Instant) {
        self.since.get_or_insert_with(clock);
    }

    /// Ends a call. The same instant starts the next one, because the gap between them is negligible.
    pub(super) fn end(&mut self, times: &Histogram, clock: impl Fn() -> Instant) {
        self.calls += 1;
        if self.per_call
            && let Some(since) = &mut self.since
        {
            let now = clock();
            let time = now.saturating_duration_since(std::mem::replace(since, now));
            times.count(micros(time));
            self.longest = self.longest.max(time);
            self.timed += time;
            self.calls = 0;
        }
    }

    /// Returns whether the run's calls have taken `limit`. If they are not timed individually, it reads the
    /// clock only when their number has doubled.
    #[inline]
    pub(super) fn has_taken(&self, limit: Duration, clock: impl Fn() -> Instant) -> bool {
        let is_late = |since| clock().saturating_duration_since(since) >= limit;
        self.timed >= limit || (self.calls.is_power_of_two() && self.since.is_some_and(is_late))
    }

    /// Ends the run.
    pub(super) fn close(&mut self, times: &Histogram, clock: impl Fn() -> Instant) {
        if let Some(others) = self.calls.checked_sub(1)
            && let Some(since) = self.since
        {
            let time = clock().saturating_duration_since(since);
            self.longest = time;
            if time < FAST_CALL {
                times.run().count_equal(micros(time) / self.calls, self.calls);
            } else {
                // The previous run had only fast calls, so assume one slow call. The next run is timed per call.
                let mut run = times.run();
                run.count_equal(0, others);
                run.count(micros(time));
            }
        }
        self.per_call = self.longest >= FAST_CALL;
        (self.since, self.calls, self.longest, self.timed) = (None, 0, Duration::ZERO, Duration::ZERO);
    }
}

pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Times runs of calls with these durations in microseconds. Returns the histogram and the number of clock reads.
    fn watch(runs: &[&[u64]]) -> (Vec<(u64, u64)>, u32) {
        let (began, now, reads) = (Instant::now(), Cell::new(0), Cell::new(0));
        let clock = || {
            reads.set(reads.get() + 1);
            began + Duration::from_micros(now.get())
        };
        let (mut watch, times) = (Stopwatch::new(), Histogram::new());
        for run in runs {
            for call in *run {
                watch.begin(clock);
                now.set(now.get() + call);
                watch.end(&times, clock);
            }
            watch.close(&times, clock);
            now.set(now.get() + 1_000_000);
        }
        (times.counted().values().collect(), reads.get())
    }

    #[test]
    fn slow_calls_are_timed_individually_and_idle_time_is_not_counted() {
        let (times, _) = watch(&[&[2_048, 4_096], &[], &[2_048]]);
        assert_eq!(times, [(2_303, 2), (4_096, 1)]);
    }

    #[test]
    fn fast_calls_cost_two_clock_reads_per_run() {
        let (times, reads) = watch(&[&[4], &[4; 64], &[4; 64]]);
        assert_eq!((times, reads), (vec![(4, 129)], 2 + 2 + 2));
    }

    #[test]
    fn a_slow_call_among_fast_ones_enables_timing_per_call() {
        let (times, _) = watch(&[&[4], &[0, 0, 5_000_000], &[5_000_000, 5_000_000]]);
        assert_eq!(times, [(0, 2), (4, 1), (5_000_000, 3)]);
    }
}
