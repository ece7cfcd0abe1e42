//! Ends the handler calls of partitions before a member lets go of them.
//!
//! The next owner starts at the last commit, so a call that outlives the release can overwrite newer results.
//! The member therefore waits for its calls, then cancels them, and reports those that still run.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tracing::{error, warn};

use super::{assigned::AssignedPartitions, epoch::PartitionEpoch};
use crate::{consumer::handler::delivery::Origin, engine::ConsumerControl};

/// How long a cancelled call may take to end. A task needs only its next turn, but Python runs `finally`
/// blocks and Go's handlers return through their callers.
const CANCEL_GRACE: Duration = Duration::from_secs(1);
/// Calls get the second signal up to this long before they are cancelled, so that they can end by themselves.
const MAX_NOTICE: Duration = Duration::from_secs(1);
/// How often a blocked poll loop looks for a shutdown, a seek or a suspension.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The poll loop that drives a client. It changes when the two clients of a migration swap roles.
pub(crate) trait PollLoop: Send + Sync {
    /// Returns the limits of the shutdown, if one has been requested.
    fn shutdown(&self) -> Option<ShutdownLimits>;

    /// Keeps the health and the suspension current during a release, which can take minutes.
    fn refresh(&self);

    /// Executes the queued seeks, because the call that a release waits for may be waiting for one.
    fn serve_seeks(&self, assigned: &AssignedPartitions, control: &dyn ConsumerControl);
}

/// The times at which a shutdown stops waiting.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ShutdownLimits {
    pub(crate) running_calls: Instant,
    pub(crate) cancelled_calls: Instant,
}

/// The stopped assignments of the partitions that a member is about to release.
pub(crate) struct Release {
    origin: Arc<Origin>,
    epochs: Vec<Arc<PartitionEpoch>>,
}

impl Release {
    pub(super) fn new(origin: Arc<Origin>, epochs: Vec<Arc<PartitionEpoch>>) -> Self {
        Self { origin, epochs }
    }

    /// Waits for the calls until `deadline`, which can move forward meanwhile, and then cancels them. Calls
    /// `step` while it waits, which must block briefly, and can end the wait by returning `false`.
    pub(crate) fn drain(
        &self,
        assigned: &AssignedPartitions,
        deadline: impl Fn() -> Instant,
        mut step: impl FnMut() -> bool,
    ) {
        let began = Instant::now();
        while self.awaited().next().is_some() && Instant::now() < deadline() {
            if Instant::now() >= notice_time(began, deadline()) {
                self.epochs.iter().for_each(|epoch| epoch.expire());
            }
            if !step() {
                break;
            }
        }
        let running = self.awaited().map(|epoch| epoch.running()).sum();
        if running > 0 {
            assigned.shared.stats.drain_timeouts.increment();
            assigned.count_overdue(running);
        }
        self.cancel(assigned);
    }

    /// Blocks until the next check is due, or until a busy partition has no call any more.
    pub(crate) fn wait_briefly(&self) {
        if let Some(epoch) = self.awaited().next() {
            epoch.drained_by(Instant::now() + CHECK_INTERVAL);
        }
    }

    /// Cancels the calls, and gives them a moment to end.
    pub(crate) fn cancel(&self, assigned: &AssignedPartitions) {
        let busy: Vec<_> = self.awaited().filter(|epoch| epoch.calls() > 0).collect();
        self.epochs.iter().for_each(|epoch| epoch.abort());
        if busy.is_empty() {
            return;
        }
        let Origin { group, cluster, topic, .. } = &*self.origin;
        let partitions: Vec<i32> = busy.iter().map(|epoch| epoch.partition).collect();
        warn!(%group, %cluster, %topic, ?partitions,
              "cancelling handler calls, because the member cannot keep their partitions any longer; their \
               messages will be handled again");
        let grace = Instant::now() + CANCEL_GRACE;
        let deadline = assigned.shutdown().map_or(grace, |shutdown| grace.min(shutdown.cancelled_calls));
        for epoch in busy {
            epoch.drained_by(deadline);
        }
    }

    /// Returns `true` if a call is running, even one that was cancelled.
    pub(crate) fn has_calls(&self) -> bool {
        self.epochs.iter().any(|epoch| epoch.calls() > 0)
    }

    /// Blocks until the cancelled calls have ended, or until `deadline`.
    pub(crate) fn await_cancelled(&self, deadline: Instant) {
        for epoch in self.epochs.iter().filter(|epoch| epoch.calls() > 0) {
            epoch.drained_by(deadline);
        }
    }

    /// Reports the calls that are still running as the member lets go.
    pub(crate) fn finish(&self, assigned: &AssignedPartitions) {
        let Origin { group, cluster, topic, .. } = &*self.origin;
        for epoch in &self.epochs {
            let calls = epoch.calls();
            if epoch.mark_released() && calls > 0 {
                assigned.shared.stats.order_breaks.add(calls);
                error!(%group, %cluster, %topic, partition = epoch.partition, calls,
                       "the order is broken: the partition was released while a handler call that cannot be \
                        cancelled still runs, and the next owner may handle later messages before it ends");
            }
        }
    }

    /// Returns the assignments with work that has not been cancelled.
    fn awaited(&self) -> impl Iterator<Item = &Arc<PartitionEpoch>> {
        self.epochs.iter().filter(|epoch| epoch.running() > 0 && !epoch.is_aborted())
    }
}

/// Returns when the assignments of a drain [expire](PartitionEpoch::expire).
fn notice_time(began: Instant, deadline: Instant) -> Instant {
    let timeout = deadline.saturating_duration_since(began);
    began + timeout.saturating_sub((timeout / 4).min(MAX_NOTICE))
}
