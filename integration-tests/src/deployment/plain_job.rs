//! A batch job without the SDK, and its state as `zmsctl` shows it.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failure in a helper fails the test")]

use std::{collections::BTreeMap, time::Duration};

use rdkafka::{
    Message, Offset, TopicPartitionList,
    admin::AdminOptions,
    consumer::{BaseConsumer, CommitMode, Consumer},
    error::KafkaError,
};
use serde_json::Value;

use super::Deployment;
use crate::{
    kafka::{REQUEST_TIMEOUT, admin, client_with, consumer},
    services::KafkaCluster,
    wait::{await_that, block_on},
};

impl Deployment {
    /// Joins `group`, reads `topic` to its end, commits and leaves. Without offsets it starts at the end, as
    /// Kafka's consumers do by default. Returns the sorted payloads.
    pub fn run_job(&self, cluster: &KafkaCluster, group: &str, topic: &str) -> Vec<String> {
        let topic = self.expand(topic);
        let group = self.expand(group);
        let settings =
            [("group.id", &*group), ("enable.partition.eof", "true"), ("enable.auto.commit", "false")];
        let consumer: BaseConsumer = client_with(cluster, &settings).create().unwrap();
        consumer.subscribe(&[&topic]).unwrap();
        let partitions = cluster.partitions(&topic).unwrap();
        let mut payloads = Vec::new();
        let mut ends = BTreeMap::new();
        await_that("the job has read every partition", || {
            while let Some(polled) = consumer.poll(Duration::from_millis(50)) {
                match polled {
                    Ok(record) => payloads.push(record.payload_view::<str>().unwrap().unwrap().to_owned()),
                    Err(KafkaError::PartitionEOF(partition)) => {
                        ends.insert(
                            partition,
                            consumer.fetch_watermarks(&topic, partition, REQUEST_TIMEOUT).unwrap().1,
                        );
                    }
                    Err(error) => eprintln!("the job has met an error: {error}"),
                }
            }
            ends.len() == partitions
        });
        let mut offsets = TopicPartitionList::new();
        for (partition, end) in ends {
            offsets.add_partition_offset(&topic, partition, Offset::Offset(end)).unwrap();
        }
        consumer.commit(&offsets, CommitMode::Sync).unwrap();
        payloads.sort();
        payloads
    }

    /// Joins `group` on the topic and stays a member until the consumer is dropped. It commits nothing.
    pub fn join(&self, cluster: &KafkaCluster, group: &str) -> BaseConsumer {
        let member = consumer(cluster, &self.expand(group));
        member.subscribe(&[&self.topic]).unwrap();
        await_that("the member has partitions", || {
            member.poll(Duration::from_millis(50));
            member.assignment().unwrap().count() > 0
        });
        member
    }

    /// Returns the group's offset in the first partition with its metadata, if it has one.
    pub fn committed(&self, cluster: &KafkaCluster, group: &str) -> Option<(i64, String)> {
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition(&self.topic, 0);
        let found =
            consumer(cluster, &self.expand(group)).committed_offsets(partitions, REQUEST_TIMEOUT).unwrap();
        let commit = &found.elements()[0];
        let Offset::Offset(offset) = commit.offset() else { return None };
        Some((offset, commit.metadata().to_owned()))
    }

    /// Deletes a group without members, which has the same effect as the expiry of its offsets.
    pub fn delete_offsets(&self, cluster: &KafkaCluster, group: &str) {
        let admin = admin(cluster);
        let deleted = block_on(admin.delete_groups(&[&self.expand(group)], &AdminOptions::new()));
        deleted.unwrap().remove(0).unwrap();
    }

    /// Returns the row of a plain group in the topic's status, or null.
    pub fn plain_group(&self, group: &str) -> Value {
        let status = self.status();
        let mut rows = status["plainGroups"].as_array().into_iter().flatten();
        rows.find(|row| row["group"] == self.expand(group)).cloned().unwrap_or_default()
    }

    /// Asserts the state of a plain group, and returns its row.
    #[track_caller]
    pub fn expect_state(&self, group: &str, state: &str) -> Value {
        let row = self.plain_group(group);
        assert_eq!(row["state"], state, "{row:#}");
        row
    }
}
