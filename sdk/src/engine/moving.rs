//! What moving a topic asks of a cluster, beside what services ask. A port; the Kafka adapter is in [`crate::kafka`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use zms_core::{
    migration::{Answer, BrokerAction, Fact},
    name::TopicName,
    route::ClusterSpec,
};

use super::port::{ClusterAdmin, EngineError, NewTopic, OpenError};

/// The configuration of a topic on one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct TopicConfig {
    /// The smallest number of replicas of any partition. A reassignment temporarily adds replicas to some.
    pub replication: i32,
    /// The effective settings, by Kafka's names.
    pub settings: BTreeMap<String, String>,
    /// The names of those that are set on the topic rather than inherited from the brokers.
    pub overrides: BTreeSet<String>,
}

/// Opens clusters for those who move topics.
pub trait MoveEngine: Send + Sync + fmt::Debug + 'static {
    /// Opens a cluster. Does not wait for it to be reachable.
    ///
    /// # Errors
    /// [`OpenError`] when the configuration is refused.
    fn open_for_moves(&self, cluster: &ClusterSpec) -> Result<Arc<dyn MoveClient>, OpenError>;
}

/// A cluster as whoever moves a topic sees it. All calls block, up to about their limit.
pub trait MoveClient: Send + Sync + fmt::Debug {
    /// Asks the brokers about a topic.
    ///
    /// # Errors
    /// [`EngineError`] when not everybody who has to answer does.
    fn answer(&self, topic: &TopicName, fact: &Fact, limit: Duration) -> Result<Answer, EngineError>;

    /// Returns the cluster's admin client, if the engine has one that reports group members. Without it, the consumers
    /// of a migrated topic are not verified.
    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        None
    }

    /// Reads a topic's replication factor and settings; `None` if the engine does not offer this.
    ///
    /// # Errors
    /// [`EngineError`] when the topic does not exist or cannot be described.
    fn topic_config(
        &self,
        _topic: &TopicName,
        _timeout: Duration,
    ) -> Result<Option<TopicConfig>, EngineError> {
        Ok(None)
    }

    /// Counts the live brokers; `None` if the engine does not offer this.
    ///
    /// # Errors
    /// [`EngineError`] when no broker responds.
    fn broker_count(&self, _timeout: Duration) -> Result<Option<usize>, EngineError> {
        Ok(None)
    }

    /// Creates a topic unless it exists, or only validates the request; `None` if the engine does not offer this.
    ///
    /// # Errors
    /// [`EngineError`], of kind `Rejected` when the cluster does not accept the topic's settings.
    fn create_topic(
        &self,
        _topic: &NewTopic,
        _validate_only: bool,
        _timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        Ok(None)
    }

    /// Has the brokers do something with a topic.
    ///
    /// # Errors
    /// [`EngineError`] when it was not done, or nobody knows whether it was.
    fn carry_out(&self, topic: &TopicName, action: &BrokerAction, limit: Duration)
    -> Result<(), EngineError>;
}
