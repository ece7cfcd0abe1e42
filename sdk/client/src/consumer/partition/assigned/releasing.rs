//! Gives up partitions: in a revocation, after a loss, and when the client closes.

use std::{
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use super::AssignedPartitions;
use crate::{
    consumer::{
        handler::assignment::AssignmentKind,
        partition::{
            epoch::PartitionEpoch,
            release::{PollLoop, Release, ShutdownLimits},
        },
    },
    engine::ConsumerControl,
};

/// How long a revocation goes on waiting once the brokers no longer confirm that the member owns the partitions.
/// After a long rebalance the next heartbeat confirms it, and a default session has 9 s left at that point.
const MAX_UNCONFIRMED: Duration = Duration::from_secs(5);

impl AssignedPartitions {
    /// Names the poll loop that drives the client from now on.
    pub(crate) fn attach(&self, poll_loop: Weak<dyn PollLoop>) {
        *self.poll_loop.lock() = Some(poll_loop);
    }

    pub(super) fn poll_loop(&self) -> Option<Arc<dyn PollLoop>> {
        self.poll_loop.lock().as_ref()?.upgrade()
    }

    pub(crate) fn shutdown(&self) -> Option<ShutdownLimits> {
        self.poll_loop()?.shutdown()
    }

    /// Lets the poll loop do what cannot wait until a release is over.
    pub(crate) fn serve_poll_loop(&self, control: &dyn ConsumerControl) {
        if let Some(poll_loop) = self.poll_loop() {
            poll_loop.refresh();
            poll_loop.serve_seeks(self, control);
        }
    }

    /// Returns the deadline of a release that begins now. A shutdown can bring it forward at any time.
    pub(crate) fn drain_deadline(&self) -> impl Fn() -> Instant + use<> {
        let (limit, poll_loop) = (Instant::now() + self.drain_limit, self.poll_loop());
        move || {
            let shutdown = poll_loop.as_ref().and_then(|poll_loop| poll_loop.shutdown());
            shutdown.map_or(limit, |shutdown| limit.min(shutdown.running_calls))
        }
    }

    /// Notes calls that have missed their deadline, if it was that of a shutdown.
    pub(crate) fn count_overdue(&self, calls: usize) {
        if self.shutdown().is_some() {
            self.overdue_at_shutdown.fetch_add(calls, Relaxed);
        }
    }

    /// Returns the number of calls that were still running at the shutdown's deadline.
    pub(crate) fn overdue_at_shutdown(&self) -> usize {
        self.overdue_at_shutdown.load(Relaxed)
    }

    /// Stops all partitions, and returns their release.
    pub(crate) fn begin_release(&self) -> Release {
        self.stop_all();
        self.release_of(&self.partitions_where(|_| true), self.epochs())
    }

    /// Adds the calls that began before a seek of one of `partitions` to their `current` assignments.
    fn release_of(&self, partitions: &[i32], mut current: Vec<Arc<PartitionEpoch>>) -> Release {
        let orphans = self.orphans.lock();
        let earlier = orphans.iter().filter(|epoch| partitions.contains(&epoch.partition));
        current.extend(earlier.cloned());
        Release::new(Arc::clone(&self.origin), current)
    }

    /// Handles a revocation or a loss. It blocks the poll loop, because the rebalance must wait.
    pub(super) fn revoke(&self, control: &dyn ConsumerControl, partitions: &[i32], lost: bool) {
        self.revision.fetch_add(1, Relaxed);
        let stats = &self.shared.stats;
        let revoked = self.take(partitions);
        let release = self.release_of(partitions, revoked.clone());
        stats.revocations.increment();
        self.is_rejoining.store(self.states().is_empty(), Relaxed);
        let deadline = self.drain_deadline();
        let is_flushed = if lost {
            stats.losses.increment();
            release.cancel(self);
            self.notify_released(partitions, AssignmentKind::Lost, &deadline);
            true
        } else {
            let mut confirmed_at = Instant::now();
            release.drain(self, &deadline, || {
                release.wait_briefly();
                self.serve_poll_loop(control);
                // The client cannot report a loss while it is in this callback.
                if revoked.iter().all(|epoch| epoch.ownership_wait().is_none()) {
                    confirmed_at = Instant::now();
                }
                confirmed_at.elapsed() < MAX_UNCONFIRMED
            });
            let is_flushed = self.notify_released(partitions, AssignmentKind::Revoked, &deadline);
            if is_flushed {
                self.commit(control, &revoked);
            }
            is_flushed
        };
        release.finish(self);
        let is_finished = revoked.iter().all(|epoch| epoch.running() == 0 && !epoch.has_cancelled_calls());
        if !(is_flushed && is_finished && self.committer.is_up_to_date(&revoked)) {
            stats.failed_final_commits.increment();
        }
        self.close(revoked);
        self.request_purge();
    }

    /// Ends all assignments without committing. Returns those that still have running handlers, including
    /// revoked ones.
    pub(crate) fn abandon(&self) -> Vec<Arc<PartitionEpoch>> {
        self.begin_release().cancel(self);
        self.notify_all_released(AssignmentKind::Lost, &self.drain_deadline());
        let states = std::mem::take(&mut *self.states());
        self.close(states.into_values().filter_map(|state| state.assignment));
        self.request_purge();
        std::mem::take(&mut *self.orphans.lock())
    }
}
