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

use super::lag::patiently;
use crate::{
    context::{ask, open_cluster},
    error::CommandError,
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
    /// Its name.
    name: GroupName,
    /// The first message to handle: earliest or latest that is there, the first one that is not older than a time, or an
    /// offset. A time is a date (UTC), 2024-05-01T12:00Z or timestamp:MILLISECONDS; a bare number is an offset.
    #[arg(long, value_name = "earliest|latest|TIME|OFFSET")]
    to: Target,
    /// Only these partitions.
    #[arg(long = "partition", value_name = "PARTITION")]
    partitions: Vec<i32>,
    /// Another cluster than the group's.
    #[arg(long)]
    cluster: Option<ClusterName>,
    /// Shows what would be done.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    From(ConsumeFrom),
    Offset(i64),
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(offset) = text.parse::<i64>() {
            let offset = Some(offset).filter(|offset| *offset >= 0);
            return offset.map(Self::Offset).ok_or_else(|| "an offset is not negative".to_owned());
        }
        time::consume_from(text).map(Self::From).map_err(|reason| format!("not an offset, and {reason}"))
    }
}

impl Target {
    /// Where a partition begins anew. `timed` is the place of the time asked for, and `None` if that was not told: then nobody
    /// knows.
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
    /// `limit` is for each answer of the cluster.
    pub(super) async fn run(self, admin: &Admin, limit: Duration) -> Result<View, CommandError> {
        let group = admin.group(&self.name).await?;
        if group.broadcast {
            let reason = "is a broadcast group: each instance keeps positions of its own";
            return Err(CommandError::Refused(format!("{} {reason}", self.name)));
        }
        let cluster = self.cluster.clone().unwrap_or(group.cluster);
        let client = open_cluster(&cluster, &admin.connectable_cluster(&cluster).await?)?;
        let work = Work { client, group: self.name, topic: group.topic, cluster, limit };
        ask(move || work.reset(self.to, &self.partitions, self.dry_run)).await
    }
}

/// A group on a cluster. All of it blocks.
struct Work {
    client: Arc<dyn ClusterAdmin>,
    group: GroupName,
    topic: TopicName,
    cluster: ClusterName,
    limit: Duration,
}

impl Work {
    fn reset(&self, target: Target, partitions: &[i32], dry_run: bool) -> Result<View, CommandError> {
        let members = self.client.members(&self.group, &self.topic, self.limit);
        let live = self.live(&members.map_err(|error| self.failed("its members are not known", error))?);
        match live {
            Some(refused) if !dry_run => return Err(refused),
            Some(refused) => note(&format!("it would be refused now: {refused}")),
            None => {}
        }
        let committed = patiently(self.limit, || self.client.committed(&self.group, &self.topic, self.limit));
        let committed = committed.map_err(|error| self.failed("its positions are not known", error))?;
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

    /// Partitions with their new positions and their logs.
    fn plan(&self, target: Target, partitions: &[i32]) -> Result<Vec<(i32, i64, LogRange)>, CommandError> {
        let unknown = |error| self.failed("the topic's logs are not known", error);
        let logs = self.client.log_ranges(&self.topic, self.limit).map_err(unknown)?;
        let times: BTreeMap<i32, i64> = match target {
            Target::From(ConsumeFrom::Timestamp(millis)) => {
                let found = self.client.offsets_for_times(&self.topic, millis, self.limit);
                let found = found.map_err(unknown)?.into_iter();
                // Where nothing is that young it is behind the end.
                found.map(|(partition, offset)| (partition, offset.unwrap_or(i64::MAX))).collect()
            }
            _ => BTreeMap::new(),
        };
        if let Some(missing) = partitions.iter().find(|it| !(0..).zip(&logs).any(|(there, _)| there == **it))
        {
            let (topic, count) = (&self.topic, logs.len());
            return Err(CommandError::Missing(format!(
                "topic {topic} has no partition {missing}, only {count}"
            )));
        }
        let wanted = |partition: &i32| partitions.is_empty() || partitions.contains(partition);
        let plan = (0..).zip(logs).filter(|(partition, _)| wanted(partition)).map(|(partition, log)| {
            let offset = target.offset(log, times.get(&partition).copied()).ok_or_else(|| {
                let reason = "its leader did not answer; nothing was changed, try again".to_owned();
                let error = EngineError { kind: FailureKind::Unreachable, reason };
                self.failed(&format!("what partition {partition} has of that time is not known"), error)
            })?;
            target.check(partition, log, offset)?;
            if matches!(target, Target::Offset(wanted) if wanted < offset) {
                note(&format!(
                    "warning: partition {partition} starts at offset {offset}; earlier messages are deleted"
                ));
            }
            Ok((partition, offset, log))
        });
        plan.collect()
    }

    /// The cluster refuses it too when a member has joined since.
    fn commit(&self, plan: &[(i32, i64, LogRange)]) -> Result<(), CommandError> {
        let positions: Vec<CommittedOffset> = plan
            .iter()
            .map(|(partition, offset, _)| CommittedOffset {
                partition: *partition,
                offset: *offset,
                metadata: String::new(),
            })
            .collect();
        let done = patiently(self.limit, || {
            self.client.set_positions(&self.group, &self.topic, &positions, self.limit)
        });
        done.map_err(|error| match error.kind {
            FailureKind::Superseded => {
                CommandError::Refused(format!("group {} has members: stop them first", self.group))
            }
            _ => self.failed("its positions were not set", error),
        })
    }

    fn live(&self, members: &[GroupMember]) -> Option<CommandError> {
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
    fn a_partition_that_did_not_answer_is_not_put_to_its_end() {
        let log = LogRange { low: 10, high: 20 };
        let time = Target::From(ConsumeFrom::Timestamp(1));
        assert_eq!(time.offset(log, Some(15)), Some(15));
        assert_eq!(time.offset(log, Some(i64::MAX)), Some(20), "nothing is that young");
        assert_eq!(time.offset(log, None), None);
        assert_eq!(Target::Offset(5).offset(log, None), Some(10));
    }

    #[test]
    fn a_target_is_a_place_a_time_or_an_offset() {
        assert_eq!("earliest".parse(), Ok(Target::From(ConsumeFrom::Earliest)));
        assert_eq!("1970-01-01T00:00:01Z".parse(), Ok(Target::From(ConsumeFrom::Timestamp(1000))));
        assert_eq!("timestamp:7".parse(), Ok(Target::From(ConsumeFrom::Timestamp(7))));
        assert_eq!("4294967296".parse(), Ok(Target::Offset(4_294_967_296)));
        for wrong in ["-1", "", "soon", "1.5"] {
            assert!(wrong.parse::<Target>().is_err(), "{wrong}");
        }
    }
}
