//! The stored state of a partition increase.
//!
//! An increase is a migration record whose source and target are the same cluster. It passes through
//! `prepare`, `fence` and `cut`, and then restores the record that it replaced. Only its [`Barrier`] remains.

use std::time::Duration;

use super::{Attempts, Record, StoredFields, TopicState};
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::name::ClusterName,
    migration::{Barrier, Mode, Phase},
};

/// The parameters of a new partition increase. See
/// [`Coordinator::growing`](crate::migration::Coordinator::growing).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct GrowRequest {
    /// A new, random id.
    pub id: StartTag,
    /// The new partition count.
    pub partitions: usize,
    /// Accept clients that cannot keep order.
    pub accepts_unordered: bool,
    /// The longest time that clients are paused in phase `fence`.
    pub hold_limit: Duration,
}

impl GrowRequest {
    /// Creates a request that accepts no risk and has the default hold limit.
    pub fn new(id: StartTag, partitions: usize) -> Self {
        Self { id, partitions, accepts_unordered: false, hold_limit: Duration::ZERO }
    }
}

/// A running partition increase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Growth {
    /// The partition count at the start.
    pub before: usize,
    /// The new partition count.
    pub after: usize,
    /// No coordinator sends another request for the partitions.
    pub(in crate::migration) is_aborting: bool,
}

impl Record {
    /// Returns the barriers of the partition increases on `cluster`, oldest first.
    pub fn barriers_on(&self, cluster: &ClusterName) -> Vec<Barrier> {
        self.topic.barriers.iter().filter(|barrier| barrier.cluster == *cluster).cloned().collect()
    }

    /// Returns the barrier of the last partition increase on `cluster` whose partitions are known to exist.
    pub fn last_growth_on(&self, cluster: &ClusterName) -> Option<Barrier> {
        self.barriers_on(cluster).into_iter().rfind(|barrier| barrier.id != self.id)
    }

    /// Removes the barriers of a cluster on which the topic has been deleted.
    pub fn forget_barriers(&mut self, cluster: &ClusterName) {
        self.topic.barriers.retain(|barrier| barrier.cluster != *cluster);
    }

    /// Returns `true` if the partition increase `id` is known to have started.
    pub(in crate::migration) fn has_seen_growth(&self, id: &str) -> bool {
        let is_latest = self.topic.last_growth_id.as_deref() == Some(id);
        is_latest || self.topic.barriers.iter().any(|barrier| barrier.id == id)
    }

    /// Returns the first record of an increase from `before` partitions on `cluster`, which replaces this
    /// one. The caller adds the coordinator's own fields.
    pub(in crate::migration) fn next_growth(
        &self,
        request: &GrowRequest,
        cluster: &ClusterName,
        before: usize,
    ) -> Self {
        // These limits are stored in the same field as `closed`.
        let previous_limits = self.topic.previous_limits.clone();
        let replaced = Self {
            attempts: Attempts::default(),
            topic: TopicState { previous_limits, ..TopicState::default() },
            stored: StoredFields::default(),
            ..self.clone()
        };
        let mut record = Self {
            phase: Phase::Prepare,
            mode: Mode::Grow,
            from: Some(cluster.clone()),
            to: Some(cluster.clone()),
            closed: self.closed,
            legacy: request.accepts_unordered,
            hold_limit_ms: u64::try_from(request.hold_limit.as_millis()).unwrap_or(u64::MAX),
            growth: Some(Growth { before, after: request.partitions, is_aborting: false }),
            replaced: Some(Box::new(replaced)),
            ..self.successor(request.id.as_str())
        };
        record.topic.last_growth_id = Some(record.id.clone());
        record
    }

    pub(in crate::migration) fn with_growth_aborting(self) -> Self {
        Self { growth: self.growth.map(|growth| Growth { is_aborting: true, ..growth }), ..self }
    }

    /// Returns the record that the increase replaced, because write fences and the checks of the last
    /// migration refer to its id and its clusters. If that record is damaged, a blank one releases the
    /// clients.
    pub(in crate::migration) fn without_growth(self) -> Self {
        let Self { id, attempts, closed, replaced, mut topic, stored, .. } = self;
        let replaced = replaced.map_or_default(|replaced| *replaced);
        topic.keep_attempts(&id, &attempts);
        topic.last_growth_id = Some(id);
        let attempts = topic.earlier_attempts.remove(&replaced.id).unwrap_or_default();
        Self { closed, attempts, topic, stored, ..replaced }
    }
}
