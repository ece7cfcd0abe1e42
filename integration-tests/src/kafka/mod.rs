//! Plain `rdkafka` clients, which reach a cluster without the SDK, the registry or a proxy. All calls block.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failure in a helper fails the test")]

mod backlog;
mod log;
mod records;

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::admin::AdminClient;
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use crate::services::KafkaCluster;
use crate::wait::{TIMEOUT, await_that};

pub use backlog::Backlog;
pub use log::read_log;
pub use records::{PlainRecord, read_payloads, read_records, read_topic, write_records};

/// The timeout for one request of a plain client.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the config of a direct client, which is a super user on a cluster with an authorizer.
pub fn client(cluster: &KafkaCluster) -> ClientConfig {
    client_with(cluster, &[])
}

/// Like [`client`], with further properties.
pub fn client_with(cluster: &KafkaCluster, properties: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", cluster.direct_bootstrap()).set("log_level", "0");
    for (name, value) in properties {
        config.set(*name, *value);
    }
    config
}

/// Creates an admin client.
pub fn admin(cluster: &KafkaCluster) -> AdminClient<DefaultClientContext> {
    client(cluster).create().unwrap()
}

/// Creates a consumer that has not joined `group`, and that commits only when it is told to.
pub fn consumer(cluster: &KafkaCluster, group: &str) -> BaseConsumer {
    client_with(cluster, &[("group.id", group), ("enable.auto.commit", "false")]).create().unwrap()
}

/// Commits a group's offset for the first partition, without joining the group.
pub fn commit(cluster: &KafkaCluster, group: &str, topic: &str, offset: i64) {
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic, 0, Offset::Offset(offset)).unwrap();
    consumer(cluster, group).commit(&offsets, CommitMode::Sync).unwrap();
}

/// Returns the leader of each partition of `topic`, which is -1 if it has none.
pub fn leaders(cluster: &KafkaCluster, topic: &str) -> BTreeMap<i32, i32> {
    let client: BaseConsumer = client(cluster).create().unwrap();
    let metadata = client.fetch_metadata(Some(topic), TIMEOUT).unwrap();
    let partitions = metadata.topics()[0].partitions();
    partitions.iter().map(|partition| (partition.id(), partition.leader())).collect()
}

/// Waits until all replicas of a topic are in sync.
pub fn await_in_sync(cluster: &KafkaCluster, topic: &str) {
    let client = consumer(cluster, "observer");
    await_that("all replicas are in sync", || {
        let metadata = client.fetch_metadata(Some(topic), Duration::from_secs(5));
        metadata.is_ok_and(|it| {
            let partitions = it.topics()[0].partitions();
            !partitions.is_empty() && partitions.iter().all(|it| it.isr().len() == it.replicas().len())
        })
    });
}

/// Waits until a new cluster answers requests about groups. It creates its topic for offsets at the first
/// one, which on a busy machine takes longer than the checks of a migration wait.
pub fn await_group_coordinator(cluster: &KafkaCluster) {
    let consumer: BaseConsumer = client_with(cluster, &[("group.id", "probe")]).create().unwrap();
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition("probe", 0);
    await_that("the group coordinator answers", || {
        consumer.committed_offsets(partitions.clone(), REQUEST_TIMEOUT).is_ok()
    });
}
