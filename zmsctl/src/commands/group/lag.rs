//! `zmsctl group lag`.

use std::time::Duration;

use serde_json::{Value, json};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::Admin,
    spi::{GroupMember, LogRange},
};

use crate::{
    context::{Context, connect_cluster, run_blocking},
    error::CommandError,
    ops::{
        offsets::{GroupOffsets, broadcast_notice},
        unhandled::{Counter, Unhandled},
    },
    output::{print::note, view::View},
};

const COLUMNS: &[&str] = &["partition", "committed", "end", "lag", "member", "clientId", "host"];
const TOPIC_COLUMNS: &[&str] =
    &["topic", "partition", "committed", "end", "lag", "member", "clientId", "host"];

pub(crate) async fn run(
    context: &Context,
    name: GroupName,
    cluster: Option<ClusterName>,
) -> Result<View, CommandError> {
    let admin = &context.admin().await?;
    let timeout = context.timeout();
    let group = admin.group_entry(&name).await?;
    if group.broadcast {
        note(&broadcast_notice(&name));
    }
    let mut rows = Vec::new();
    for view in group.per_topic() {
        let cluster = cluster.clone().unwrap_or(view.cluster);
        let lag = TopicLag::read(admin, name.clone(), view.topic.clone(), cluster.clone(), timeout).await?;
        lag.warning.iter().for_each(|warning| note(warning));
        note(&format!("topic {} on cluster {cluster}: total lag {}", view.topic, lag.total));
        rows.extend(lag.rows);
    }
    let columns = if group.has_several_topics() { TOPIC_COLUMNS } else { COLUMNS };
    for unhandled in Counter::new(context).await?.hurried().count(context, &[(name, group)]).await {
        for line in describe(&unhandled) {
            note(&line);
        }
        // The released output is an array of partitions, so each of them carries the group's figures.
        for row in &mut rows {
            unhandled.add_to(row);
        }
    }
    Ok(View::Many { columns, rows })
}

/// Returns a line for the retries and one for the dead letters, if the group has such topics, and warnings.
fn describe(unhandled: &Unhandled) -> Vec<String> {
    let Unhandled { retries, dead_letter_topics, dead_letters, .. } = unhandled;
    let mut lines = Vec::new();
    if unhandled.may_have_retries() {
        let place = retries.topic.as_ref().map(|topic| format!(" in {topic}")).unwrap_or_default();
        let overdue = match retries.overdue_ms.value() {
            _ if retries.waiting.is_zero() || retries.waiting.value().is_none() => String::new(),
            _ if retries.overdue_ms.is_zero() => ", none overdue".to_owned(),
            Some(ms) if retries.overdue_ms.is_exact() => format!(", overdue by up to {}", age(ms)),
            Some(0) => ", none overdue among those that were read".to_owned(),
            Some(ms) => format!(", one overdue by at least {}", age(ms)),
            None => ", with unknown due times".to_owned(),
        };
        let state = if retries.is_suspended { " (suspended)" } else { "" };
        lines.push(format!("waiting retries{place}: {}{overdue}{state}", retries.waiting));
    }
    if unhandled.may_have_dead_letters() {
        let topics: Vec<_> = dead_letter_topics.iter().map(|topic| format!(" in {topic}")).collect();
        lines.push(format!("unreplayed dead letters{}: {dead_letters}", topics.join(" and")));
    }
    lines.extend(unhandled.problems().iter().map(|problem| format!("warning: {problem}")));
    lines
}

/// Formats an age as `2h 5m 7s`, or in milliseconds if it is below a second.
pub(super) fn age(ms: u64) -> String {
    humantime::format_duration(Duration::from_millis(if ms < 1000 { ms } else { ms - ms % 1000 })).to_string()
}

/// A group's lag on one of its topics.
pub(crate) struct TopicLag {
    /// One for each partition.
    pub(crate) rows: Vec<Value>,
    total: i64,
    /// Set if the owners of the partitions are unknown.
    pub(crate) warning: Option<String>,
}

impl TopicLag {
    pub(crate) async fn read(
        admin: &Admin,
        name: GroupName,
        topic: TopicName,
        cluster: ClusterName,
        timeout: Duration,
    ) -> Result<Self, CommandError> {
        let client = connect_cluster(admin, &cluster).await?;
        run_blocking(move || {
            let offsets = GroupOffsets::fetch(&client, &name, &topic, timeout).map_err(|error| {
                let what = format!("cannot read the lag of group {name} on topic {topic}");
                CommandError::Cluster { cluster, what, error }
            })?;
            let members = client.members(&name, &topic, timeout);
            let warning =
                members.as_ref().err().map(|error| format!("cannot list the group's members: {error}"));
            Ok(Self {
                rows: rows(&topic, &offsets, &members.unwrap_or_default()),
                total: offsets.lag(),
                warning,
            })
        })
        .await
    }
}

fn rows(topic: &TopicName, offsets: &GroupOffsets, members: &[GroupMember]) -> Vec<Value> {
    let row = |(partition, log): (i32, &LogRange)| {
        let member = members.iter().find(|member| member.partitions.contains(&partition));
        json!({
            "topic": topic.as_str(),
            "partition": partition,
            "committed": offsets.committed.get(&partition),
            "end": log.high,
            "lag": offsets.partition_lag(partition, *log),
            "member": member.map(|member| &member.id),
            "clientId": member.map(|member| &member.client_id),
            "host": member.map(|member| &member.host),
        })
    };
    (0..).zip(&offsets.logs).map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_retained_records_after_the_committed_offset() {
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
        };
        assert_eq!((offsets.lag(), offsets.committed_sum()), (17, 16));
        let rows = rows(&TopicName::new("orders").unwrap(), &offsets, &[member]);
        let lags: Vec<i64> = rows.iter().map(|row| row["lag"].as_i64().unwrap()).collect();
        assert_eq!(lags, [7, 6, 0, 4], "lagging, partly deleted, recreated log, no commit");
        assert_eq!((&rows[1]["member"], &rows[1]["clientId"]), (&json!("m-1"), &json!("billing")));
        assert!(rows[2]["member"].is_null() && rows[3]["committed"].is_null());
    }
}
