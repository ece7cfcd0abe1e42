//! A three-broker cluster that the producer tests use one at a time.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failure in a helper fails the test")]

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};
use zms_sdk::admin::Format;
use zms_sdk::producer::ProducerOptions;
use zms_sdk::{ClusterName, Message, TopicName, Zms};

use crate::deployment::Deployment;
use crate::kafka::{PlainRecord, leaders, read_topic};
use crate::services::{KafkaCluster, Shared, ZooKeeperServer};
use crate::wait::eventually;

/// A buffer small enough to fill as soon as something stalls.
pub const BUFFER: usize = 1 << 20;

/// Exclusive use of the cluster, with a new deployment on it.
pub struct ClusterLease {
    /// A registry in which the cluster is `a`.
    pub deployment: Deployment,
    /// The cluster.
    pub cluster: KafkaCluster,
    _guard: MutexGuard<'static, ()>,
}

/// A record read back from a log.
pub struct Stored {
    /// The key, which is empty if the record has none.
    pub key: String,
    /// The payload, which is empty for a tombstone.
    pub payload: Vec<u8>,
}

impl ClusterLease {
    /// Waits for the cluster to be free.
    pub async fn acquire() -> Self {
        static LOCK: Mutex<()> = Mutex::const_new(());
        static SERVERS: OnceLock<(ZooKeeperServer, KafkaCluster)> = OnceLock::new();
        let guard = LOCK.lock().await;
        let start = || {
            std::thread::scope(|scope| {
                let cluster = scope.spawn(|| KafkaCluster::start(3).unwrap());
                (ZooKeeperServer::start().unwrap(), cluster.join().unwrap())
            })
        };
        let (zookeeper, cluster) =
            tokio::task::spawn_blocking(move || SERVERS.get_or_init(start)).await.unwrap();
        let deployment = Deployment::on(zookeeper, &[("a", cluster)]).await;
        Self { deployment, cluster: cluster.clone(), _guard: guard }
    }

    /// Returns options under which nothing times out while a broker is down.
    pub fn long_timeouts() -> ProducerOptions {
        ProducerOptions::new()
            .buffer(BUFFER)
            .max_block(Duration::from_secs(300))
            .property("message.max.bytes", "100000")
            .property("message.timeout.ms", "300000")
            .property("reconnect.backoff.max.ms", "500")
    }

    /// Connects a handle with these producer options.
    pub async fn open(&self, options: ProducerOptions) -> Zms {
        self.deployment.builder("producer").producer(options).connect().await.unwrap()
    }

    /// Creates and registers a topic, with the replicas of each partition on the given brokers.
    pub async fn topic(&self, replicas: &[&[i32]], settings: &[(&str, &str)]) -> TopicName {
        let name = Shared::unique("placed");
        tokio::task::block_in_place(|| self.cluster.create_topic_on(&name, replicas, settings)).unwrap();
        self.register(&name, &ClusterName::new("a").unwrap()).await
    }

    /// Registers a topic on `cluster` without creating it.
    pub async fn register(&self, name: &str, cluster: &ClusterName) -> TopicName {
        let name = TopicName::new(name).unwrap();
        self.deployment.admin().add_topic(&name, Format::Json, cluster, |_| ()).await.unwrap();
        name
    }

    /// Runs a blocking operation on the cluster.
    pub async fn control(&self, operation: impl FnOnce(&KafkaCluster) + Send + 'static) {
        let cluster = self.cluster.clone();
        tokio::task::spawn_blocking(move || operation(&cluster)).await.unwrap();
    }

    /// Returns a partition's leader, or -1 if it has none.
    pub async fn leader(&self, topic: &TopicName, partition: i32) -> i32 {
        let cluster = self.cluster.clone();
        let topic = topic.to_string();
        let leaders = tokio::task::spawn_blocking(move || leaders(&cluster, &topic)).await.unwrap();
        leaders.get(&partition).copied().unwrap_or(-1)
    }

    /// Returns all records of a topic, by partition and in offset order.
    pub async fn stored(&self, topic: &TopicName) -> BTreeMap<i32, Vec<Stored>> {
        let cluster = self.cluster.clone();
        let topic = topic.to_string();
        let partitions = tokio::task::spawn_blocking(move || read_topic(&cluster, &topic)).await.unwrap();
        let stored = |record: PlainRecord| Stored {
            key: String::from_utf8(record.key.unwrap_or_default()).unwrap(),
            payload: record.payload.unwrap_or_default(),
        };
        partitions.into_iter().map(|(id, records)| (id, records.into_iter().map(stored).collect())).collect()
    }
}

/// Waits until all buffer memory is free again.
pub async fn until_buffer_is_free(zms: &Zms) {
    eventually("the buffer is free", || zms.status().sends.free_bytes == BUFFER).await;
    let stats = zms.status().sends;
    assert_eq!((stats.waiting, stats.held), (0, 0), "{stats:?}");
}

/// Returns a message of `size` bytes that starts with `number`.
pub fn numbered(key: &str, number: u64, size: usize) -> Message {
    let mut payload = format!("{number} ").into_bytes();
    payload.resize(size.max(payload.len()), b'.');
    Message::new(payload).key(key.to_owned())
}

/// Returns the number of a [`numbered`] message.
pub fn number_of(payload: &[u8]) -> u64 {
    let digits = payload.split(|byte| *byte == b' ').next().unwrap();
    std::str::from_utf8(digits).unwrap().parse().unwrap()
}
