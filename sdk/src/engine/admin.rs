//! Questions to clusters, and administration.

use std::{fmt, ops::Range, time::Duration};

use zms_core::{
    metadata::name::{GroupName, TopicName},
    migration::TopicAccess,
};

use super::{CommittedOffset, EngineError, GroupDescription, LogRange};

/// A topic as its cluster knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// Number of partitions.
    pub partitions: i32,
    /// Partitions without a leader now.
    pub leaderless: Vec<i32>,
    /// Smallest number of replicas of any partition.
    pub replication: i32,
}

/// Questions to a cluster, and administration of its topics. All calls block up to their limit.
pub trait ClusterAdmin: Send + Sync + fmt::Debug {
    /// Kafka's own cluster id, as the brokers said it last. To learn who answers at the addresses now, open a new
    /// handle.
    ///
    /// # Errors
    /// [`EngineError`] when no broker has answered yet and none does in time.
    fn cluster_id(&self, limit: Duration) -> Result<String, EngineError>;

    /// What the cluster knows of a topic; `None` when it does not exist.
    ///
    /// # Errors
    /// [`EngineError`] when no broker answers.
    fn topic(&self, topic: &TopicName, limit: Duration) -> Result<Option<TopicInfo>, EngineError>;

    /// Creates a topic.
    ///
    /// # Errors
    /// [`EngineError`] when it exists, the settings are refused, or no broker answers.
    fn create_topic(&self, topic: &NewTopic, limit: Duration) -> Result<(), EngineError>;

    /// Settings of a topic as they are in force.
    ///
    /// # Errors
    /// [`EngineError`] when it does not exist or no broker answers.
    fn topic_settings(
        &self,
        topic: &TopicName,
        limit: Duration,
    ) -> Result<std::collections::BTreeMap<String, String>, EngineError>;

    /// Settings of each broker as they are in force; those that do not answer are left out, and all of a
    /// kind of cluster that does not tell.
    ///
    /// # Errors
    /// [`EngineError`] when none answers, or none may be asked.
    fn broker_settings(&self, _limit: Duration) -> Result<Vec<BrokerSettings>, EngineError> {
        Ok(Vec::new())
    }

    /// Who may read and write a topic, which need not exist; [`TopicAccess::Untold`] where the engine cannot tell.
    ///
    /// # Errors
    /// [`EngineError`] when no broker answers, with [`FailureKind::Denied`](super::FailureKind::Denied) when they do not tell this client.
    fn access(&self, _topic: &TopicName, _limit: Duration) -> Result<TopicAccess, EngineError> {
        Ok(TopicAccess::Untold)
    }

    /// The log of each partition, up to the high watermark.
    ///
    /// # Errors
    /// [`EngineError`] when a partition has no leader or no broker answers.
    fn log_ranges(&self, topic: &TopicName, limit: Duration) -> Result<Vec<LogRange>, EngineError>;

    /// Returns the high watermarks of each topic's partitions, in the order of `topics`.
    ///
    /// An engine may batch the topics. `timeout` applies to each request.
    fn end_offsets(&self, topics: &[TopicName], timeout: Duration) -> Vec<Result<Vec<i64>, EngineError>> {
        let ends = |topic| Ok(self.log_ranges(topic, timeout)?.iter().map(|log| log.high).collect());
        topics.iter().map(ends).collect()
    }

    /// Committed positions of a group on a topic, without joining it.
    ///
    /// # Errors
    /// [`EngineError`] when no broker answers.
    fn committed(
        &self,
        group: &GroupName,
        topic: &TopicName,
        limit: Duration,
    ) -> Result<Vec<CommittedOffset>, EngineError>;

    /// The first offset of each partition whose message is not older than a time, in milliseconds since the Unix epoch;
    /// `None` behind the last message.
    ///
    /// # Errors
    /// [`EngineError`] when the topic does not exist or no broker answers.
    fn offsets_for_times(
        &self,
        topic: &TopicName,
        timestamp_ms: i64,
        limit: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError>;

    /// Commits positions for a group that has no members.
    ///
    /// # Errors
    /// [`EngineError`], with [`FailureKind::Superseded`](super::FailureKind::Superseded) when the group has members.
    fn set_positions(
        &self,
        group: &GroupName,
        topic: &TopicName,
        positions: &[CommittedOffset],
        limit: Duration,
    ) -> Result<(), EngineError>;

    /// Whether a stretch of a partition's log holds any message that consumers get: offsets alone do not tell, for
    /// compaction and transactions leave gaps. `true` where the engine cannot tell.
    ///
    /// # Errors
    /// [`EngineError`] when no broker answers.
    fn has_messages(
        &self,
        _topic: &TopicName,
        (_partition, _stretch): (i32, Range<i64>),
        _limit: Duration,
    ) -> Result<bool, EngineError> {
        Ok(true)
    }

    /// The assignor and the members of a group; `None` if the engine does not support this.
    ///
    /// # Errors
    /// [`EngineError`] if the coordinator denies the request or does not respond in time.
    fn describe_group(
        &self,
        _group: &GroupName,
        _timeout: Duration,
    ) -> Result<Option<GroupDescription>, EngineError> {
        Ok(None)
    }

    /// The members of a group, with what they have of a topic; empty where the engine cannot tell.
    ///
    /// # Errors
    /// [`EngineError`] when no broker answers.
    fn members(
        &self,
        _group: &GroupName,
        _topic: &TopicName,
        _limit: Duration,
    ) -> Result<Vec<GroupMember>, EngineError> {
        Ok(Vec::new())
    }
}

/// A member of a consumer group, as the brokers know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    /// The id that the group has given it.
    pub id: String,
    /// Its `client.id`.
    pub client_id: String,
    /// The address that it comes from.
    pub host: String,
    /// What it has of the topic.
    pub partitions: Vec<i32>,
}

/// What one broker is set to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerSettings {
    /// Its id.
    pub broker: i32,
    /// The settings in force, by Kafka's names; secrets are left out.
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
