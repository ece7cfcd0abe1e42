//! The broker operations that a migration needs. The Kafka implementation is in [`crate::kafka`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::{
        ClusterSpec,
        name::{GroupName, TopicName},
    },
    migration::{
        BrokerAction, BrokerQuery, BrokerResponse, FenceQuery, FenceSupport, WriteFence, WriteState,
    },
};

use super::{
    admin::{ClusterAdmin, NewTopic},
    consumer::CommittedOffset,
    failure::EngineError,
    open::OpenError,
    survey::{Survey, WatchedTopics},
};
use crate::registry::port::SharedRegistry;

pub use super::copy::{CopyError, CopyOffsets, HistoryCopier};

/// The configuration of a topic on one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TopicConfig {
    /// The smallest number of replicas of any partition. A reassignment temporarily adds replicas to some.
    pub replication: i32,
    /// The effective settings, by Kafka's names.
    pub settings: BTreeMap<String, String>,
    /// The names of those that are set on the topic rather than inherited from the brokers.
    pub overrides: BTreeSet<String>,
}

/// The ranges of Kafka versions that differ in how a topic can be fenced. The minimum describes a cluster of mixed brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum BrokerVersion {
    /// Has no `IncrementalAlterConfigs`.
    Before2_3,
    /// Followers apply `max.message.bytes`, so a low limit stops replication.
    Before2_6,
    /// Could not be determined.
    Unknown,
    /// Supports the config fence.
    From2_6,
}

impl fmt::Display for BrokerVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Before2_3 => "Kafka 2.2 or older",
            Self::Before2_6 => "Kafka 2.3 to 2.5",
            Self::Unknown => "an unknown version",
            Self::From2_6 => "Kafka 2.6 or later",
        })
    }
}

/// Opens the clients that a migration uses on one kind of broker.
pub trait MigrationEngine: Send + Sync + fmt::Debug + 'static {
    /// Opens a client without waiting for the cluster.
    ///
    /// # Errors
    /// [`OpenError`] if the configuration is invalid.
    fn open_for_moves(&self, cluster: &ClusterSpec) -> Result<Arc<dyn MigrationClient>, OpenError>;

    /// Creates a copier for a topic, without waiting for the clusters; `None` if the engine does not offer this.
    ///
    /// # Errors
    /// [`OpenError`] when the configuration is refused.
    fn history_copier(
        &self,
        topic: &TopicName,
        source: &ClusterSpec,
        target: &ClusterSpec,
    ) -> Result<Option<Box<dyn HistoryCopier>>, OpenError>;

    /// Returns an engine whose clients keep their state in `registry`, or `None` if they have none. An engine
    /// that wraps another must forward this call.
    fn with_registry(&self, registry: &SharedRegistry) -> Option<Arc<dyn MigrationEngine>>;
}

/// The migration coordinator's client for one cluster. Every call blocks for up to about its timeout.
pub trait MigrationClient: Send + Sync + fmt::Debug {
    /// Returns the queries of the preflight checks. Without them, those checks report that their facts are unknown.
    fn inspector(&self) -> Option<&dyn super::inspect::Inspector>;

    /// Returns the requests that pools and the commands that alter or delete a topic need.
    fn topic_admin(&self) -> Option<&dyn super::topic_admin::TopicAdmin>;

    /// Tells the client that it serves a single dry run, so that it may read each topic's metadata only once.
    fn serve_dry_run(&self);

    /// Joins an empty group and stays until another member joins; `None` if the engine does not offer this.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn join_standby(
        &self,
        topic: &TopicName,
        group: &GroupName,
        timeout: Duration,
    ) -> Result<Option<Box<dyn super::placeholder_member::StandbyMember>>, EngineError>;

    /// Runs a query about a topic.
    ///
    /// # Errors
    /// [`EngineError`] unless every broker that the query needs responds.
    fn answer(
        &self,
        topic: &TopicName,
        query: &BrokerQuery,
        timeout: Duration,
    ) -> Result<BrokerResponse, EngineError>;

    /// Returns the cluster's admin client, if the engine has one that reports group members. Without it, the consumers
    /// of a migrated topic are not verified.
    fn admin(&self) -> Option<&dyn ClusterAdmin>;

    /// Reads a topic's replication factor and settings; `None` if the engine does not offer this.
    ///
    /// # Errors
    /// [`EngineError`] when the topic does not exist or cannot be described.
    fn topic_config(&self, topic: &TopicName, timeout: Duration) -> Result<Option<TopicConfig>, EngineError>;

    /// Finds out which brokers respond, and whether they accept the writes of `topics`. `timeout` limits the
    /// wait for the first response. `None` if the engine does not offer this.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn survey(&self, topics: &WatchedTopics, timeout: Duration) -> Result<Option<Survey>, EngineError>;

    /// Sends a cheap request to any broker; `None` if the engine does not offer this. A failover controller
    /// calls it twice a second.
    ///
    /// # Errors
    /// [`EngineError`] when no broker responds.
    fn ping(&self, timeout: Duration) -> Result<Option<()>, EngineError>;

    /// Counts the live brokers; `None` if the engine does not offer this.
    ///
    /// # Errors
    /// [`EngineError`] when no broker responds.
    fn broker_count(&self, timeout: Duration) -> Result<Option<usize>, EngineError>;

    /// Creates a topic unless it exists, or only validates the request; `None` if the engine does not offer this.
    ///
    /// # Errors
    /// [`EngineError`], of kind `Rejected` when the cluster does not accept the topic's settings.
    fn create_topic(
        &self,
        topic: &NewTopic,
        validate_only: bool,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError>;

    /// Raises a topic's partition count to `total` unless it has that many, or only validates the request; `None` if the
    /// engine does not offer this.
    ///
    /// # Errors
    /// [`EngineError`], of kind `Denied` or `Rejected` when the request has had no effect.
    fn add_partitions(
        &self,
        topic: &TopicName,
        total: usize,
        validate_only: bool,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError>;

    /// Returns the version of the oldest live broker, or `None` if the engine has no such versions.
    ///
    /// # Errors
    /// [`EngineError`] when the brokers do not respond.
    fn broker_version(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Option<BrokerVersion>, EngineError>;

    /// Returns the write fences that the cluster permits, without changing anything.
    ///
    /// With `None`, topics are closed by [`BrokerAction::Close`], and only `max.message.bytes` is saved. An engine that
    /// returns `Some` must offer the methods that read, set and remove a fence too.
    ///
    /// # Errors
    /// [`EngineError`] when the brokers do not respond.
    fn fence_support(
        &self,
        topic: &TopicName,
        query: &FenceQuery,
        timeout: Duration,
    ) -> Result<Option<FenceSupport>, EngineError>;

    /// Returns whether the leaders enforce `fence`.
    ///
    /// # Errors
    /// [`EngineError`] when a leader does not respond.
    fn fence_state(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<WriteState>, EngineError>;

    /// Sets `fence`, and waits until every leader enforces it. Idempotent.
    ///
    /// # Errors
    /// [`EngineError`] when that fails, which may leave part of the fence in place.
    fn set_fence(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError>;

    /// Removes `fence`, and waits until no leader enforces it. Idempotent.
    ///
    /// # Errors
    /// [`EngineError`] when that fails, which may leave part of the fence in place.
    fn remove_fence(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError>;

    /// Checks that the brokers would permit the removal of `fence`.
    ///
    /// # Errors
    /// [`EngineError`] when they would not.
    fn validate_fence_removal(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError>;

    /// Applies an action to a topic.
    ///
    /// # Errors
    /// [`EngineError`] if the action failed or its outcome is unknown.
    fn carry_out(
        &self,
        topic: &TopicName,
        action: &BrokerAction,
        timeout: Duration,
    ) -> Result<(), EngineError>;
}

/// Returns the commits with which a [`BrokerAction::CommitAsMember`] starts a group. A partition with a
/// negative offset gets none.
pub fn start_commits(offsets: &[i64], tag: Option<&StartTag>) -> Vec<CommittedOffset> {
    let metadata = tag.map_or_default(StartTag::to_metadata);
    let commit =
        |(partition, &offset): (i32, &i64)| CommittedOffset { partition, offset, metadata: metadata.clone() };
    (0..).zip(offsets).map(commit).filter(|commit| commit.offset >= 0).collect()
}
