//! The order to end, given once and only made stricter after.

use std::{
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use crate::util::timeout::bounded;

/// A latch with a deadline.
#[derive(Debug, Default)]
pub(crate) struct StopSignal {
    deadline: Mutex<Option<StopDeadline>>,
    given: Condvar,
}

/// When an ending must be over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StopDeadline {
    /// Everything.
    pub(crate) end: Instant,
    /// Handlers: what is left after it is for the last commit and for leaving the group.
    pub(crate) handlers: Instant,
}

impl StopDeadline {
    /// Of an ending that begins now.
    pub(crate) fn after(limit: Duration) -> Self {
        let limit = bounded(limit);
        let reserve = (limit / 4).min(Duration::from_secs(2));
        let now = Instant::now();
        Self { end: now + limit, handlers: now + limit.saturating_sub(reserve) }
    }
}

impl StopSignal {
    fn lock(&self) -> MutexGuard<'_, Option<StopDeadline>> {
        self.deadline.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the order. Of several deadlines the earliest holds.
    pub(crate) fn request(&self, deadline: StopDeadline) {
        let mut given = self.lock();
        *given = Some(given.map_or(deadline, |earlier| earlier.min(deadline)));
        self.given.notify_all();
    }

    /// The deadline, once the order is given.
    pub(crate) fn deadline(&self) -> Option<StopDeadline> {
        *self.lock()
    }

    /// Waits for the order, at most for `limit`.
    pub(crate) fn wait(&self, limit: Duration) {
        let given = self.lock();
        // A wake-up without cause only ends the wait early.
        drop(self.given.wait_timeout_while(given, limit, |given| given.is_none()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_deadline_holds() {
        let stop = StopSignal::default();
        assert_eq!(stop.deadline(), None);
        let (near, far) = (StopDeadline::after(Duration::from_secs(1)), StopDeadline::after(Duration::MAX));
        stop.request(far);
        stop.request(near);
        stop.request(far);
        assert_eq!(stop.deadline(), Some(near));
        assert!(near.handlers < near.end);
    }
}
