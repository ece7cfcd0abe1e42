//! Tells whether handler calls are too short to be worth spreading over workers.

use std::{
    sync::atomic::{AtomicI64, Ordering::Relaxed},
    time::Duration,
};

/// Calls that are shorter on average count as fast. Sorting a message into its lane and running it there takes about this
/// long, so one worker that handles such messages in offset order is as fast as many workers with lanes.
const FAST_CALL_NANOS: i64 = 1000;
/// The limit of the balance in both directions. It exceeds the time for which a busy machine deschedules a worker.
const MAX_BALANCE_NANOS: i64 = 20_000_000;
/// A new pool needs about a thousand fast calls before it counts as fast.
const INITIAL_BALANCE_NANOS: i64 = -1_000_000;

/// The time by which a pool's recent handler calls were shorter than [`FAST_CALL_NANOS`] each.
pub(super) struct HandlerSpeed(AtomicI64);

impl HandlerSpeed {
    pub(super) fn new() -> Self {
        Self(AtomicI64::new(INITIAL_BALANCE_NANOS))
    }

    pub(super) fn is_fast(&self) -> bool {
        self.0.load(Relaxed) > 0
    }

    /// Records that `calls` handler calls took `time` in total.
    pub(super) fn record(&self, calls: u32, time: Duration) {
        let saved = i64::from(calls) * FAST_CALL_NANOS - i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
        let before = self.0.load(Relaxed);
        let after = before.saturating_add(saved).clamp(-MAX_BALANCE_NANOS, MAX_BALANCE_NANOS);
        // At a steady speed the balance stays at a limit, and workers only read it. A concurrent update may be lost.
        if after != before {
            self.0.store(after, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handlers_count_as_fast_only_after_many_fast_calls() {
        let speed = HandlerSpeed::new();
        speed.record(64, Duration::from_micros(6));
        assert!(!speed.is_fast());
        speed.record(2000, Duration::from_micros(200));
        assert!(speed.is_fast());
    }

    #[test]
    fn a_short_interruption_is_tolerated_and_a_slow_call_is_not() {
        let speed = HandlerSpeed::new();
        speed.record(u32::MAX, Duration::ZERO);
        speed.record(64, Duration::from_millis(5));
        assert!(speed.is_fast());
        speed.record(1, Duration::from_millis(50));
        assert!(!speed.is_fast());
    }

    #[test]
    fn a_long_slow_period_is_forgotten() {
        let speed = HandlerSpeed::new();
        speed.record(1, Duration::MAX);
        speed.record(25_000, Duration::from_millis(2));
        assert!(speed.is_fast());
    }
}
