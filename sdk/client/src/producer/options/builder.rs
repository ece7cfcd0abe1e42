//! [`ProducerOptions`], and the validated [`ProducerConfig`] that it builds.

use std::{collections::BTreeMap, time::Duration};

use zms_core::{
    metadata::name::{ClientId, TopicName},
    producer::pool::{Percent, Shares},
    text::excerpt,
};

use super::{
    client_config::{EffectiveConfig, RequestedConfig},
    error::{ProducerConfigError, conflict, invalid},
    profile::Profile,
};
use crate::{
    engine::{Engine, Partitioner},
    util::timeout::bounded,
};

/// Builder for the settings that all producers of one handle share. They are fixed once built, except for what a
/// topic overrides in the registry.
///
/// ```
/// use std::time::Duration;
/// use zms_sdk::producer::{ProducerOptions, Profile};
///
/// let options = ProducerOptions::new()
///     .profile(Profile::Throughput)
///     .buffer(64 << 20)
///     .max_block(Duration::from_secs(2))
///     .build()?;
/// # Ok::<(), zms_sdk::producer::ProducerConfigError>(())
/// ```
#[derive(Debug, Clone)]
pub struct ProducerOptions {
    pub(crate) requested: RequestedConfig,
    pub(crate) client_id: Option<String>,
    pub(crate) buffer: usize,
    pub(crate) block_size: usize,
    topic_cap: u8,
    cluster_floor: u8,
    cluster_ceiling: u8,
    pub(crate) max_block: Duration,
    pub(crate) topics_per_client: usize,
    pub(crate) connections: Option<usize>,
    pub(crate) idle_timeout: Duration,
    pub(crate) switch_stall: Duration,
    pub(crate) switch_limit: Duration,
    pub(crate) metadata_timeout: Duration,
    pub(crate) partitioners: BTreeMap<TopicName, Partitioner>,
    pub(crate) error: Option<ProducerConfigError>,
}

/// A smaller block could not hold even a small message and its overhead.
const MIN_BLOCK_SIZE: usize = 1024;

/// Validated [`ProducerOptions`].
#[derive(Debug, Clone)]
pub struct ProducerConfig {
    pub(crate) options: ProducerOptions,
    pub(crate) effective: EffectiveConfig,
    pub(crate) shares: Shares,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            requested: RequestedConfig::default(),
            client_id: None,
            buffer: 32 << 20,
            block_size: 16 << 10,
            topic_cap: 50,
            cluster_floor: 12,
            cluster_ceiling: 75,
            max_block: Duration::from_secs(10),
            topics_per_client: 500,
            connections: None,
            idle_timeout: Duration::from_secs(60),
            switch_stall: Duration::from_secs(1),
            switch_limit: Duration::from_secs(5),
            metadata_timeout: Duration::from_secs(1),
            partitioners: BTreeMap::new(),
            error: None,
        }
    }
}

impl ProducerOptions {
    /// Returns the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the options for statistics reports. A lost report is only a gap in a chart, so the leader's acknowledgement
    /// and short timeouts suffice.
    pub(crate) fn for_statistics(client_id: &str) -> Self {
        Self::new()
            .client_id(client_id)
            .profile(Profile::Custom)
            .property("acks", "1")
            .property("linger.ms", "100")
            .property("request.timeout.ms", "4000")
            .property("message.timeout.ms", "5000")
            .property("message.max.bytes", "100000")
            .property("batch.size", "100000")
            .buffer(1 << 20)
    }

    /// Sets the tuning profile. Default: [`Profile::Durable`]. A topic may override it in the registry, which
    /// never weakens the guarantees.
    #[must_use]
    pub fn profile(mut self, profile: Profile) -> Self {
        self.requested.profile = profile;
        self
    }

    /// Sets a librdkafka property, which takes precedence over the profile.
    ///
    /// [`build`](Self::build) rejects `transactional.id` and the properties that the SDK sets itself, such as
    /// `queue.buffering.max.kbytes`. An unknown property or an invalid value is rejected when the handle connects
    /// ([`ConnectError::Producer`](crate::ConnectError::Producer)), unless the value is a reference such as
    /// `${env:..}`.
    #[must_use]
    pub fn property(mut self, name: &str, value: &str) -> Self {
        if let Err(error) = self.requested.set(name, value) {
            self.error.get_or_insert(error);
        }
        self
    }

    /// Sets the function that chooses the partitions of `topic`. It overrides the property `partitioner`, also in the
    /// registry. [`build`](Self::build) rejects an invalid topic name.
    ///
    /// The function gets a message's key and the topic's partition count on the cluster that the message is sent to, and
    /// returns a partition below that count. If it returns anything else or panics, the send fails with
    /// [`SendError::NotSent`](crate::SendError::NotSent). It is not called for a message that has no key or names its
    /// partition.
    ///
    /// It runs on any thread while the client holds a lock, so it must neither block nor send. It is called again for a
    /// message that is resent. The topic gets a client of its own.
    ///
    /// ```
    /// // Keep the keys of a tenant, such as `7:order-42`, in one partition.
    /// let options = zms_sdk::producer::ProducerOptions::new().partitioner("orders", |key, partitions| {
    ///     let tenant = key.iter().take_while(|byte| **byte != b':');
    ///     tenant.fold(0_i32, |hash, byte| hash.wrapping_mul(31).wrapping_add(i32::from(*byte))).rem_euclid(partitions)
    /// });
    /// # let _ = options;
    /// ```
    #[must_use]
    pub fn partitioner(
        mut self,
        topic: &str,
        partitioner: impl Fn(&[u8], i32) -> i32 + Send + Sync + 'static,
    ) -> Self {
        if let Ok(topic) = TopicName::new(topic) {
            self.partitioners.insert(topic, Partitioner::new(partitioner));
        } else {
            self.error.get_or_insert(invalid("the topic of a partitioner", topic, "a topic name"));
        }
        self
    }

    /// Sets the `client.id` that brokers log. Default: the handle's [`instance`](crate::ZmsBuilder::instance).
    #[must_use]
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client_id = Some(client_id.into());
        self
    }

    /// Sets the `client.id` unless one is set already.
    pub(crate) fn or_client_id(mut self, client_id: &str) -> Self {
        self.client_id.get_or_insert_with(|| client_id.to_owned());
        self
    }

    /// Sets the size of the send buffer in bytes, like `buffer.memory` in the Java producer. Default: 32 MiB.
    ///
    /// The buffer bounds all messages that are accepted and not yet reported; librdkafka's own queues have no further
    /// limit. A message is charged its size, plus up to 704 bytes, plus up to 160 bytes for each header. The key and
    /// headers count twice because librdkafka copies them.
    ///
    /// When the buffer is full, sends wait in FIFO order for up to [`max_block`](Self::max_block).
    /// [`Zms::resize_buffer`](crate::Zms::resize_buffer) changes the size at run time.
    #[must_use]
    pub fn buffer(mut self, bytes: usize) -> Self {
        self.buffer = bytes;
        self
    }

    /// Sets the size of the blocks that the small messages of a busy topic share. Default: 16 KiB. A message larger than a
    /// third of a block is sent by itself. A block is charged until its last message is reported.
    #[must_use]
    pub fn block_size(mut self, bytes: usize) -> Self {
        self.block_size = bytes;
        self
    }

    /// Sets the percentage of the buffer that one topic may use. Default: 50, so that a topic that is held, floods
    /// the buffer, or has a partition without a leader leaves memory for the others.
    #[must_use]
    pub fn topic_cap(mut self, percent: u8) -> Self {
        self.topic_cap = percent;
        self
    }

    /// Sets the percentage of the buffer that is reserved for each cluster in use. Default: 12. All floors together
    /// take at most half of the buffer: with more clusters, each gets an equal part of that half.
    ///
    /// A message that fits in the unused part of its cluster's floor, with no earlier message of that cluster
    /// waiting, never waits for another cluster, even a dead one. The cost is that no other cluster can use that
    /// memory.
    #[must_use]
    pub fn cluster_floor(mut self, percent: u8) -> Self {
        self.cluster_floor = percent;
        self
    }

    /// Sets the percentage of the buffer that the topics of one cluster may use together. Default: 75, so that a dead
    /// cluster leaves memory for clusters that are used later. With a single cluster, 100 has no drawback.
    #[must_use]
    pub fn cluster_ceiling(mut self, percent: u8) -> Self {
        self.cluster_ceiling = percent;
        self
    }

    /// Sets how long a send waits for buffer memory before it fails, like `max.block.ms` in the Java producer.
    /// Default: 10 s.
    #[must_use]
    pub fn max_block(mut self, timeout: Duration) -> Self {
        self.max_block = bounded(timeout);
        self
    }

    /// Sets how many topics with the same cluster and settings share a client. Default: 500. Further topics get another
    /// client, and a topic that has left a client counts until that client is closed.
    ///
    /// librdkafka's CPU time per topic grows with the topics of a client. A higher limit costs CPU time, and saves a
    /// thread and a connection per broker for each client that is not needed.
    #[must_use]
    pub fn topics_per_client(mut self, topics: usize) -> Self {
        self.topics_per_client = topics;
        self
    }

    /// Fixes the number of connections to each Kafka broker, from 1 to 32. By default a producer starts with
    /// one, and uses up to eight while its requests queue and more connections shorten that wait.
    ///
    /// Each connection belongs to a librdkafka client with its own threads. A partition uses one at a time.
    #[must_use]
    pub fn connections(mut self, connections: usize) -> Self {
        self.connections = Some(connections);
        self
    }

    /// Sets how long a client that no topic uses stays open, in case a topic returns to it. Default: 60 s. An open
    /// client keeps its connections and threads.
    #[must_use]
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.idle_timeout = bounded(timeout);
        self
    }

    /// Sets how long a manual switch waits without any delivery report from the old cluster before it goes ahead. The
    /// linger time is added to this. Default: 1 s. A longer timeout keeps order through longer stalls, and a shorter
    /// one leaves a dead cluster sooner.
    #[must_use]
    pub fn switch_stall(mut self, timeout: Duration) -> Self {
        self.switch_stall = bounded(timeout);
        self
    }

    /// Sets how long a manual switch waits for the old cluster in total, while reports keep arriving. Default: 5 s.
    #[must_use]
    pub fn switch_limit(mut self, timeout: Duration) -> Self {
        self.switch_limit = bounded(timeout);
        self
    }

    /// Validates the options.
    ///
    /// # Errors
    /// [`ProducerConfigError`] names the invalid or conflicting settings and their values.
    pub fn build(mut self) -> Result<ProducerConfig, ProducerConfigError> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        if self.topics_per_client == 0 {
            return Err(invalid("topics_per_client", "0", "at least 1"));
        }
        if let Some(connections) = self.connections.filter(|it| !(1..=32).contains(it)) {
            return Err(invalid("connections", &connections.to_string(), "1 to 32"));
        }
        if let Some(id) = self.client_id.as_ref().filter(|id| ClientId::new(id).is_err()) {
            return Err(invalid("client_id", &excerpt(id), "1 to 1024 bytes without control characters"));
        }
        let shares = self.shares()?;
        let effective = self.check_buffer(self.buffer)?;
        Ok(ProducerConfig { options: self, effective, shares })
    }

    /// Checks that the options work with a buffer of `bytes`.
    pub(crate) fn check_buffer(&self, bytes: usize) -> Result<EffectiveConfig, ProducerConfigError> {
        let share = self.topic_share(bytes)?;
        if self.block_size < MIN_BLOCK_SIZE {
            return Err(invalid("block_size", &self.block_size.to_string(), "at least 1024 bytes"));
        }
        if self.block_size > share {
            return Err(conflict(
                "a block must fit in one topic's share of the buffer; raise the buffer",
                ("block_size", format!("{} bytes", self.block_size)),
                ("a topic's share of the send buffer", format!("{share} bytes")),
            ));
        }
        self.requested.resolve(&BTreeMap::new(), share)
    }

    /// Returns how much of a buffer of `bytes` one topic may use, ignoring the floors of other clusters.
    pub(crate) fn topic_share(&self, bytes: usize) -> Result<usize, ProducerConfigError> {
        let Shares { topic_cap, cluster_ceiling, .. } = self.shares()?;
        Ok(topic_cap.min(cluster_ceiling).of(bytes))
    }

    fn shares(&self) -> Result<Shares, ProducerConfigError> {
        let percent = |name, value: u8| {
            let in_range = Percent::new(value).filter(|_| value > 0 || name == "cluster_floor");
            in_range.ok_or_else(|| {
                invalid(name, &value.to_string(), "a percentage from 1 to 100, or 0 for the floor")
            })
        };
        let shares = Shares {
            topic_cap: percent("topic_cap", self.topic_cap)?,
            cluster_floor: percent("cluster_floor", self.cluster_floor)?,
            cluster_ceiling: percent("cluster_ceiling", self.cluster_ceiling)?,
        };
        if shares.cluster_floor > shares.cluster_ceiling {
            return Err(conflict(
                "the cluster floor must not exceed the cluster ceiling",
                ("cluster_floor", format!("{} %", self.cluster_floor)),
                ("cluster_ceiling", format!("{} %", self.cluster_ceiling)),
            ));
        }
        Ok(shares)
    }
}

impl ProducerConfig {
    /// Returns the delivery timeout of a topic that does not override it.
    pub(crate) fn delivery_timeout(&self) -> Duration {
        self.effective.limits.delivery_timeout
    }

    /// Checks that `engine` accepts the properties.
    ///
    /// # Errors
    /// [`ProducerConfigError::Unknown`] carries the engine's error message.
    pub(crate) fn check_with(&self, engine: &dyn Engine) -> Result<(), ProducerConfigError> {
        let checked = engine.check_producer_properties(&self.effective.properties);
        checked.map_err(|reason| ProducerConfigError::Unknown { reason })
    }
}
