//! The backoff between connection attempts.

use std::time::Duration;

use zms_core::backoff::Backoff;

const INITIAL_DELAY: Duration = Duration::from_millis(50);
const MAX_DELAY: Duration = Duration::from_secs(1);

/// The first attempt is immediate. Later ones use jittered exponential backoff, so that clients do not all reconnect at
/// once.
#[derive(Default)]
pub(super) struct ReconnectBackoff {
    attempts: u32,
}

impl ReconnectBackoff {
    /// Returns the delay before the next attempt.
    pub(super) fn next_delay(&mut self) -> Duration {
        let attempts = self.attempts;
        self.attempts = self.attempts.saturating_add(1);
        if attempts == 0 {
            return Duration::ZERO;
        }
        Backoff::new(INITIAL_DELAY, MAX_DELAY).delay(attempts, fastrand::u64(..))
    }

    /// Resets the backoff if the connection was stable. One that broke immediately counts as a failure, so that a
    /// server that accepts and then drops connections does not cause a busy loop.
    pub(super) fn connection_ended(&mut self, lasted: Duration) {
        if lasted >= MAX_DELAY {
            self.attempts = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_up_to_the_maximum() {
        let mut backoff = ReconnectBackoff::default();
        assert_eq!(backoff.next_delay(), Duration::ZERO);
        let mut least = INITIAL_DELAY / 2;
        for _ in 0..100 {
            let delay = backoff.next_delay();
            assert!(delay >= least && delay <= MAX_DELAY, "{delay:?}");
            least = (least * 2).min(MAX_DELAY / 2);
        }
    }

    #[test]
    fn only_a_stable_connection_resets_the_backoff() {
        let mut backoff = ReconnectBackoff::default();
        backoff.next_delay();
        backoff.connection_ended(Duration::from_millis(1));
        assert!(backoff.next_delay() >= INITIAL_DELAY / 2);
        backoff.connection_ended(MAX_DELAY);
        assert_eq!(backoff.next_delay(), Duration::ZERO);
    }
}
