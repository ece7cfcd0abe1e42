//! Timing for the poll loop's periodic work, and streaks of client errors.

use std::time::{Duration, Instant};

use zms_core::backoff::Backoff;

use crate::engine::EngineError;

/// Keeps an unreachable broker from occupying the poll loop.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// Returns a random interval of at least half of `max`. Subscriptions that start together would otherwise make their blocking
/// requests together, and each would need a thread.
pub(crate) fn jittered(max: Duration) -> Duration {
    max.mul_f64(1.0 - fastrand::f64() / 2.0)
}

/// The next due time of a periodic task, with backoff after failures.
pub(crate) struct Timer {
    at: Instant,
    failures: u32,
}

impl Timer {
    pub(crate) fn new(at: Instant) -> Self {
        Self { at, failures: 0 }
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        now >= self.at
    }

    pub(crate) fn due(&self) -> Instant {
        self.at
    }

    pub(crate) fn failures(&self) -> u32 {
        self.failures
    }

    pub(crate) fn not_later_than(&mut self, at: Instant) {
        if self.failures == 0 {
            self.at = self.at.min(at);
        }
    }

    /// Ends any backoff and sets the next due time.
    pub(crate) fn reset(&mut self, next: Instant) {
        *self = Self::new(next);
    }

    pub(crate) fn fail(&mut self, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        self.at = now + RETRY_BACKOFF.delay(self.failures, u64::MAX);
    }
}

/// Consecutive errors from a client.
#[derive(Default)]
pub(crate) struct ErrorStreak {
    error: Option<EngineError>,
    count: u64,
    first: Option<Instant>,
    last: Option<Instant>,
}

impl ErrorStreak {
    /// A client reports an outage every few seconds and a rejection only once. After this long without a report, the
    /// cause may be gone.
    const QUIET: Duration = Duration::from_secs(10);

    /// Records an error. Returns `true` if it should be logged: it is the streak's first error, or its first persistent
    /// one.
    pub(crate) fn take(&mut self, error: &EngineError, now: Instant) -> bool {
        let has_persistent = self.error.as_ref().is_some_and(|present| present.kind.is_lasting());
        let should_log = self.error.is_none() || (error.kind.is_lasting() && !has_persistent);
        // A rejected client also reports that all brokers are down, which must not hide the cause.
        if error.kind.is_lasting() || !has_persistent {
            self.error = Some(error.clone());
        }
        self.count += 1;
        self.first.get_or_insert(now);
        self.last = Some(now);
        should_log
    }

    /// Returns the most informative error and the start of the streak.
    pub(crate) fn present(&self) -> Option<(&EngineError, Instant)> {
        self.error.as_ref().zip(self.first)
    }

    /// Returns `true` if the last error is older than [`QUIET`](Self::QUIET).
    pub(crate) fn is_quiet(&self, now: Instant) -> bool {
        self.last.is_some_and(|last| now.saturating_duration_since(last) >= Self::QUIET)
    }

    /// Ends the streak and returns its error and length.
    pub(crate) fn end(&mut self) -> Option<(EngineError, u64)> {
        let ended = std::mem::take(self);
        Some((ended.error?, ended.count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::FailureKind;

    fn error(kind: FailureKind) -> EngineError {
        EngineError { kind, reason: format!("{kind:?}") }
    }

    #[test]
    fn a_rejection_is_not_hidden_by_the_errors_that_it_causes() {
        let (mut streak, now) = (ErrorStreak::default(), Instant::now());
        assert!(streak.take(&error(FailureKind::Unreachable), now));
        assert!(!streak.take(&error(FailureKind::UnknownTopic), now), "one line for a streak");
        assert!(streak.take(&error(FailureKind::Denied), now), "and one for its cause");
        assert!(!streak.take(&error(FailureKind::Unreachable), now));
        let (shown, since) = streak.present().unwrap();
        assert_eq!((shown.kind, since), (FailureKind::Denied, now));
        assert!(!streak.is_quiet(now) && streak.is_quiet(now + ErrorStreak::QUIET));
        assert_eq!(streak.end().map(|(_, count)| count), Some(4));
        assert!(streak.present().is_none());
    }
}
