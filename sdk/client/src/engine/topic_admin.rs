//! The requests with which operators measure, change and delete topics.

use std::{collections::BTreeMap, time::Duration};

use zms_core::metadata::name::TopicName;

use super::failure::EngineError;

/// Every call blocks. Its timeout applies to each request.
pub trait TopicAdmin {
    /// Returns the cluster's brokers, and the size of each topic.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn footprint(&self, timeout: Duration) -> Result<Footprint, EngineError>;

    /// Returns for each topic how many offsets it has taken since each of `times_ms`, which ascend. Deleted
    /// records do not count.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn messages_since(
        &self,
        topics: &[TopicName],
        times_ms: &[i64],
        timeout: Duration,
    ) -> Result<Vec<Result<Vec<u64>, EngineError>>, EngineError>;

    /// Returns whether a broker would create a missing topic for a producer.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn creates_topics_on_demand(&self, timeout: Duration) -> Result<bool, EngineError>;

    /// Changes these settings of a topic and no others, or only validates the request. `None` restores the
    /// cluster's default.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn alter_topic(
        &self,
        topic: &TopicName,
        settings: &BTreeMap<String, Option<String>>,
        validate_only: bool,
        timeout: Duration,
    ) -> Result<(), EngineError>;

    /// Returns why deleting a topic would affect another cluster, if it would.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn shared_with(&self, topic: &TopicName, timeout: Duration) -> Result<Option<String>, EngineError>;

    /// Deletes a topic with its records and committed offsets. Brokers may still report it for a moment.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn delete_topic(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError>;
}

/// The brokers of a cluster, and the replicas that they hold.
#[derive(Debug, Clone, Default)]
pub struct Footprint {
    /// The brokers that are up, slaves included.
    pub brokers: u64,
    /// The highest replication factor that a new topic can have.
    pub max_replication: u64,
    /// The ids or names of the brokers that hold replicas and are down.
    pub brokers_down: Vec<String>,
    /// The topics that this client may describe, by name.
    pub topics: BTreeMap<String, TopicSize>,
}

/// The size of a topic in a [`Footprint`].
#[derive(Debug, Clone, Copy, Default)]
pub struct TopicSize {
    /// The number of partitions.
    pub partitions: u64,
    /// The number of replicas, over all partitions.
    pub replicas: u64,
}
