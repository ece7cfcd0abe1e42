//! Counts a group's unhandled messages on one cluster.

use std::{
    collections::BTreeSet,
    ops::{Add, Range},
};

use serde_json::{Value, json};
use zms_core::consumer::start_offset::unread_offsets;
use zms_sdk_client::{
    ClusterName, TopicName,
    engine::{GroupMember, LogRange},
};

use super::{Bound, Lag, Start};
use crate::ops::backlog::offsets::GroupOffsets;

/// A group's offsets in one topic on one cluster.
#[derive(Debug, Clone)]
pub(crate) struct Part {
    pub(crate) cluster: ClusterName,
    pub(crate) topic: TopicName,
    pub(crate) offsets: GroupOffsets,
    pub(crate) members: Result<Vec<GroupMember>, String>,
    pub(super) start: Start,
    /// Some offsets of the topic may have no record.
    pub(super) has_gaps: bool,
    /// The partitions whose remaining offset is a transaction marker.
    pub(super) finished: BTreeSet<i32>,
}

impl Part {
    pub(crate) fn new(
        (cluster, topic): (ClusterName, TopicName),
        start: Start,
        offsets: GroupOffsets,
        members: Result<Vec<GroupMember>, String>,
    ) -> Self {
        Self { cluster, topic, offsets, members, start, has_gaps: false, finished: BTreeSet::new() }
    }

    pub(crate) fn lag(&self) -> Lag {
        self.logs().map(|(partition, log)| self.partition_lag(partition, log)).fold(Lag::default(), Add::add)
    }

    pub(super) fn logs(&self) -> impl Iterator<Item = (i32, LogRange)> {
        (0..).zip(self.offsets.logs.iter().copied())
    }

    /// Returns the offset at which the group continues, if it has one.
    fn position(&self, partition: i32) -> Option<i64> {
        let index = usize::try_from(partition).ok()?;
        let committed = self.offsets.committed.get(&partition).copied();
        let own = committed.or_else(|| *self.start.fallback.get(index)?);
        own.max(self.start.floor.get(index).copied())
    }

    pub(super) fn unread(&self, partition: i32, log: LogRange) -> Range<i64> {
        unread_offsets(self.position(partition), log.low..log.high)
    }

    pub(super) fn partition_lag(&self, partition: i32, log: LogRange) -> Lag {
        let unread = self.unread(partition, log);
        if unread.is_empty() || self.finished.contains(&partition) {
            return Lag::exact(0);
        }
        let is_upper = self.has_gaps || (self.start.may_skip && self.position(partition).is_none());
        Lag { count: unread.end - unread.start, bound: is_upper.then_some(Bound::AtMost) }
    }

    /// Explains a lag that comes from an offset beyond the log end.
    pub(super) fn warning(&self) -> Option<String> {
        let (partition, _) =
            self.logs().find(|(partition, log)| self.position(*partition) > Some(log.high))?;
        Some(format!(
            "the offset of partition {partition} on {} is beyond the log end, so the group will read the whole log",
            self.cluster
        ))
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Value> {
        self.logs().map(|(partition, log)| {
            let member = self.members.iter().flatten().find(|member| member.partitions.contains(&partition));
            let mut row = json!({
                "topic": self.topic.as_str(),
                "cluster": self.cluster.as_str(),
                "partition": partition,
                "committed": self.offsets.committed.get(&partition),
                "end": log.high,
                "member": member.map(|member| &member.id),
                "clientId": member.map(|member| &member.client_id),
                "host": member.map(|member| &member.host),
            });
            Lag::add_to(Some(self.partition_lag(partition, log)), &mut row);
            row
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(start: Start) -> Part {
        let log = |low, high| LogRange { low, high };
        let member = GroupMember {
            id: "m-1".to_owned(),
            client_id: "billing".to_owned(),
            host: "/10.0.0.1".to_owned(),
            partitions: vec![0, 1],
        };
        let offsets = GroupOffsets {
            committed: [(0, 5), (1, 2), (2, 9)].into(),
            logs: vec![log(0, 12), log(4, 10), log(0, 8), log(3, 7)],
            ..GroupOffsets::default()
        };
        Part::new(("a".parse().unwrap(), "orders".parse().unwrap()), start, offsets, Ok(vec![member]))
    }

    fn lags(part: &Part) -> Vec<i64> {
        part.rows().map(|row| row["lag"].as_i64().unwrap()).collect()
    }

    #[test]
    fn lag_counts_retained_records_after_the_committed_offset() {
        let part = part(Start::default());
        assert_eq!((part.lag(), part.offsets.committed_sum()), (Lag::exact(25), 16));
        assert_eq!(lags(&part), [7, 6, 8, 4], "lagging, partly deleted, recreated log, no commit");
        assert!(part.warning().unwrap().contains("partition 2 on a is beyond"));
        let rows: Vec<_> = part.rows().collect();
        assert_eq!((&rows[1]["member"], &rows[1]["clientId"]), (&json!("m-1"), &json!("billing")));
        assert!(rows[2]["member"].is_null() && rows[3]["committed"].is_null());
    }

    #[test]
    fn the_offsets_of_a_migration_apply_where_the_committed_ones_are_older_or_missing() {
        assert_eq!(lags(&part(Start { floor: vec![3, 9, 0, 6], ..Start::default() })), [7, 1, 8, 1]);
        assert_eq!(lags(&part(Start { fallback: vec![Some(6); 4], ..Start::default() })), [7, 6, 8, 1]);
        assert_eq!(part(Start { may_skip: true, ..Start::default() }).lag().to_string(), "at most 25");
    }
}
