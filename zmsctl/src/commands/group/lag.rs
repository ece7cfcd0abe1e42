//! `zmsctl group lag`.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::Admin,
    producer::FailureKind,
    spi::{ClusterAdmin, CommittedOffset, EngineError, GroupMember, LogRange},
};

use crate::{
    context::{ask, open_cluster},
    error::CommandError,
    output::{print::note, view::View},
};

const COLUMNS: &[&str] = &["partition", "committed", "end", "lag", "member", "clientId", "host"];

/// Between two attempts.
const AGAIN: Duration = Duration::from_millis(200);

pub(super) async fn run(
    admin: &Admin,
    name: GroupName,
    cluster: Option<ClusterName>,
    limit: Duration,
) -> Result<View, CommandError> {
    let group = admin.group(&name).await?;
    let cluster = cluster.unwrap_or_else(|| group.cluster.clone());
    let client = open_cluster(&cluster, &admin.connectable_cluster(&cluster).await?)?;
    if group.broadcast {
        note(&no_position(&name));
    }
    let topic = group.topic.clone();
    let (on, what) = (cluster.clone(), format!("the lag of group {name} on topic {topic} is not known"));
    let found = ask(move || {
        Found::ask(&client, &name, &topic, limit).map_err(|error| CommandError::Cluster {
            cluster: on,
            what,
            error,
        })
    })
    .await?;
    let rows = found.rows();
    let total = found.standing.lag();
    note(&format!("topic {} on cluster {cluster}: {total} messages behind in all", group.topic));
    Ok(View::Many { columns: COLUMNS, rows })
}

/// Why a broadcast group has no lag.
pub(crate) fn no_position(group: &GroupName) -> String {
    format!("{group} is a broadcast group: its instances keep positions of their own, not the group's")
}

/// Where a group stands on a topic.
pub(crate) struct Standing {
    pub(crate) committed: BTreeMap<i32, i64>,
    pub(crate) logs: Vec<LogRange>,
}

impl Standing {
    /// Blocking. Positions before ends, so that a group that keeps up is never ahead of its log.
    pub(crate) fn ask(
        client: &Arc<dyn ClusterAdmin>,
        group: &GroupName,
        topic: &TopicName,
        limit: Duration,
    ) -> Result<Self, EngineError> {
        let committed = patiently(limit, || client.committed(group, topic, limit))?;
        let logs = client.log_ranges(topic, limit)?;
        let committed =
            committed.into_iter().map(|CommittedOffset { partition, offset, .. }| (partition, offset));
        Ok(Self { committed: committed.collect(), logs })
    }

    /// Messages that are there and not handled, in all partitions.
    pub(crate) fn lag(&self) -> i64 {
        (0..).zip(&self.logs).map(|(partition, log)| self.behind(partition, *log)).sum()
    }

    /// All positions together.
    pub(crate) fn position(&self) -> i64 {
        self.committed.values().sum()
    }

    /// Messages deleted meanwhile are not to be handled any more. Without a position all that is there counts.
    fn behind(&self, partition: i32, log: LogRange) -> i64 {
        let from = self.committed.get(&partition).copied().unwrap_or(log.low).max(log.low);
        (log.high - from).max(0)
    }
}

/// What the cluster told.
struct Found {
    standing: Standing,
    members: Vec<GroupMember>,
}

impl Found {
    /// Blocking.
    fn ask(
        client: &Arc<dyn ClusterAdmin>,
        group: &GroupName,
        topic: &TopicName,
        limit: Duration,
    ) -> Result<Self, EngineError> {
        let standing = Standing::ask(client, group, topic, limit)?;
        let members = client.members(group, topic, limit).unwrap_or_else(|error| {
            note(&format!("members are left out: {error}"));
            Vec::new()
        });
        Ok(Self { standing, members })
    }

    fn rows(&self) -> Vec<Value> {
        (0..).zip(&self.standing.logs).map(|(partition, log)| self.row(partition, *log)).collect()
    }

    fn row(&self, partition: i32, log: LogRange) -> Value {
        let member = self.members.iter().find(|member| member.partitions.contains(&partition));
        json!({
            "partition": partition,
            "committed": self.standing.committed.get(&partition),
            "end": log.high,
            "lag": self.standing.behind(partition, log),
            "member": member.map(|member| &member.id),
            "clientId": member.map(|member| &member.client_id),
            "host": member.map(|member| &member.host),
        })
    }
}

/// A cluster that looks for a group's coordinator for the first time says for some moments that there is none.
pub(super) fn patiently<T>(
    limit: Duration,
    ask: impl Fn() -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    let until = Instant::now() + limit;
    loop {
        match ask() {
            Err(error) if error.kind == FailureKind::Other && Instant::now() < until => {
                std::thread::sleep(AGAIN);
            }
            answer => return answer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_what_is_there_and_not_handled() {
        let log = |low, high| LogRange { low, high };
        let member = GroupMember {
            id: "m-1".to_owned(),
            client_id: "billing".to_owned(),
            host: "/10.0.0.1".to_owned(),
            partitions: vec![0, 1],
        };
        let standing = Standing {
            committed: [(0, 5), (1, 2), (2, 9)].into(),
            logs: vec![log(0, 12), log(4, 10), log(0, 8), log(3, 7)],
        };
        assert_eq!((standing.lag(), standing.position()), (17, 16));
        let found = Found { standing, members: vec![member] };
        let rows = found.rows();
        let lags: Vec<i64> = rows.iter().map(|row| row["lag"].as_i64().unwrap()).collect();
        assert_eq!(lags, [7, 6, 0, 4], "behind, partly deleted, the log started over, no position");
        assert_eq!((&rows[1]["member"], &rows[1]["clientId"]), (&json!("m-1"), &json!("billing")));
        assert!(rows[2]["member"].is_null() && rows[3]["committed"].is_null());
    }
}
