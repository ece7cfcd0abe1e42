//! The signal that stops a subscription.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio_util::sync::CancellationToken;

use crate::util::timeout::bounded;

/// A latch with a deadline. Later requests can only bring the deadline forward.
#[derive(Debug, Default)]
pub(crate) struct StopSignal {
    deadline: Mutex<Option<StopDeadline>>,
    requested: Condvar,
    /// Like `requested`, for tasks.
    token: CancellationToken,
}

/// The deadlines of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StopDeadline {
    /// The deadline for the whole shutdown.
    pub(crate) end: Instant,
    /// The deadline for handlers. The remaining time is for the final commit and for leaving the group.
    pub(crate) handlers: Instant,
}

impl StopDeadline {
    /// Returns the deadlines of a shutdown that starts now.
    pub(crate) fn after(timeout: Duration) -> Self {
        let timeout = bounded(timeout);
        let reserve = (timeout / 4).min(Duration::from_secs(2));
        let now = Instant::now();
        Self { end: now + timeout, handlers: now + timeout.saturating_sub(reserve) }
    }
}

impl StopSignal {
    /// Requests a stop. The earliest deadline applies.
    pub(crate) fn request(&self, deadline: StopDeadline) {
        let mut requested = self.deadline.lock();
        *requested = Some(requested.map_or(deadline, |earlier| earlier.min(deadline)));
        self.requested.notify_all();
        drop(requested);
        self.token.cancel();
    }

    /// Waits for a stop request.
    pub(crate) async fn requested(&self) {
        self.token.cancelled().await;
    }

    /// Returns the deadline if a stop has been requested.
    pub(crate) fn deadline(&self) -> Option<StopDeadline> {
        *self.deadline.lock()
    }

    /// Waits for up to `timeout` for a stop request.
    pub(crate) fn wait(&self, timeout: Duration) {
        self.requested.wait_while_for(&mut self.deadline.lock(), |deadline| deadline.is_none(), timeout);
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
