//! Determines where the consumers of a stopped group would start, and therefore which records it has not read.
//!
//! The result is never above the offset that [`StartQuery::decide`](crate::consumer::start_offset::StartQuery::decide) chooses.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::{
    BrokerQuery, Coordinator, ObservedState, PartitionEnds,
    context::{Decision, StepContext},
};
use crate::{
    consumer::start_offset::unread_offsets,
    metadata::{
        ConsumeFrom,
        name::{ClusterName, GroupName},
    },
};

/// For each timestamp and partition of the source, an offset below which every record is older. Appends keep this true.
pub(super) type TimeOffsets = BTreeMap<(i64, usize), i64>;

impl PartitionEnds {
    /// Returns the [`unread_offsets`] of this partition.
    pub fn unread(&self, position: Option<i64>) -> Range<i64> {
        unread_offsets(position, self.start..self.high)
    }
}

impl Coordinator {
    /// Returns the timestamps to look up on the source together with `queries`, for
    /// [`found_time_offsets`](Self::found_time_offsets). Without the lookup, a group that starts at a
    /// timestamp has to consume from the log start.
    pub fn timestamps_to_look_up(state: &ObservedState, queries: &[BrokerQuery]) -> BTreeSet<i64> {
        let Some(source) = source(state) else { return BTreeSet::new() };
        if !queries
            .iter()
            .any(|query| matches!(query, BrokerQuery::Remainder { cluster, .. } if cluster == source))
        {
            return BTreeSet::new();
        }
        let timestamps = state.groups.values().filter_map(|entry| match entry.value.consume_from {
            ConsumeFrom::Timestamp(timestamp_ms) => Some(timestamp_ms),
            ConsumeFrom::Earliest | ConsumeFrom::Latest => None,
        });
        timestamps.collect()
    }

    /// Records each partition's first offset at or after a timestamp; `None` if it has no such record. The
    /// lookup must follow the reading of the end offsets in `state`.
    pub fn found_time_offsets(
        &mut self,
        state: &ObservedState,
        timestamp_ms: i64,
        offsets: &[(i32, Option<i64>)],
    ) {
        let Some(Ok(ends)) = source(state).map(|source| state.ends(source)) else { return };
        self.time_offsets.extend(offsets.iter().filter_map(|&(partition, offset)| {
            let partition = usize::try_from(partition).ok()?;
            Some(((timestamp_ms, partition), offset.unwrap_or(ends.get(partition)?.high)))
        }));
    }
}

fn source(state: &ObservedState) -> Option<&ClusterName> {
    state.migration()?.from.as_ref()
}

impl StepContext<'_> {
    /// Returns the group's offset, or the log start if the offset is beyond the log end and a consumer would reset it.
    pub(super) fn resume_offset(
        &self,
        group: &GroupName,
        cluster: &ClusterName,
        partition: usize,
        cutover_offset: i64,
    ) -> Decision<Option<i64>> {
        let offset = self.committed_offset(group, cluster, partition)?;
        if offset <= Some(cutover_offset) || cluster != self.from || self.is_running(group) {
            return Ok(offset);
        }
        Ok(self.state.ends(cluster)?.get(partition).map(|ends| ends.unread(offset).start).or(offset))
    }

    /// Returns where the group starts a partition on which it has no offset; `None` for the log end.
    pub(super) fn initial_offset(
        &self,
        group: &GroupName,
        cluster: &ClusterName,
        partition: usize,
    ) -> Decision<Option<i64>> {
        let consume_from = self.state.groups.get(group).map(|entry| entry.value.consume_from);
        // `consumeFrom` applies only to a group that has never started.
        Ok(match consume_from {
            _ if self.has_started(group, cluster)? => Some(0),
            Some(ConsumeFrom::Latest) => None,
            Some(ConsumeFrom::Timestamp(timestamp_ms)) if cluster == self.from => {
                Some(self.time_offsets.get(&(timestamp_ms, partition)).copied().unwrap_or(0))
            }
            _ => Some(0),
        })
    }

    fn has_started(&self, group: &GroupName, cluster: &ClusterName) -> Decision<bool> {
        let was_started = self.group_record(group).is_some_and(|record| record.value.had_started());
        let has_offsets = self.state.committed(cluster, group)?.iter().any(Option::is_some);
        Ok(was_started || has_offsets || self.is_running(group))
    }

    fn is_running(&self, group: &GroupName) -> bool {
        self.state.members_of(group).next().is_some()
    }
}
