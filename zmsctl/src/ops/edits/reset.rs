//! Resets the committed offsets of a group.

use std::{collections::BTreeMap, str::FromStr, sync::Arc, time::Duration};

use serde_json::{Value, json};
use zms_core::{consumer::start_offset::unread_offsets, routing::history::ResetFacts, text::escaped};
use zms_sdk_client::{
    ClusterName, GroupName, TopicName,
    consumer::ConsumeFrom,
    engine::{ClusterAdmin, CommittedOffset, EngineError, GroupMember, LogRange},
    producer::FailureKind,
};

use crate::{error::CommandError, ops::backlog::offsets::retry_coordinator_lookup, time};

/// A time that is at most this far ahead may be "now" on another host.
const CLOCK_SKEW_MS: u64 = 60_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResetTarget {
    From(ConsumeFrom),
    Offset(i64),
    /// Relative to the committed offset.
    Shift(i64),
}

impl FromStr for ResetTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(offset) = text.parse::<i64>() {
            let offset = Some(offset).filter(|offset| *offset >= 0);
            return offset.map(Self::Offset).ok_or_else(|| {
                "an offset cannot be negative; to go back by a number of messages use --shift-by".to_owned()
            });
        }
        time::position(text).map(Self::From).map_err(|reason| format!("not an offset, and {reason}"))
    }
}

impl ResetTarget {
    /// Resolves the target within a partition's log. `base` is the result of the timestamp lookup, or for a
    /// shift the committed offset. A target that needs it and has none resolves to `None`.
    fn offset(self, log: LogRange, base: Option<i64>) -> Option<i64> {
        let offset = match self {
            Self::From(ConsumeFrom::Earliest) => log.low,
            Self::From(ConsumeFrom::Timestamp(_)) => base?,
            Self::From(_) => log.high,
            Self::Offset(offset) => offset,
            Self::Shift(shift) => unread_offsets(Some(base?), log.low..log.high).start.saturating_add(shift),
        };
        Some(offset.clamp(log.low, log.high))
    }

    /// Refuses a target beyond the end of a partition, which would skip its whole backlog. `resolved` is the
    /// result of [`Self::offset`], and `is_one_of_all` means that the topic has several partitions and none
    /// was selected.
    fn check(
        self,
        partition: i32,
        log: LogRange,
        resolved: i64,
        is_one_of_all: bool,
    ) -> Result<(), CommandError> {
        let reason = match self {
            Self::Offset(offset) if offset > log.high => {
                let hint = match offset {
                    1_000_000_000..10_000_000_000 => {
                        format!(" (for a time in seconds use --to timestamp:{offset}000)")
                    }
                    1_000_000_000_000.. => format!(" (for a time use --to timestamp:{offset})"),
                    _ if is_one_of_all => " (the offset applies to every partition; to reset only one, add --partition with its number)".to_owned(),
                    _ => String::new(),
                };
                format!(
                    "offset {offset} is beyond the end offset {} of partition {partition}{hint}",
                    log.high
                )
            }
            Self::From(ConsumeFrom::Timestamp(millis))
                if resolved == log.high && millis.unsigned_abs() > time::now_ms() + CLOCK_SKEW_MS =>
            {
                let time = time::utc(millis.unsigned_abs());
                format!("{time} is in the future, after every message of partition {partition}")
            }
            _ => return Ok(()),
        };
        Err(CommandError::Refused(format!(
            "{reason}; nothing was changed. To skip all messages use --to latest"
        )))
    }
}

/// Each selected partition with its new offset and its log range.
pub(crate) type ResetPlan = Vec<(i32, i64, LogRange)>;

/// Resets one group's offsets on one cluster. All methods block.
pub(crate) struct OffsetReset {
    pub(crate) client: Arc<dyn ClusterAdmin>,
    pub(crate) group: GroupName,
    pub(crate) topic: TopicName,
    pub(crate) cluster: ClusterName,
    pub(crate) timeout: Duration,
    /// The offsets of a reset across clusters, which replace those of the target.
    pub(crate) planned: Option<Vec<i64>>,
}

impl OffsetReset {
    /// Returns the plan and its rows, and changes nothing.
    pub(crate) fn prepare(
        &self,
        target: ResetTarget,
        partitions: &[i32],
        dry_run: bool,
        warn: impl Fn(&str),
    ) -> Result<(ResetPlan, Vec<Value>), CommandError> {
        let members = retry_coordinator_lookup(self.timeout, || {
            self.client.members(&self.group, &self.topic, self.timeout)
        });
        let members = members.map_err(|error| self.failed("cannot list its members", error))?;
        match self.active_members_error(&members) {
            Some(refused) if !dry_run => return Err(refused),
            Some(refused) => warn(&format!("the reset would be refused: {refused}")),
            None => {}
        }
        let committed = retry_coordinator_lookup(self.timeout, || {
            self.client.committed(&self.group, &self.topic, self.timeout)
        });
        let committed = committed.map_err(|error| self.failed("cannot read its committed offsets", error))?;
        let committed: BTreeMap<i32, i64> = committed.iter().map(|at| (at.partition, at.offset)).collect();
        let mut plan = self.plan(target, partitions, &committed, warn)?;
        for ((_, offset, _), planned) in plan.iter_mut().zip(self.planned.iter().flatten()) {
            *offset = *planned;
        }
        let row = |(partition, reset, log): &(i32, i64, LogRange)| {
            let unread = unread_offsets(committed.get(partition).copied(), log.low..log.high);
            json!({
                "topic": self.topic.as_str(),
                "cluster": self.cluster.as_str(),
                "partition": partition,
                "committed": committed.get(partition),
                "reset": reset,
                "end": log.high,
                "lag": log.high - reset,
                "skipped": (reset - unread.start).max(0),
                "dryRun": dry_run,
            })
        };
        let rows: Vec<Value> = plan.iter().map(row).collect();
        Ok((plan, rows))
    }

    /// Returns where `target` lies in this cluster's logs.
    pub(crate) fn facts(&self, target: ResetTarget) -> Result<ResetFacts, CommandError> {
        let topic = self.client.topic(&self.topic, self.timeout);
        if topic.map_err(|error| self.failed("cannot look up the topic", error))?.is_none() {
            return Ok(ResetFacts::default());
        }
        let plan = self.plan(target, &[], &BTreeMap::new(), |_| ())?;
        let (offsets, logs) = plan.into_iter().map(|(_, offset, log)| (offset, log.low..log.high)).unzip();
        Ok(ResetFacts { logs, offsets })
    }

    fn plan(
        &self,
        target: ResetTarget,
        partitions: &[i32],
        committed: &BTreeMap<i32, i64>,
        warn: impl Fn(&str),
    ) -> Result<ResetPlan, CommandError> {
        let unknown = |error| self.failed("cannot look up the topic's offsets", error);
        let logs = self.client.log_ranges(&self.topic, self.timeout).map_err(unknown)?;
        let bases: BTreeMap<i32, i64> = match target {
            ResetTarget::From(ConsumeFrom::Timestamp(millis)) => {
                let found = self.client.offsets_for_times(&self.topic, millis, self.timeout);
                let found = found.map_err(unknown)?.into_iter();
                // A partition without a message that recent resolves to its log end.
                found.map(|(partition, offset)| (partition, offset.unwrap_or(i64::MAX))).collect()
            }
            ResetTarget::Shift(_) => committed.clone(),
            _ => BTreeMap::new(),
        };
        if let Some(missing) = partitions.iter().find(|it| !(0..).zip(&logs).any(|(id, _)| id == **it)) {
            let (topic, count) = (&self.topic, logs.len());
            return Err(CommandError::Missing(format!(
                "topic {topic} has no partition {missing}; its partition count is {count}"
            )));
        }
        let wanted = |partition: &i32| partitions.is_empty() || partitions.contains(partition);
        let is_one_of_all = partitions.is_empty() && logs.len() > 1;
        let plan = (0..).zip(logs).filter(|(partition, _)| wanted(partition)).map(|(partition, log)| {
            let base = bases.get(&partition).copied();
            let offset = target.offset(log, base).ok_or_else(|| self.unresolved(target, partition))?;
            target.check(partition, log, offset, is_one_of_all)?;
            if matches!((target, base), (ResetTarget::Shift(shift), Some(base)) if base.saturating_add(shift) != offset) {
                let LogRange { low, high } = log;
                warn(&format!(
                    "warning: the log of partition {partition} spans offsets {low} to {high}, so the shift ends at {offset}"
                ));
            }
            if matches!(target, ResetTarget::Offset(wanted) if wanted < offset) {
                warn(&format!(
                    "warning: partition {partition} starts at offset {offset}; earlier messages are deleted"
                ));
            }
            Ok((partition, offset, log))
        });
        plan.collect()
    }

    fn unresolved(&self, target: ResetTarget, partition: i32) -> CommandError {
        if matches!(target, ResetTarget::Shift(_)) {
            return CommandError::Refused(format!(
                "group {} has no committed offset to shift in partition {partition} of topic {}; nothing was changed. Use \
                 --to, or name other partitions with --partition",
                self.group, self.topic
            ));
        }
        let reason = "its leader did not respond; nothing was changed, try again".to_owned();
        let error = EngineError { kind: FailureKind::Unreachable, reason };
        self.failed(&format!("cannot look up the timestamp in partition {partition}"), error)
    }

    /// The broker rejects the commit if a member has joined since the check.
    pub(crate) fn commit(&self, plan: &[(i32, i64, LogRange)]) -> Result<(), CommandError> {
        let offsets: Vec<CommittedOffset> = plan
            .iter()
            .map(|(partition, offset, _)| CommittedOffset {
                partition: *partition,
                offset: *offset,
                metadata: String::new(),
            })
            .collect();
        let done = retry_coordinator_lookup(self.timeout, || {
            self.client.set_positions(&self.group, &self.topic, &offsets, self.timeout)
        });
        done.map_err(|error| match error.kind {
            FailureKind::Superseded => {
                CommandError::Refused(format!("group {} has members: stop them first", self.group))
            }
            _ => self.failed("cannot commit its offsets", error),
        })
    }

    fn active_members_error(&self, members: &[GroupMember]) -> Option<CommandError> {
        let name = |member: &GroupMember| {
            escaped(&format!("{} ({})", member.client_id, member.host.trim_start_matches('/')))
        };
        let names: Vec<String> = members.iter().map(name).collect();
        (!names.is_empty()).then(|| {
            let (group, cluster) = (&self.group, &self.cluster);
            CommandError::Refused(format!(
                "group {group} has members on cluster {cluster}: {}. Stop them first, or `seek` in the service",
                names.join(", ")
            ))
        })
    }

    fn failed(&self, what: &str, error: EngineError) -> CommandError {
        let what = format!("group {} on topic {}: {what}", self.group, self.topic);
        CommandError::Cluster { cluster: self.cluster.clone(), what, error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_timestamp_lookup_does_not_resolve_to_the_log_end() {
        let log = LogRange { low: 10, high: 20 };
        let time = ResetTarget::From(ConsumeFrom::Timestamp(1));
        assert_eq!(time.offset(log, Some(15)), Some(15));
        assert_eq!(time.offset(log, Some(i64::MAX)), Some(20), "no message is that recent");
        assert_eq!(time.offset(log, None), None);
        assert_eq!(ResetTarget::Offset(5).offset(log, None), Some(10));
    }

    #[test]
    fn parses_keywords_times_and_offsets() {
        assert_eq!("earliest".parse(), Ok(ResetTarget::From(ConsumeFrom::Earliest)));
        assert_eq!("1970-01-01T00:00:01Z".parse(), Ok(ResetTarget::From(ConsumeFrom::Timestamp(1000))));
        assert_eq!("timestamp:7".parse(), Ok(ResetTarget::From(ConsumeFrom::Timestamp(7))));
        assert_eq!("4294967296".parse(), Ok(ResetTarget::Offset(4_294_967_296)));
        for invalid in ["-1", "", "soon", "1.5"] {
            assert!(invalid.parse::<ResetTarget>().is_err(), "{invalid}");
        }
    }
}
