//! Decides which of a client's partitions the assignment callback is told of, and when.

use std::time::Instant;

use super::{AssignedPartitions, PartitionState};
use crate::consumer::{handler::assignment::AssignmentKind, partition::notifier::Notification};

impl AssignedPartitions {
    /// Advances the callback for partitions that wait for `Assigned`.
    ///
    /// A migration's secondary client rarely gets a record, so its partitions wait until one arrives.
    pub(crate) fn notify_assigned(&self, is_secondary: bool) {
        let Some(notifier) = &self.notifier else { return };
        self.replace_notifications(
            Notification::New,
            if is_secondary { Notification::OnDemand } else { Notification::Due },
        );
        // Such a partition is not fetched, so no record would make it due.
        let withheld =
            self.partitions_where(|it| it.notification == Notification::OnDemand && it.withheld.is_some());
        self.set_notifications(&withheld, Notification::Due);
        let Some(copy) = self.copy() else { return };
        let due = self.partitions_where(|state| state.notification == Notification::Due);
        let next = if self.stored.is_some() { Notification::AwaitsOffset } else { Notification::Done };
        self.set_notifications(&notifier.poll_assigned(&copy, due), next);
    }

    /// Calls `Revoked` or `Lost`, and waits for it until `deadline`. Returns `false` if the partitions' offsets must not be
    /// committed, because the application may not have stored their effects.
    pub(super) fn notify_released(
        &self,
        partitions: &[i32],
        kind: AssignmentKind,
        deadline: &dyn Fn() -> Instant,
    ) -> bool {
        let Some((notifier, copy)) = self.notifier.as_ref().zip(self.copy()) else { return true };
        // The client is not polled meanwhile.
        let limit = Instant::now() + self.drain_limit;
        let keep_waiting = || {
            self.poll_loop().inspect(|poll_loop| poll_loop.refresh());
            Instant::now() < deadline().min(limit)
        };
        notifier.release(&copy, partitions, kind, &keep_waiting)
    }

    /// Like [`notify_released`](Self::notify_released), for all partitions.
    pub(crate) fn notify_all_released(&self, kind: AssignmentKind, deadline: &dyn Fn() -> Instant) -> bool {
        self.notify_released(&self.partitions_where(|_| true), kind, deadline)
    }

    /// Calls `Revoked` when the group leaves a migration's source. A partition with unfinished messages is revoked later,
    /// when the client closes.
    pub(crate) fn notify_demoted(&self) {
        if self.notifier.is_none() {
            return;
        }
        let idle = self.partitions_where(|state| {
            state.assignment.as_ref().is_none_or(|epoch| epoch.progress().tracker.window_len() == 0)
        });
        self.set_notifications(&idle, Notification::OnDemand);
        self.notify_released(&idle, AssignmentKind::Revoked, &self.drain_deadline());
    }

    /// Makes `Assigned` due for all partitions, when the group arrives on a migration's target.
    pub(crate) fn notify_promoted(&self) {
        self.replace_notifications(Notification::New, Notification::Due);
        self.replace_notifications(Notification::OnDemand, Notification::Due);
    }

    /// Returns `true` if the client has joined, and no partition waits for a callback.
    pub(crate) fn has_asked_callbacks(&self) -> bool {
        self.is_joined() && !self.states().values().any(|state| state.notification.pauses())
    }

    pub(crate) fn partitions_where(&self, matches: impl Fn(&PartitionState) -> bool) -> Vec<i32> {
        self.states().iter().filter(|(_, state)| matches(state)).map(|(partition, _)| *partition).collect()
    }

    fn set_notifications(&self, partitions: &[i32], notification: Notification) {
        let mut states = self.states();
        for partition in partitions {
            states.entry(*partition).and_modify(|state| state.notification = notification);
        }
    }

    fn replace_notifications(&self, old: Notification, new: Notification) {
        for state in self.states().values_mut().filter(|state| state.notification == old) {
            state.notification = new;
        }
    }
}
