//! How long handlers take.

use std::time::{Duration, Instant};

use zms_core::stats::histogram::Histogram;

/// Times the calls of one worker. A look at the clock costs as much as the shortest handlers do, so that calls are timed one
/// by one only where they are not that short: else whole turns are.
pub(super) struct Stopwatch {
    /// When the turn's first call began, or the present one where each is timed.
    since: Option<Instant>,
    /// Ended since then.
    calls: u64,
    /// Each call is timed.
    closely: bool,
    /// The longest call of the turn.
    longest: Duration,
}

/// Nobody wants to know more precisely how long a call took that took less.
const SHORT: Duration = Duration::from_millis(1);

impl Stopwatch {
    pub(super) fn new() -> Self {
        Self { since: None, calls: 0, closely: true, longest: Duration::ZERO }
    }

    /// A call begins.
    pub(super) fn begin(&mut self, clock: impl Fn() -> Instant) {
        self.since.get_or_insert_with(clock);
    }

    /// It has ended. The next one of the turn begins now: what lies between them is short.
    pub(super) fn end(&mut self, times: &Histogram, clock: impl Fn() -> Instant) {
        self.calls += 1;
        if self.closely
            && let Some(since) = &mut self.since
        {
            let now = clock();
            let time = now.saturating_duration_since(std::mem::replace(since, now));
            times.count(micros(time));
            self.longest = self.longest.max(time);
            self.calls = 0;
        }
    }

    /// The turn is over.
    pub(super) fn close(&mut self, times: &Histogram, clock: impl Fn() -> Instant) {
        if let Some(others) = self.calls.checked_sub(1)
            && let Some(since) = self.since
        {
            let time = clock().saturating_duration_since(since);
            self.longest = time;
            if time < SHORT {
                times.run().count_equal(micros(time) / self.calls, self.calls);
            } else {
                // Where all were short before, one was long now. If more were, the next turn will tell.
                let mut run = times.run();
                run.count_equal(0, others);
                run.count(micros(time));
            }
        }
        self.closely = self.longest >= SHORT;
        (self.since, self.calls, self.longest) = (None, 0, Duration::ZERO);
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Turns of calls that take so many microseconds each; what was counted, and the looks at the clock.
    fn watch(turns: &[&[u64]]) -> (Vec<(u64, u64)>, u32) {
        let (began, now, looks) = (Instant::now(), Cell::new(0), Cell::new(0));
        let clock = || {
            looks.set(looks.get() + 1);
            began + Duration::from_micros(now.get())
        };
        let (mut watch, times) = (Stopwatch::new(), Histogram::new());
        for turn in turns {
            for call in *turn {
                watch.begin(clock);
                now.set(now.get() + call);
                watch.end(&times, clock);
            }
            watch.close(&times, clock);
            now.set(now.get() + 1_000_000);
        }
        (times.counted().values().collect(), looks.get())
    }

    #[test]
    fn long_calls_are_timed_one_by_one_and_time_between_turns_is_nobodys() {
        let (times, _) = watch(&[&[2_048, 4_096], &[], &[2_048]]);
        assert_eq!(times, [(2_303, 2), (4_096, 1)]);
    }

    #[test]
    fn short_calls_cost_two_looks_at_the_clock_for_a_turn() {
        let (times, looks) = watch(&[&[4], &[4; 64], &[4; 64]]);
        assert_eq!((times, looks), (vec![(4, 129)], 2 + 2 + 2));
    }

    #[test]
    fn a_long_call_among_short_ones_is_found_and_the_next_ones_are_timed() {
        let (times, _) = watch(&[&[4], &[0, 0, 5_000_000], &[5_000_000, 5_000_000]]);
        assert_eq!(times, [(0, 2), (4, 1), (5_000_000, 3)]);
    }
}
