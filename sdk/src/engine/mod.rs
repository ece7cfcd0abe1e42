//! The port: what the SDK needs of a broker's clients.
//!
//! Adapters translate and decide nothing. Calls marked *blocking* may wait up to their limit and belong on threads of
//! their own, never on an async worker.

mod admin;
mod compat;
mod consumer;
pub(crate) mod controlled;
mod copy;
mod engines;
mod failure;

pub(crate) mod inspect;
pub(crate) mod migration;
mod producer;
mod records;
pub(crate) mod standby;

use std::{fmt, sync::Arc, time::Duration};

use zms_core::metadata::{
    ClusterSpec,
    name::{GroupName, TopicName},
};

pub use zms_core::consumer::{assignor::GroupDescription, commit_metadata::TopicId};

#[doc(hidden)]
pub use self::compat::{moving, port};
#[cfg(all(test, feature = "testing"))]
pub(crate) use self::records::OwnRecord;
pub use self::records::{Record, Records, RecordsBuilder};
pub use self::{
    admin::{BrokerSettings, ClusterAdmin, GroupMember, NewTopic, TopicInfo},
    consumer::{
        AssignmentListener, CommittedOffset, ConsumerClient, ConsumerControl, LogRange, Start, TopicMetadata,
    },
    engines::Engines,
    failure::{EngineError, FailureKind},
    producer::{Batch, COPIED, Completion, DeferredWork, Outcome, ProducerClient, Refused, Ticket},
};

/// Opens clients of one kind of broker. Blocking calls.
pub trait Engine: Send + Sync + fmt::Debug + 'static {
    /// Opens a producer. Does not wait for the cluster to be reachable, but for a short time when its identity is stated.
    ///
    /// # Errors
    /// [`OpenError`] when the configuration is refused, or the cluster is not the one stated.
    fn open_producer(&self, spec: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError>;

    /// Opens a consumer of `spec.topic`, a member of `spec.group` or not, as `spec.membership` says. Waits as
    /// [`open_producer`](Self::open_producer).
    ///
    /// # Errors
    /// [`OpenError`] when the configuration is refused, or the cluster is not the one stated.
    fn open_consumer(
        &self,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
    ) -> Result<Box<dyn ConsumerClient>, OpenError>;

    /// Checks properties of producers as far as can be told without opening a client. Does not block.
    ///
    /// # Errors
    /// In words, the first property that no producer can be opened with, whatever the cluster's properties are.
    fn check_producer_properties(&self, _properties: &[(String, String)]) -> Result<(), String> {
        Ok(())
    }

    /// Checks properties of consumers as far as can be told without opening a client. Does not block.
    ///
    /// # Errors
    /// In words, the first property that no consumer can be opened with, whatever the cluster's properties are.
    fn check_consumer_properties(&self, _properties: &[(String, String)]) -> Result<(), String> {
        Ok(())
    }

    /// The cargo feature that this build needs to accept a property and lacks. Does not block.
    fn missing_feature(&self, _property: &str, _value: &str) -> Option<&'static str> {
        None
    }

    /// Blocking: checks, without joining the group, that a consumer can be created, connects and finds its topic. A
    /// subscription calls this before it gives up a working client.
    ///
    /// # Errors
    /// [`EngineError`] with the reason why such a consumer would not work now.
    fn probe_consumer(&self, _spec: &ConsumerSpec, _timeout: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    /// Blocking: describes a consumer's group without joining it, so that the consumer can choose its assignor. Returns
    /// `None` if the engine does not support this.
    ///
    /// # Errors
    /// [`EngineError`] if the coordinator denies the request or does not respond in time.
    fn describe_group(
        &self,
        _spec: &ConsumerSpec,
        _timeout: Duration,
    ) -> Result<Option<GroupDescription>, EngineError> {
        Ok(None)
    }

    /// Opens a handle for questions and administration.
    ///
    /// # Errors
    /// [`OpenError`] when the configuration is refused.
    fn open_admin(&self, cluster: &ClusterSpec) -> Result<Arc<dyn ClusterAdmin>, OpenError>;
}

/// What a producer is opened with.
#[derive(Clone)]
pub struct ProducerSpec {
    /// The cluster.
    pub cluster: Arc<ClusterSpec>,
    /// `client.id`.
    pub client_id: String,
    /// librdkafka properties of the profile; they win over the cluster's.
    pub properties: Vec<(String, String)>,
}

/// What a consumer is opened with.
#[derive(Clone)]
pub struct ConsumerSpec {
    /// The cluster.
    pub cluster: Arc<ClusterSpec>,
    /// `client.id`.
    pub client_id: String,
    /// `group.id`: whose member it is, and under which name positions are committed and asked for.
    pub group: GroupName,
    /// The one topic that it reads.
    pub topic: TopicName,
    /// How it comes by its partitions.
    pub membership: Membership,
    /// librdkafka properties of the subscription; they win over the cluster's.
    pub properties: Vec<(String, String)>,
}

/// How a consumer comes by its partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Membership {
    /// The group gives and takes them.
    #[default]
    Group,
    /// It is no member of a group, and has those that [`ConsumerClient::assign`] says.
    Alone,
}

impl fmt::Debug for ProducerSpec {
    /// Property values are left out: a caller may have put a secret there.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProducerSpec")
            .field("cluster", &self.cluster)
            .field("client_id", &self.client_id)
            .field("properties", &names(&self.properties))
            .finish()
    }
}

impl fmt::Debug for ConsumerSpec {
    /// Property values are left out: a caller may have put a secret there.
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

/// Why a client could not be opened.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// A property is unknown, out of range, or not available in this build.
    #[error("cluster {cluster}: client configuration refused: {reason}")]
    Config {
        /// The cluster.
        cluster: String,
        /// The client library's words.
        reason: String,
    },
    /// The cluster says that it is another one than the registry states: an address was reused, or mistyped.
    #[error(
        "cluster {cluster}: the registry states Kafka cluster id {stated}, the brokers at its address say {found}; correct `bootstrap`, or the id with `zmsctl cluster set {cluster} --kafka-id {found}`"
    )]
    OtherCluster {
        /// The cluster.
        cluster: String,
        /// The id that the registry states.
        stated: String,
        /// The id found.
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
