//! The conditions under which a consumer may leave a cluster.

use std::{collections::BTreeMap, fmt, ops::Range, sync::Arc, time::Duration};

use crate::{
    consumer::commit_metadata::StartTag,
    metadata::ClusterSpec,
    migration::{Safeguard, Watch, without},
    routing::history::Loss,
};

/// The condition for a consumer to leave a cluster.
///
/// Every member checks the offsets of the whole group, so that none starts on the new cluster while another is still
/// consuming the old one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum DrainCondition {
    /// In a migration, the group has committed the cutover offsets on the source and the start offsets on the target.
    CutoverOffsets(Watch),
    /// On any other former cluster, the group has no lag and the log end offsets have not changed between two
    /// readings.
    StableLogEnd {
        /// Identifies the drain. Offsets that were read for an earlier one are ignored.
        epoch: u32,
    },
}

/// A request to read the group's offsets repeatedly, for as long as the machine lists it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OffsetsQuery {
    /// The condition that the offsets are checked against.
    pub condition: DrainCondition,
    /// The cluster being drained and, in a migration, the target.
    pub clusters: Vec<Arc<ClusterSpec>>,
}

/// The offsets of a group on one cluster, by partition.
pub type GroupOffsets = BTreeMap<i32, PartitionOffsets>;

/// The offsets of a group in one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct PartitionOffsets {
    /// The committed offset.
    pub committed: Option<i64>,
    /// The migration that made the commit as a start offset.
    pub tag: Option<StartTag>,
    /// The log start and end offsets, if known. Only [`DrainCondition::StableLogEnd`] needs them.
    pub log: Option<Range<i64>>,
}

impl PartitionOffsets {
    /// Returns the committed offset, or else the log start offset.
    pub fn next_offset(&self) -> Option<i64> {
        self.committed.or(self.log.as_ref().map(|log| log.start))
    }

    fn log_end(&self) -> Option<i64> {
        self.log.as_ref().map(|log| log.end)
    }
}

/// How long a drain waits before it reports a [`DrainObstacle`]. No timeout ends the wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct DrainTimeouts {
    /// The time without progress of the group.
    pub stalled: Duration,
    /// The time without a response from the cluster.
    pub unreachable: Duration,
}

/// Why a drain has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DrainOutcome {
    /// The group has consumed every record.
    Drained,
    /// The group has consumed the records that existed when the drain began, but producers keep sending.
    CaughtUp,
    /// The remaining records can no longer be read.
    Lost(Loss),
}

impl fmt::Display for DrainOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drained => f.write_str("all its records are consumed"),
            Self::CaughtUp => f.write_str("producers still send to it"),
            Self::Lost(loss) => loss.fmt(f),
        }
    }
}

/// Why a drain does not advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DrainObstacle {
    /// The group makes no progress.
    Stalled,
    /// The cluster does not respond.
    Unreachable,
}

impl fmt::Display for DrainObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stalled => "the group makes no progress there",
            Self::Unreachable => "it does not respond",
        })
    }
}

/// Evaluates [`DrainCondition::StableLogEnd`] for one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DrainMonitor {
    /// The readings that the monitor needs.
    pub query: OffsetsQuery,
    timeouts: DrainTimeouts,
    /// The log end offsets of the previous reading, if it had all of them.
    last_ends: Option<BTreeMap<i32, i64>>,
    /// The log end offsets of the first reading that had all of them.
    first_ends: Option<BTreeMap<i32, i64>>,
    /// When the group was first seen to have reached `first_ends`.
    caught_up_at: Option<Duration>,
    /// The highest sum of the group's offsets so far.
    progress: i64,
    lag: Option<i64>,
    progress_at: Duration,
    response_at: Duration,
    /// Whether the previous reading found no topic. One answer may come from a broker with stale metadata.
    was_missing: bool,
}

impl DrainMonitor {
    /// Starts to watch `cluster`.
    pub fn new(now: Duration, cluster: &Arc<ClusterSpec>, epoch: u32, timeouts: DrainTimeouts) -> Self {
        let condition = DrainCondition::StableLogEnd { epoch };
        Self {
            query: OffsetsQuery { condition, clusters: vec![Arc::clone(cluster)] },
            timeouts,
            last_ends: None,
            first_ends: None,
            caught_up_at: None,
            progress: i64::MIN,
            lag: None,
            progress_at: now,
            response_at: now,
            was_missing: false,
        }
    }

    /// Records a reading, or `None` for a failed one. Returns the outcome if the drain is over.
    pub fn observe(&mut self, now: Duration, offsets: Option<&GroupOffsets>) -> Option<DrainOutcome> {
        let previous_ends = self.last_ends.take();
        let offsets = offsets?;
        self.response_at = now;
        let was_missing = std::mem::replace(&mut self.was_missing, offsets.is_empty());
        if offsets.is_empty() {
            return was_missing.then_some(DrainOutcome::Lost(Loss::Deleted));
        }
        let progress = offsets.values().filter_map(PartitionOffsets::next_offset).sum();
        if progress > self.progress {
            (self.progress, self.progress_at) = (progress, now);
        }
        self.lag = offsets.values().map(|it| Some((it.log_end()? - it.next_offset()?).max(0))).sum();
        self.last_ends = offsets.iter().map(|(partition, it)| Some((*partition, it.log_end()?))).collect();
        if let Some(ends) = &self.last_ends {
            let first_ends = self.first_ends.get_or_insert_with(|| ends.clone());
            let next_offset = |partition| offsets.get(partition).and_then(PartitionOffsets::next_offset);
            if first_ends.iter().all(|(partition, end)| next_offset(partition) >= Some(*end)) {
                self.caught_up_at.get_or_insert(now);
            }
            if self.last_ends == previous_ends
                && (self.lag == Some(0) || without(Safeguard::DrainBeforeSwitch))
            {
                return Some(DrainOutcome::Drained);
            }
        }
        None
    }

    /// Returns what has kept the drain from advancing for its timeout.
    pub fn obstacle(&self, now: Duration) -> Option<DrainObstacle> {
        if now.saturating_sub(self.response_at) >= self.timeouts.unreachable {
            return Some(DrainObstacle::Unreachable);
        }
        (now.saturating_sub(self.progress_at) >= self.timeouts.stalled).then_some(DrainObstacle::Stalled)
    }

    /// Ends the drain of a log that may never stop growing, `grace` after the group has consumed its initial backlog.
    pub fn caught_up(&self, now: Duration, grace: Duration) -> Option<DrainOutcome> {
        (now >= self.caught_up_at? + grace).then_some(DrainOutcome::CaughtUp)
    }

    /// Returns the group's lag at the last successful reading, if known.
    pub fn lag(&self) -> Option<i64> {
        self.lag
    }

    /// Notes that the consumer is told not to consume, so that it cannot be expected to make progress.
    pub fn excuse(&mut self, now: Duration) {
        self.progress_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::{DrainObstacle::*, DrainOutcome::*, *};
    use crate::routing::cutover::target::tests::route;

    struct Fixture {
        monitor: DrainMonitor,
        now: Duration,
    }

    impl Fixture {
        fn new() -> Self {
            let timeouts =
                DrainTimeouts { stalled: Duration::from_secs(60), unreachable: Duration::from_secs(10) };
            let now = Duration::ZERO;
            Self { monitor: DrainMonitor::new(now, &route("a", None).cluster, 0, timeouts), now }
        }

        fn read_after(
            &mut self,
            seconds: u64,
            ends: &[i64],
            committed: &[Option<i64>],
        ) -> Option<DrainOutcome> {
            let offsets = committed.iter().enumerate().map(|(partition, &committed)| PartitionOffsets {
                committed,
                tag: None,
                log: ends.get(partition).map(|end| 0..*end),
            });
            self.now += Duration::from_secs(seconds);
            self.monitor.observe(self.now, Some(&(0..).zip(offsets).collect()))
        }

        fn obstacle(&self) -> Option<DrainObstacle> {
            self.monitor.obstacle(self.now)
        }

        fn fail_after(&mut self, seconds: u64) -> Option<DrainOutcome> {
            self.now += Duration::from_secs(seconds);
            self.monitor.observe(self.now, None)
        }
    }

    #[test]
    fn ends_without_lag_once_the_log_ends_are_stable() {
        let mut drain = Fixture::new();
        assert_eq!(drain.read_after(1, &[5, 0], &[Some(5), Some(0)]), None, "only one reading");
        assert_eq!(drain.read_after(1, &[6, 0], &[Some(6), Some(0)]), None, "a log has grown");
        assert_eq!(drain.read_after(1, &[6, 0], &[Some(6), Some(0)]), Some(Drained));
    }

    #[test]
    fn waits_for_the_partitions_of_other_members() {
        let mut drain = Fixture::new();
        for _ in 0..5 {
            assert_eq!(drain.read_after(1, &[5, 9], &[Some(5), Some(8)]), None);
        }
        assert_eq!(drain.read_after(1, &[5, 9], &[Some(5), None]), None, "no commit yet");
    }

    #[test]
    fn a_group_without_progress_is_reported_and_keeps_waiting() {
        let mut drain = Fixture::new();
        for offset in 0..100 {
            assert_eq!((drain.read_after(50, &[1000], &[Some(offset)]), drain.obstacle()), (None, None));
        }
        assert_eq!((drain.read_after(59, &[1000], &[Some(99)]), drain.obstacle()), (None, None));
        assert_eq!((drain.read_after(1, &[1000], &[Some(99)]), drain.obstacle()), (None, Some(Stalled)));
        assert_eq!(drain.monitor.lag(), Some(901));
        drain.monitor.excuse(drain.now);
        assert_eq!(drain.obstacle(), None);
    }

    #[test]
    fn a_cluster_without_a_response_is_reported_until_it_responds() {
        let mut drain = Fixture::new();
        assert_eq!((drain.fail_after(9), drain.obstacle()), (None, None));
        assert_eq!((drain.fail_after(3600), drain.obstacle()), (None, Some(Unreachable)));
        assert_eq!((drain.read_after(1, &[7], &[Some(4)]), drain.obstacle()), (None, None));
    }

    #[test]
    fn a_partition_without_a_log_end_is_not_drained() {
        let mut drain = Fixture::new();
        for _ in 0..3 {
            assert_eq!(drain.read_after(15, &[5], &[Some(5), Some(7)]), None);
        }
        assert_eq!(drain.monitor.lag(), None);
    }

    #[test]
    fn a_deleted_topic_is_lost_with_its_last_known_lag() {
        let mut drain = Fixture::new();
        assert_eq!(drain.read_after(1, &[7], &[Some(4)]), None);
        assert_eq!(drain.read_after(1, &[], &[]), None, "only one answer");
        assert_eq!(drain.read_after(1, &[], &[]), Some(Lost(Loss::Deleted)));
        assert_eq!(drain.monitor.lag(), Some(3));
    }
}
