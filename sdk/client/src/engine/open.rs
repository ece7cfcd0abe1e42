//! The [`Engine`] trait, and the settings that it opens clients with.

use std::{fmt, sync::Arc, time::Duration};

use zms_core::{
    consumer::assignor::GroupDescription,
    metadata::{
        ClusterSpec,
        name::{GroupName, TopicName},
    },
    zmsctl,
};

use super::{
    admin::ClusterAdmin,
    consumer::{AssignmentListener, ConsumerClient},
    failure::{EngineError, FailureKind},
    partitioner::Partitioner,
    producer::ProducerClient,
};
use crate::registry::port::SharedRegistry;

/// Opens the clients for one kind of broker. [`Engines`](super::Engines) selects the engine of each cluster.
pub trait Engine: Send + Sync + fmt::Debug + 'static {
    /// Blocking: opens a producer. Does not wait for the cluster, except briefly to verify a configured cluster id.
    ///
    /// # Errors
    /// [`OpenError`] if the configuration is invalid or the cluster id does not match.
    fn open_producer(&self, spec: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError>;

    /// Blocking: like [`open_producer`](Self::open_producer), for a producer that asks `partitioner` about every record
    /// with a key and no partition. If that fails, the record fails with the same error.
    ///
    /// # Errors
    /// As for `open_producer`.
    fn open_producer_with_partitioner(
        &self,
        spec: &ProducerSpec,
        partitioner: Partitioner,
    ) -> Result<Arc<dyn ProducerClient>, OpenError>;

    /// Blocking: opens a consumer of `spec.topic`. Waits like [`open_producer`](Self::open_producer).
    ///
    /// # Errors
    /// [`OpenError`] if the configuration is invalid or the cluster id does not match.
    fn open_consumer(
        &self,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
    ) -> Result<Box<dyn ConsumerClient>, OpenError>;

    /// Validates producer properties without opening a client. Does not block.
    ///
    /// # Errors
    /// A description of the first property that is invalid on any cluster.
    fn check_producer_properties(&self, properties: &[(String, String)]) -> Result<(), String>;

    /// Validates consumer properties without opening a client. Does not block.
    ///
    /// # Errors
    /// A description of the first property that is invalid on any cluster.
    fn check_consumer_properties(&self, properties: &[(String, String)]) -> Result<(), String>;

    /// Returns the cargo feature that a property needs, if this build lacks it. Does not block.
    fn missing_feature(&self, property: &str, value: &str) -> Option<&'static str>;

    /// Blocking: checks, without joining the group, that a consumer can be created, connects and finds its topic. A
    /// subscription calls this before it gives up a working client.
    ///
    /// # Errors
    /// [`EngineError`] with the reason why such a consumer would not work now.
    fn probe_consumer(&self, spec: &ConsumerSpec, timeout: Duration) -> Result<(), EngineError>;

    /// Blocking: describes a consumer's group without joining it, so that the consumer can choose its assignor. Returns
    /// `None` if the engine does not support this.
    ///
    /// # Errors
    /// [`EngineError`] if the coordinator denies the request or does not respond in time.
    fn describe_group(
        &self,
        spec: &ConsumerSpec,
        timeout: Duration,
    ) -> Result<Option<GroupDescription>, EngineError>;

    /// Opens an admin client.
    ///
    /// # Errors
    /// [`OpenError`] if the configuration is invalid.
    fn open_admin(&self, cluster: &ClusterSpec) -> Result<Arc<dyn ClusterAdmin>, OpenError>;

    /// Returns an engine whose clients keep their state in `registry`, or `None` if they have none. An engine
    /// that wraps another must forward this call.
    fn with_registry(&self, registry: &SharedRegistry) -> Option<Arc<dyn Engine>>;
}

/// The settings of a producer client.
#[derive(Clone)]
pub struct ProducerSpec {
    /// The cluster.
    pub cluster: Arc<ClusterSpec>,
    /// `client.id`.
    pub client_id: String,
    /// Client properties by librdkafka's names. They override the cluster's.
    pub properties: Vec<(String, String)>,
}

/// The settings of a consumer client.
#[derive(Clone)]
pub struct ConsumerSpec {
    /// The cluster.
    pub cluster: Arc<ClusterSpec>,
    /// `client.id`.
    pub client_id: String,
    /// The group to join, and to commit and fetch offsets for.
    pub group: GroupName,
    /// The topic to consume.
    pub topic: TopicName,
    /// The way a consumer is assigned its partitions.
    pub membership: Membership,
    /// Client properties by librdkafka's names. They override the cluster's.
    pub properties: Vec<(String, String)>,
}

/// The way a consumer is assigned its partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Membership {
    /// The consumer joins its group, which assigns and revokes partitions.
    #[default]
    Group,
    /// The consumer joins no group, and reads the partitions passed to [`ConsumerClient::assign`].
    Alone,
}

impl fmt::Debug for ProducerSpec {
    /// Omits property values, which may be secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProducerSpec")
            .field("cluster", &self.cluster)
            .field("client_id", &self.client_id)
            .field("properties", &names(&self.properties))
            .finish()
    }
}

impl fmt::Debug for ConsumerSpec {
    /// Omits property values, which may be secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerSpec")
            .field("cluster", &self.cluster)
            .field("client_id", &self.client_id)
            .field("group", &self.group)
            .field("topic", &self.topic)
            .field("membership", &self.membership)
            .field("properties", &names(&self.properties))
            .finish()
    }
}

fn names(properties: &[(String, String)]) -> Vec<&str> {
    properties.iter().map(|(name, _)| name.as_str()).collect()
}

/// An error from opening a client.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// A property is unknown or out of range.
    #[error("cluster {cluster}: invalid client configuration: {reason}")]
    Config {
        /// The cluster.
        cluster: String,
        /// The client library's message.
        reason: String,
    },
    /// A property needs a cargo feature that this build lacks.
    #[error("cluster {cluster}: invalid client configuration: {reason}")]
    MissingFeature {
        /// The cluster.
        cluster: String,
        /// The property and the feature.
        reason: String,
    },
    /// The secret policy does not allow a property of an entry, or the destination of a secret.
    #[error("cluster {cluster}: invalid client configuration: {reason}")]
    NotAllowed {
        /// The cluster.
        cluster: String,
        /// What is not allowed, and the lists that would allow it.
        reason: String,
    },
    /// The brokers report another cluster id than the registry. The address is mistyped or has been reused.
    #[error(
        "cluster {cluster}: the registry has Kafka cluster id {stated}, but the brokers at its address \
         report {found}; correct `bootstrap`, or the id with `{}`",
        zmsctl!("cluster set {} --kafka-id {}", cluster, found)
    )]
    OtherCluster {
        /// The cluster.
        cluster: String,
        /// The id in the registry.
        stated: String,
        /// The id that the brokers report.
        found: String,
    },
    /// A `${env:…}` or `${file:…}` reference could not be resolved. The value is never shown.
    #[error("cluster {cluster}: property {property} refers to {reference}, which cannot be read")]
    Secret {
        /// The cluster.
        cluster: String,
        /// The property.
        property: String,
        /// The reference, such as `${env:KAFKA_PW}`. Any cause but an unset variable follows it in parentheses.
        reference: String,
    },
}

impl OpenError {
    pub(crate) fn into_unsuited(self) -> EngineError {
        EngineError { kind: FailureKind::Unsuited, reason: self.to_string() }
    }
}
