//! `zmsctl group reset-offsets`.

use std::{collections::BTreeMap, str::FromStr, sync::Arc, time::Duration};

use clap::Args;
use serde_json::{Value, json};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::Admin,
    consumer::ConsumeFrom,
    producer::FailureKind,
    spi::{ClusterAdmin, CommittedOffset, EngineError, GroupMember, LogRange},
};

use crate::{
    context::{connect_cluster, run_blocking},
    error::CommandError,
    offsets::{broadcast_notice, retry_coordinator_lookup},
    output::{print::note, view::View},
    time,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  zmsctl group reset-offsets billing --to earliest --dry-run
  zmsctl group reset-offsets billing --to 2024-05-01T12:00:00Z
  zmsctl group reset-offsets billing --to 1234 --partition 3
";

const COLUMNS: &[&str] = &["partition", "committed", "reset", "end", "lag"];

/// A time that is at most this far ahead may be "now" on another host.
const CLOCK_SKEW_MS: u64 = 60_000;

#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    /// The group name.
    name: GroupName,
    /// The new offset: earliest, latest, an offset, or the first message at or after a time. A time is a date (UTC),
    /// 2024-05-01T12:00Z or timestamp:MILLISECONDS; a bare number is an offset.
    #[arg(long, value_name = "earliest|latest|TIME|OFFSET")]
    to: ResetTarget,
    /// Reset only this partition. Repeatable.
    #[arg(long = "partition", value_name = "PARTITION")]
    partitions: Vec<i32>,
    /// Reset the offsets on this cluster instead of the group's.
    #[arg(long)]
    cluster: Option<ClusterName>,
    /// Print the new offsets without committing them.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResetTarget {
    From(ConsumeFrom),
    Offset(i64),
}

impl FromStr for ResetTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(offset) = text.parse::<i64>() {
            let offset = Some(offset).filter(|offset| *offset >= 0);
            return offset.map(Self::Offset).ok_or_else(|| "an offset cannot be negative".to_owned());
        }
        time::consume_from(text).map(Self::From).map_err(|reason| format!("not an offset, and {reason}"))
    }
}

impl ResetTarget {
    /// Resolves the target within a partition's log. `timed` is the result of the timestamp lookup; a timestamp target
    /// without one resolves to `None`.
    fn offset(self, log: LogRange, timed: Option<i64>) -> Option<i64> {
        let offset = match self {
            Self::From(ConsumeFrom::Earliest) => log.low,
            Self::From(ConsumeFrom::Timestamp(_)) => timed?,
            Self::From(_) => log.high,
            Self::Offset(offset) => offset,
        };
        Some(offset.clamp(log.low, log.high))
    }

    /// Refuses a target beyond the end of a partition, which would skip its whole backlog. `resolved` is the result of
    /// [`Self::offset`].
    fn check(self, partition: i32, log: LogRange, resolved: i64) -> Result<(), CommandError> {
        let reason = match self {
            Self::Offset(offset) if offset > log.high => {
                let hint = match offset {
                    1_000_000_000..10_000_000_000 => {
                        format!("for a time in seconds use --to timestamp:{offset}000")
                    }
                    1_000_000_000_000.. => format!("for a time use --to timestamp:{offset}"),
                    _ => "--partition selects partitions".to_owned(),
                };
                format!(
                    "offset {offset} is beyond the end offset {} of partition {partition} ({hint})",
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

impl ResetArgs {
    /// `timeout` applies to each request.
    pub(super) async fn run(self, admin: &Admin, timeout: Duration) -> Result<View, CommandError> {
        let group = admin.group(&self.name).await?;
        if group.broadcast {
            return Err(CommandError::Refused(broadcast_notice(&self.name)));
        }
        let cluster = self.cluster.clone().unwrap_or(group.cluster);
        let client = connect_cluster(admin, &cluster).await?;
        let reset = OffsetReset { client, group: self.name, topic: group.topic, cluster, timeout };
        run_blocking(move || reset.reset(self.to, &self.partitions, self.dry_run)).await
    }
}

/// Resets one group's offsets on one cluster. All methods block.
struct OffsetReset {
    client: Arc<dyn ClusterAdmin>,
    group: GroupName,
    topic: TopicName,
    cluster: ClusterName,
    timeout: Duration,
}

impl OffsetReset {
    fn reset(&self, target: ResetTarget, partitions: &[i32], dry_run: bool) -> Result<View, CommandError> {
        let members = self.client.members(&self.group, &self.topic, self.timeout);
        let members = members.map_err(|error| self.failed("cannot list its members", error))?;
        match self.active_members_error(&members) {
            Some(refused) if !dry_run => return Err(refused),
            Some(refused) => note(&format!("the reset would be refused: {refused}")),
            None => {}
        }
        let committed = retry_coordinator_lookup(self.timeout, || {
            self.client.committed(&self.group, &self.topic, self.timeout)
        });
        let committed = committed.map_err(|error| self.failed("cannot read its committed offsets", error))?;
        let committed: BTreeMap<i32, i64> = committed.iter().map(|at| (at.partition, at.offset)).collect();
        let plan = self.plan(target, partitions)?;
        if !dry_run {
            self.commit(&plan)?;
        }
        let row = |(partition, reset, log): &(i32, i64, LogRange)| {
            json!({
                "partition": partition,
                "committed": committed.get(partition),
                "reset": reset,
                "end": log.high,
                "lag": log.high - reset,
            })
        };
        let rows: Vec<Value> = plan.iter().map(row).collect();
        Ok(View::Many { columns: COLUMNS, rows })
    }

    /// Returns each selected partition with its new offset and its log range.
    fn plan(
        &self,
        target: ResetTarget,
        partitions: &[i32],
    ) -> Result<Vec<(i32, i64, LogRange)>, CommandError> {
        let unknown = |error| self.failed("cannot look up the topic's offsets", error);
        let logs = self.client.log_ranges(&self.topic, self.timeout).map_err(unknown)?;
        let times: BTreeMap<i32, i64> = match target {
            ResetTarget::From(ConsumeFrom::Timestamp(millis)) => {
                let found = self.client.offsets_for_times(&self.topic, millis, self.timeout);
                let found = found.map_err(unknown)?.into_iter();
                // A partition without a message that recent resolves to its log end.
                found.map(|(partition, offset)| (partition, offset.unwrap_or(i64::MAX))).collect()
            }
            _ => BTreeMap::new(),
        };
        if let Some(missing) = partitions.iter().find(|it| !(0..).zip(&logs).any(|(id, _)| id == **it)) {
            let (topic, count) = (&self.topic, logs.len());
            return Err(CommandError::Missing(format!(
                "topic {topic} has no partition {missing}; its partition count is {count}"
            )));
        }
        let wanted = |partition: &i32| partitions.is_empty() || partitions.contains(partition);
        let plan = (0..).zip(logs).filter(|(partition, _)| wanted(partition)).map(|(partition, log)| {
            let offset = target.offset(log, times.get(&partition).copied()).ok_or_else(|| {
                let reason = "its leader did not respond; nothing was changed, try again".to_owned();
                let error = EngineError { kind: FailureKind::Unreachable, reason };
                self.failed(&format!("cannot look up the timestamp in partition {partition}"), error)
            })?;
            target.check(partition, log, offset)?;
            if matches!(target, ResetTarget::Offset(wanted) if wanted < offset) {
                note(&format!(
                    "warning: partition {partition} starts at offset {offset}; earlier messages are deleted"
                ));
            }
            Ok((partition, offset, log))
        });
        plan.collect()
    }

    /// The broker rejects the commit if a member has joined since the check.
    fn commit(&self, plan: &[(i32, i64, LogRange)]) -> Result<(), CommandError> {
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
        let name =
            |member: &GroupMember| format!("{} ({})", member.client_id, member.host.trim_start_matches('/'));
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
