//! Reads a group's lag in each partition.

use std::time::Duration;

use serde_json::{Value, json};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::Admin,
    spi::{GroupMember, LogRange},
};

use super::offsets::GroupOffsets;
use crate::{
    context::{connect_cluster, run_blocking},
    error::CommandError,
};

/// A group's lag on one of its topics.
pub(crate) struct TopicLag {
    /// One for each partition.
    pub(crate) rows: Vec<Value>,
    pub(crate) total: i64,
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
            let offsets = GroupOffsets::fetch(&*client, &name, &topic, timeout).map_err(|error| {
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
