//! The signal that stops a subscription.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    task::Waker,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::util::timeout::bounded;

/// A latch with a deadline. Later requests can only bring the deadline forward.
#[derive(Debug, Default)]
pub(crate) struct StopSignal {
    deadline: Mutex<Option<StopDeadline>>,
    /// Wakes the poll loops: one for each topic.
    wakers: Mutex<Vec<Waker>>,
    /// Wakes the tasks of the runtime.
    token: CancellationToken,
    /// The number of [`DrainGuard`]s.
    guards: AtomicUsize,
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
        drop(requested);
        self.wakers.lock().iter().for_each(Waker::wake_by_ref);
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

    /// Calls `waker` at every later stop request.
    pub(crate) fn add_waker(&self, waker: Waker) {
        self.wakers.lock().push(waker);
    }
}

/// Keeps the other clients of a stopping subscription in their group until this one has drained and committed.
///
/// A client that leaves starts a rebalance, in which an eager assignor revokes the partitions of all topics.
pub(crate) struct DrainGuard(Arc<StopSignal>);

impl DrainGuard {
    pub(crate) fn new(subscription: &Arc<StopSignal>) -> Self {
        subscription.guards.fetch_add(1, SeqCst);
        Self(Arc::clone(subscription))
    }

    /// Drops the guard. The returned function tells whether the client must still wait for the others.
    pub(crate) fn release(self) -> impl Fn() -> bool {
        let stop = Arc::clone(&self.0);
        move || stop.guards.load(SeqCst) > 0 && stop.deadline().is_some_and(|it| Instant::now() < it.end)
    }
}

impl Clone for DrainGuard {
    fn clone(&self) -> Self {
        Self::new(&self.0)
    }
}

impl Drop for DrainGuard {
    fn drop(&mut self) {
        self.0.guards.fetch_sub(1, SeqCst);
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
