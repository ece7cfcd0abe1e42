//! Applies the barriers of partition increases to one client.
//!
//! [`ConsumerBarriers`] decides how far each partition may be consumed. Records beyond that are fetched again later, so a
//! waiting member buffers nothing.

use std::{sync::Arc, time::Instant};

use crossbeam_channel::TryRecvError;
use tracing::warn;
use zms_core::{
    migration::{ActiveMigration, Barrier, ConsumerBarriers},
    routing::route::GroupRoute,
    text::escaped,
};

use super::{added_partitions::AddedPartitions, barrier_check::BarrierCheck};
use crate::{
    consumer::partition::{assigned::AssignedPartitions, timer::Timer},
    util::{background::BackgroundQuery, clock::unix_ms},
};

pub(super) struct BarrierGate {
    pub(super) barriers: ConsumerBarriers,
    /// The migration state that `barriers` has adopted.
    migration: Option<Arc<ActiveMigration>>,
    /// The id of the last finished increase. `None` before the first route.
    last_growth: Option<String>,
    /// Sends the id of each barrier that the group has passed.
    check: Option<BackgroundQuery<String>>,
    check_retry: Timer,
}

impl BarrierGate {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            barriers: ConsumerBarriers::default(),
            migration: None,
            last_growth: None,
            check: None,
            check_retry: Timer::new(now),
        }
    }

    /// Applies the latest route and the results of the check, which `new_check` creates if one is needed. Returns `true` if
    /// the limits may have changed.
    pub(super) fn update(
        &mut self,
        latest: &GroupRoute,
        assigned: &AssignedPartitions,
        added: &mut AddedPartitions,
        new_check: impl FnOnce(Vec<Barrier>) -> BarrierCheck,
    ) -> bool {
        let is_known = self.migration.as_ref().map(Arc::as_ptr) == latest.moving.as_ref().map(Arc::as_ptr);
        let mut has_changed =
            (!is_known || self.last_growth.is_none()) && latest.topic == assigned.origin.topic;
        if has_changed {
            self.adopt(latest, assigned, added);
        }
        while let Some(check) = &self.check {
            match check.try_recv() {
                Ok(id) => {
                    self.barriers.pass(&id);
                    has_changed = true;
                }
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => self.check = None,
            }
        }
        if self.check.is_none()
            && !self.barriers.pending().is_empty()
            && self.check_retry.is_due(Instant::now())
        {
            self.check = new_check(self.barriers.pending().to_vec())
                .start()
                .inspect_err(|error| {
                    warn!(error = %escaped(&error),
                    "cannot start a thread to read the group's offsets");
                })
                .ok();
            self.check_retry.fail(Instant::now());
        }
        has_changed
    }

    fn adopt(&mut self, latest: &GroupRoute, assigned: &AssignedPartitions, added: &mut AddedPartitions) {
        self.migration.clone_from(&latest.moving);
        let record = latest.moving.as_ref().map(|migration| &migration.record.value);
        let ids = |barriers: &ConsumerBarriers| -> Vec<String> {
            barriers.pending().iter().map(|barrier| barrier.id.clone()).collect()
        };
        let checked = ids(&self.barriers);
        self.barriers.adopt(record, &assigned.origin.cluster);
        if checked != ids(&self.barriers) {
            self.check = None;
            self.check_retry.reset(Instant::now());
        }

        let growth = record.and_then(|record| record.last_growth_on(&assigned.origin.cluster));
        let known = self.last_growth.replace(growth.as_ref().map_or_default(|it| it.id.clone()));
        // A client that opens long after the increase finds the partitions by itself.
        let is_new =
            |growth: &Barrier| known.map_or_else(|| growth.is_recent(unix_ms()), |id| id != growth.id);
        if let Some(Barrier { partitions, .. }) = growth.filter(is_new) {
            added.expect(partitions);
        }
    }
}

/// Returns the offset from which the records of `partition` must not be delivered yet.
pub(super) fn limit(
    assigned: &AssignedPartitions,
    barriers: &ConsumerBarriers,
    partition: i32,
) -> Option<i64> {
    growth_limit(barriers, partition).into_iter().chain(history_limit(assigned, partition)).min()
}

/// Returns the offset from which the records of `partition` follow those from before partitions were added.
pub(super) fn growth_limit(barriers: &ConsumerBarriers, partition: i32) -> Option<i64> {
    barriers.limit(usize::try_from(partition).ok()?)
}

/// Returns the offset from which the records of `partition` follow those on another cluster.
pub(super) fn history_limit(assigned: &AssignedPartitions, partition: i32) -> Option<i64> {
    let is_replayed = assigned.shared.replays.lock().contains_key(&partition);
    is_replayed.then_some(0).or_else(|| assigned.read_limit(partition))
}
