//! The barrier that keeps order per key across a partition increase, and a consumer's progress through it.

use std::ops::Range;

use super::{Phase, Record, Safeguard, without};
use crate::metadata::name::ClusterName;

/// The offsets that divide a topic's records into those partitioned by the old count and those partitioned by the new one.
///
/// A consumer handles no record after the barrier until its whole group has handled every record before it. Barriers
/// stay in the migration record, so they also apply to a group that starts much later.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Barrier {
    /// The id of the partition increase.
    pub id: String,
    /// The cluster.
    pub cluster: ClusterName,
    /// The cutover offset of each old partition, exclusive. Every record of a new partition is after the barrier.
    pub offsets: Vec<i64>,
    /// The new partition count.
    pub partitions: usize,
    /// When the increase ended, in milliseconds since the Unix epoch, by the coordinator's clock.
    pub ended_at_ms: u64,
}

impl Barrier {
    /// How long after an increase a broker may still report the old partition count.
    pub(super) const PROPAGATION_MS: u64 = 60_000;

    /// Returns `true` if a lower partition count is stale metadata. Later, it means that the topic was created again.
    pub fn is_recent(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.ended_at_ms) < Self::PROPAGATION_MS
    }

    /// Returns the offsets of `partition` before the barrier that may still hold an unhandled record, given the next offset
    /// to handle. Without a `log`, only that offset counts.
    ///
    /// A log that ends before the barrier was truncated or belongs to a new topic, so the barrier does not apply to it.
    pub fn remainder(
        &self,
        partition: usize,
        next: Option<i64>,
        log: Option<&Range<i64>>,
    ) -> Option<Range<i64>> {
        let end = *self.offsets.get(partition)?;
        let start = next.unwrap_or(0).max(log.map_or(0, |log| log.start));
        (start < end && log.is_none_or(|log| log.end >= end)).then_some(start..end)
    }
}

/// Decides how far one client may consume each partition of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ConsumerBarriers {
    /// The cutover offsets are about to be read, so any new record could be after them.
    is_fenced: bool,
    pending: Vec<Barrier>,
    /// The ids of the barriers that the group has passed.
    passed: Vec<String>,
}

impl ConsumerBarriers {
    /// Applies the topic's latest migration record.
    pub fn adopt(&mut self, record: Option<&Record>, cluster: &ClusterName) {
        self.is_fenced = record.is_some_and(|record| {
            record.mode.is_grow() && record.phase == Phase::Fence && record.from.as_ref() == Some(cluster)
        }) && !without(Safeguard::FencedMembers);
        self.pending = record.map_or_default(|record| record.barriers_on(cluster));
        self.pending.retain(|barrier| !self.passed.contains(&barrier.id));
    }

    /// Returns the barriers that the group has yet to pass, oldest first.
    pub fn pending(&self) -> &[Barrier] {
        &self.pending
    }

    /// Reports that no partition has a record in its [`Barrier::remainder`].
    pub fn pass(&mut self, id: &str) {
        if let Some(index) = self.pending.iter().position(|barrier| barrier.id == id) {
            self.passed.push(self.pending.remove(index).id);
        }
    }

    /// Returns `true` if [`limit`](Self::limit) restricts any partition.
    pub fn is_active(&self) -> bool {
        self.is_fenced || !self.pending.is_empty()
    }

    /// Returns the offset from which the records of `partition` must not be delivered yet.
    pub fn limit(&self, partition: usize) -> Option<i64> {
        if self.is_fenced {
            return Some(0);
        }
        match self.pending.first()?.offsets.get(partition) {
            Some(offset) => (!without(Safeguard::BarrierInOldPartitions)).then_some(*offset),
            None => (!without(Safeguard::BarrierInNewPartitions)).then_some(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn barrier(id: &str, offsets: &[i64]) -> Barrier {
        let (id, cluster) = (id.to_owned(), ClusterName::new("a").unwrap());
        Barrier { id, cluster, offsets: offsets.to_vec(), partitions: offsets.len() + 1, ended_at_ms: 0 }
    }

    #[test]
    fn deleted_records_and_shorter_logs_leave_no_remainder() {
        let barrier = barrier("g1", &[10]);
        assert_eq!(barrier.remainder(0, None, None), Some(0..10));
        assert_eq!(barrier.remainder(0, Some(4), Some(&(6..20))), Some(6..10));
        assert_eq!(barrier.remainder(0, Some(10), None), None);
        assert_eq!(barrier.remainder(0, Some(4), Some(&(10..20))), None);
        assert_eq!(barrier.remainder(0, Some(4), Some(&(0..9))), None);
        assert_eq!(barrier.remainder(1, None, None), None);
    }

    #[test]
    fn barriers_apply_one_at_a_time_and_only_on_their_cluster() {
        let mut record = Record::default();
        let all = [barrier("g1", &[3]), barrier("g2", &[7, 2])];
        record.topic.barriers = all.to_vec();
        let record = Record::parse("/", &record.encode()).unwrap();
        let limits = |barriers: &ConsumerBarriers| [0, 1, 2].map(|partition| barriers.limit(partition));

        let mut barriers = ConsumerBarriers::default();
        barriers.adopt(record.as_ref(), &ClusterName::new("b").unwrap());
        assert!(!barriers.is_active());
        barriers.adopt(record.as_ref(), &all[0].cluster);
        assert_eq!(limits(&barriers), [Some(3), Some(0), Some(0)]);
        barriers.pass("g1");
        barriers.adopt(record.as_ref(), &all[0].cluster);
        assert_eq!(limits(&barriers), [Some(7), Some(2), Some(0)]);
        barriers.pass("g2");
        assert_eq!(limits(&barriers), [None; 3]);
    }
}
