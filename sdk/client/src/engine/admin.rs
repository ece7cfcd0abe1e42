//! The admin client of an engine.

use std::{fmt, ops::Range, time::Duration};

use zms_core::{
    consumer::assignor::GroupDescription,
    metadata::name::{GroupName, TopicName},
    migration::TopicAccess,
};

use super::{
    capabilities::Capabilities,
    consumer::{CommittedOffset, LogRange},
    failure::EngineError,
};

/// The partitions and replicas of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// Number of partitions.
    pub partitions: i32,
    /// The partitions that have no leader.
    pub leaderless: Vec<i32>,
    /// Smallest number of replicas of any partition.
    pub replication: i32,
}

/// An admin client for one cluster. Every call blocks for up to its timeout.
pub trait ClusterAdmin: Send + Sync + fmt::Debug {
    /// Returns the features of the brokers. Does not block.
    fn capabilities(&self) -> Capabilities;

    /// Returns the cluster id that the brokers last reported. Open a new client to learn which cluster is at the address
    /// now.
    ///
    /// # Errors
    /// [`EngineError`] if no broker has responded yet and none does in time.
    fn cluster_id(&self, timeout: Duration) -> Result<String, EngineError>;

    /// Describes a topic, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// [`EngineError`] if no broker responds.
    fn topic(&self, topic: &TopicName, timeout: Duration) -> Result<Option<TopicInfo>, EngineError>;

    /// Creates a topic.
    ///
    /// # Errors
    /// [`EngineError`] if it exists, the brokers reject its configuration, or no broker responds.
    fn create_topic(&self, topic: &NewTopic, timeout: Duration) -> Result<(), EngineError>;

    /// Returns the effective configuration of a topic.
    ///
    /// # Errors
    /// [`EngineError`] if the topic does not exist or no broker responds.
    fn topic_settings(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<std::collections::BTreeMap<String, String>, EngineError>;

    /// Returns the effective configuration of each broker that responds. Empty if the engine does not support this.
    ///
    /// # Errors
    /// [`EngineError`] if every broker denies the request or fails to respond.
    fn broker_settings(&self, timeout: Duration) -> Result<Vec<BrokerSettings>, EngineError>;

    /// Returns the Read and Write ACLs of a topic, which need not exist, or [`TopicAccess::Untold`] if the engine does not
    /// support this.
    ///
    /// # Errors
    /// [`EngineError`] if no broker responds, or with [`FailureKind::Denied`](super::FailureKind::Denied) if this client
    /// may not list ACLs.
    fn access(&self, topic: &TopicName, timeout: Duration) -> Result<TopicAccess, EngineError>;

    /// Returns the log start offset and high watermark of each partition.
    ///
    /// # Errors
    /// [`EngineError`] if a partition has no leader or no broker responds.
    fn log_ranges(&self, topic: &TopicName, timeout: Duration) -> Result<Vec<LogRange>, EngineError>;

    /// Returns the high watermarks of each topic's partitions, in the order of `topics`.
    ///
    /// An engine may batch the topics. `timeout` applies to each request.
    fn end_offsets(&self, topics: &[TopicName], timeout: Duration) -> Vec<Result<Vec<i64>, EngineError>>;

    /// Returns a group's committed offsets on a topic, without joining the group.
    ///
    /// # Errors
    /// [`EngineError`] if no broker responds.
    fn committed(
        &self,
        group: &GroupName,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Vec<CommittedOffset>, EngineError>;

    /// Returns each partition's first offset at or after a time in Unix milliseconds, or `None` if it has no such record.
    ///
    /// # Errors
    /// [`EngineError`] if the topic does not exist or no broker responds.
    fn offsets_for_times(
        &self,
        topic: &TopicName,
        timestamp_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError>;

    /// Commits offsets for an empty group.
    ///
    /// # Errors
    /// [`EngineError`], with [`FailureKind::Superseded`](super::FailureKind::Superseded) if the group has members.
    fn set_positions(
        &self,
        group: &GroupName,
        topic: &TopicName,
        offsets: &[CommittedOffset],
        timeout: Duration,
    ) -> Result<(), EngineError>;

    /// Returns whether an offset range of a partition holds a record that consumers would receive. Compaction and
    /// transactions leave offsets without one. Returns `true` if the engine does not support this.
    ///
    /// # Errors
    /// [`EngineError`] if no broker responds.
    fn has_messages(
        &self,
        topic: &TopicName,
        range: (i32, Range<i64>),
        timeout: Duration,
    ) -> Result<bool, EngineError>;

    /// The assignor and the members of a group; `None` if the engine does not support this.
    ///
    /// # Errors
    /// [`EngineError`] if the coordinator denies the request or does not respond in time.
    fn describe_group(
        &self,
        group: &GroupName,
        timeout: Duration,
    ) -> Result<Option<GroupDescription>, EngineError>;

    /// Returns the members of a group with their partitions of `topic`. Empty if the engine does not support this.
    ///
    /// A subscription to several topics has one member for each. The Kafka engine returns only the one for `topic`.
    ///
    /// # Errors
    /// [`EngineError`] if no broker responds.
    fn members(
        &self,
        group: &GroupName,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Vec<GroupMember>, EngineError>;

    /// Creates a group on the brokers that lack it, if the engine's groups must exist before their members.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn create_group(
        &self,
        group: &GroupName,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<(), EngineError>;

    /// Returns the brokers that lack a group and would not create it on demand.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn brokers_without_group(&self, group: &GroupName, timeout: Duration)
    -> Result<Vec<String>, EngineError>;

    /// Sends the requests for log ranges, committed offsets and members without a topic, if they can fail for
    /// other causes than the description of a topic or a group.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn try_offset_reads(&self, timeout: Duration) -> Result<(), EngineError>;

    /// Sends the requests for the delayed messages that a migration from this cluster would wait for.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn try_delivery_reads(&self, timeout: Duration) -> Result<(), EngineError>;

    /// Removes the partitions of a broker that is gone for good, and returns the topics that had some.
    /// Returns `None` if the brokers keep track of partitions themselves.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn forget_broker(&self, broker: &str, timeout: Duration) -> Result<Option<Vec<String>>, EngineError>;
}

/// A member of a consumer group, as the coordinator reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    /// The member id.
    pub id: String,
    /// The member's `client.id`.
    pub client_id: String,
    /// The member's address.
    pub host: String,
    /// The member's assigned partitions of the topic.
    pub partitions: Vec<i32>,
}

/// The configuration of one broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerSettings {
    /// The broker id.
    pub broker: i32,
    /// The effective settings by Kafka's names, without sensitive ones.
    pub settings: std::collections::BTreeMap<String, String>,
}

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name.
    pub topic: TopicName,
    /// Number of partitions, at least 1.
    pub partitions: i32,
    /// Replication factor; `None` is the broker's default.
    pub replication: Option<i32>,
    /// Topic settings, by Kafka's names.
    pub settings: std::collections::BTreeMap<String, String>,
}
