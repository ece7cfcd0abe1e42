//! Rate limiting for repeated log lines.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Admits the first event, and then at most one per period. The default period is 10 seconds.
#[derive(Debug)]
pub(crate) struct LogThrottle {
    period: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last_logged: Option<Instant>,
    suppressed: u64,
}

impl Default for LogThrottle {
    fn default() -> Self {
        Self::new(Duration::from_secs(10))
    }
}

impl LogThrottle {
    pub(crate) fn new(period: Duration) -> Self {
        Self { period, state: Mutex::default() }
    }

    /// If the event may be logged, returns the number of events suppressed since the last logged one.
    pub(crate) fn pass(&self) -> Option<u64> {
        self.pass_at(Instant::now())
    }

    /// Like [`pass`](Self::pass), for an event that occurred at `now`.
    pub(crate) fn pass_at(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        if state.last_logged.is_some_and(|last| now.duration_since(last) < self.period) {
            state.suppressed += 1;
            return None;
        }
        state.last_logged = Some(now);
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_logged_once() {
        let throttle = LogThrottle::default();
        assert_eq!(throttle.pass(), Some(0));
        assert_eq!((0..100).filter_map(|_| throttle.pass()).count(), 0);
        assert_eq!(throttle.pass_at(Instant::now() + throttle.period), Some(100));
    }
}
