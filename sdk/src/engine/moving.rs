//! What moving a topic asks of a cluster, beside what services ask. A port; the Kafka adapter is in [`crate::kafka`].

use std::{fmt, sync::Arc, time::Duration};

use zms_core::{
    migration::{Answer, BrokerAction, Fact},
    name::TopicName,
    route::ClusterSpec,
};

use super::port::{ClusterAdmin, EngineError, OpenError};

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

    /// Has the brokers do something with a topic.
    ///
    /// # Errors
    /// [`EngineError`] when it was not done, or nobody knows whether it was.
    fn carry_out(&self, topic: &TopicName, action: &BrokerAction, limit: Duration)
    -> Result<(), EngineError>;
}
