//! An in-process Kafka cluster.

use std::{fmt, time::Duration};

use rdkafka::types::RDKafkaRespErr;

use crate::kafka::ffi::{ErrorCode, MockHandle};

/// Consumer properties that make a classic-protocol group on a [`MockCluster`] form at once and rebalance within seconds.
/// The mock delays a rebalance by the session timeout less one second.
///
/// On a machine so busy that a client gets no CPU for three seconds, the member is evicted and its messages are
/// redelivered. A test that cannot tolerate this should raise `session.timeout.ms`, which costs no time while the group has
/// one member.
pub const FAST_GROUP_PROPERTIES: [(&str, &str); 6] = [
    ("session.timeout.ms", "3000"),
    ("heartbeat.interval.ms", "100"),
    ("fetch.wait.max.ms", "5"),
    ("fetch.queue.backoff.ms", "10"),
    ("reconnect.backoff.ms", "10"),
    ("reconnect.backoff.max.ms", "200"),
];

/// Like [`FAST_GROUP_PROPERTIES`], for the consumer protocol (KIP-848), in which the broker sets the timeouts.
pub const FAST_CONSUMER_PROTOCOL_PROPERTIES: [(&str, &str); 5] = [
    ("group.protocol", "consumer"),
    ("fetch.wait.max.ms", "5"),
    ("fetch.queue.backoff.ms", "10"),
    ("reconnect.backoff.ms", "10"),
    ("reconnect.backoff.max.ms", "200"),
];

/// An in-process Kafka cluster on loopback ports, backed by librdkafka's mock.
///
/// It is fast and can inject faults, but it differs from a real cluster:
///
/// - A partition keeps 5 MiB or 100,000 batches, and silently drops the oldest.
/// - It enforces no message size limit, idempotence or transactions.
/// - Clients cannot create, grow, delete or compact topics, or read their configuration.
/// - A broker that is down remains the leader of its partitions.
/// - It rejects a commit during an eager rebalance, which a real broker accepts.
/// - With `group.protocol=consumer`, it can give a partition to a new member before the owner has released
///   it, for example after a late heartbeat. A test on a busy machine may then see duplicates.
/// - The timestamp in an acknowledgement is always 1234.
/// - An offset lookup by timestamp always returns the end of the log.
/// - It has no TLS and no authentication.
///
/// Starting one takes about a millisecond and a few threads. It can be shared between threads, and stops when it is
/// dropped, before or after its clients.
///
/// ```
/// use zms_sdk::testing::MockCluster;
/// let cluster = MockCluster::start(1)?;
/// cluster.create_topic("orders", 3)?;
/// assert!(cluster.bootstrap().starts_with("127.0.0.1:"));
/// # Ok::<(), zms_sdk::testing::MockClusterError>(())
/// ```
pub struct MockCluster {
    native: MockHandle,
    bootstrap: String,
    brokers: i32,
}

/// An error from a [`MockCluster`] operation.
#[derive(Debug, Clone, thiserror::Error)]
#[error("mock cluster: cannot {action}: {reason}")]
pub struct MockClusterError {
    action: String,
    reason: String,
}

/// A request type that [`MockCluster::fail_requests`] can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Api {
    /// Writes records.
    Produce,
    /// Reads records.
    Fetch,
    /// Looks up log start and end offsets.
    ListOffsets,
    /// Lists brokers, topics and leaders.
    Metadata,
    /// Commits offsets.
    OffsetCommit,
    /// Fetches committed offsets.
    OffsetFetch,
    /// Looks up a group's coordinator.
    FindCoordinator,
    /// Joins a group in the classic protocol.
    JoinGroup,
    /// Fetches the assignment in the classic protocol.
    SyncGroup,
    /// Keeps a member alive in the classic protocol.
    Heartbeat,
    /// Leaves a group in the classic protocol.
    LeaveGroup,
    /// Keeps a member alive and fetches its assignment in the consumer protocol.
    ConsumerGroupHeartbeat,
    /// Allocates the id of an idempotent producer.
    InitProducerId,
}

impl Api {
    pub(crate) fn key(self) -> i16 {
        match self {
            Self::Produce => 0,
            Self::Fetch => 1,
            Self::ListOffsets => 2,
            Self::Metadata => 3,
            Self::OffsetCommit => 8,
            Self::OffsetFetch => 9,
            Self::FindCoordinator => 10,
            Self::JoinGroup => 11,
            Self::Heartbeat => 12,
            Self::LeaveGroup => 13,
            Self::SyncGroup => 14,
            Self::InitProducerId => 22,
            Self::ConsumerGroupHeartbeat => 68,
        }
    }
}

/// An error that a mock broker can respond with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum BrokerError {
    /// The topic or partition does not exist.
    UnknownTopicOrPartition,
    /// Another broker leads the partition.
    NotLeader,
    /// The request timed out on the broker.
    RequestTimedOut,
    /// The message is larger than the topic's limit.
    MessageTooLarge,
    /// Too few replicas are in sync; nothing was written.
    NotEnoughReplicas,
    /// Too few replicas are in sync, but the leader has appended the record.
    NotEnoughReplicasAfterAppend,
    /// The broker's disk is full or has failed.
    StorageFailure,
    /// The record violates a broker policy.
    PolicyViolation,
    /// Topic authorization failed.
    TopicDenied,
    /// Group authorization failed.
    GroupDenied,
    /// The group's coordinator is loading.
    CoordinatorLoading,
    /// Another broker coordinates the group.
    NotCoordinator,
    /// The group has a newer generation.
    IllegalGeneration,
    /// The coordinator does not know the member.
    UnknownMember,
    /// The group is rebalancing.
    RebalanceInProgress,
    /// The commit metadata is too large.
    OffsetMetadataTooLarge,
    /// The broker closes the connection without a response.
    Disconnect,
    /// Another member has joined with the same instance id. The subscription ends.
    FencedInstanceId,
}

impl BrokerError {
    fn native(self) -> RDKafkaRespErr {
        use RDKafkaRespErr as Native;
        match self {
            Self::UnknownTopicOrPartition => Native::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART,
            Self::NotLeader => Native::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION,
            Self::RequestTimedOut => Native::RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT,
            Self::MessageTooLarge => Native::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
            Self::NotEnoughReplicas => Native::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
            Self::NotEnoughReplicasAfterAppend => Native::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND,
            Self::StorageFailure => Native::RD_KAFKA_RESP_ERR_KAFKA_STORAGE_ERROR,
            Self::PolicyViolation => Native::RD_KAFKA_RESP_ERR_POLICY_VIOLATION,
            Self::TopicDenied => Native::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
            Self::GroupDenied => Native::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED,
            Self::CoordinatorLoading => Native::RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS,
            Self::NotCoordinator => Native::RD_KAFKA_RESP_ERR_NOT_COORDINATOR,
            Self::IllegalGeneration => Native::RD_KAFKA_RESP_ERR_ILLEGAL_GENERATION,
            Self::UnknownMember => Native::RD_KAFKA_RESP_ERR_UNKNOWN_MEMBER_ID,
            Self::RebalanceInProgress => Native::RD_KAFKA_RESP_ERR_REBALANCE_IN_PROGRESS,
            Self::OffsetMetadataTooLarge => Native::RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE,
            Self::FencedInstanceId => Native::RD_KAFKA_RESP_ERR_FENCED_INSTANCE_ID,
            Self::Disconnect => Native::RD_KAFKA_RESP_ERR__TRANSPORT,
        }
    }
}

/// librdkafka's id for all brokers.
const ALL: i32 = -1;

impl MockCluster {
    /// Starts a cluster whose brokers are numbered from 1.
    ///
    /// # Errors
    /// If no thread or port is available.
    pub fn start(brokers: u16) -> Result<Self, MockClusterError> {
        let brokers = i32::from(brokers.max(1));
        let native = MockHandle::new(brokers).map_err(failed("start"))?;
        native.set_group_timing(0, 100);
        let bootstrap = native.bootstrap();
        Ok(Self { native, bootstrap, brokers })
    }

    /// For tests that inject error codes by number.
    #[cfg(test)]
    pub(crate) fn native(&self) -> &MockHandle {
        &self.native
    }

    /// Returns the bootstrap servers.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Creates a topic, replicated to up to three brokers.
    ///
    /// # Errors
    /// If the topic exists.
    pub fn create_topic(&self, topic: &str, partitions: i32) -> Result<(), MockClusterError> {
        self.native
            .create_topic(topic, partitions, self.brokers.min(3))
            .map_err(failed(format!("create topic {topic}")))
    }

    /// Closes every connection and refuses new ones. Logs, groups and leaders are kept.
    ///
    /// # Errors
    /// Never in practice.
    pub fn all_brokers_down(&self) -> Result<(), MockClusterError> {
        self.native.set_down(ALL).map_err(failed("take all brokers down"))
    }

    /// Accepts connections again.
    ///
    /// # Errors
    /// Never in practice.
    pub fn all_brokers_up(&self) -> Result<(), MockClusterError> {
        self.native.set_up(ALL).map_err(failed("bring all brokers up"))
    }

    /// Closes one broker's connections and refuses new ones.
    ///
    /// # Errors
    /// If the broker does not exist.
    pub fn broker_down(&self, broker: i32) -> Result<(), MockClusterError> {
        self.native.set_down(broker).map_err(failed(format!("take broker {broker} down")))
    }

    /// Makes one broker accept connections again.
    ///
    /// # Errors
    /// If the broker does not exist.
    pub fn broker_up(&self, broker: i32) -> Result<(), MockClusterError> {
        self.native.set_up(broker).map_err(failed(format!("bring broker {broker} up")))
    }

    /// Delays every response of every broker. Zero removes the delay.
    ///
    /// # Errors
    /// Never in practice.
    pub fn round_trip_time(&self, time: Duration) -> Result<(), MockClusterError> {
        let milliseconds = i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        self.native.set_round_trip(ALL, milliseconds).map_err(failed("set the round-trip time"))
    }

    /// Makes `broker` the leader of a partition.
    ///
    /// # Errors
    /// If the broker does not exist. A partition cannot be made leaderless, because that crashes librdkafka's mock.
    pub fn move_leader(&self, topic: &str, partition: i32, broker: i32) -> Result<(), MockClusterError> {
        let action = format!("move {topic}/{partition} to broker {broker}");
        if !(1..=self.brokers).contains(&broker) {
            return Err(MockClusterError { action, reason: format!("brokers are 1 to {}", self.brokers) });
        }
        self.native.set_leader(topic, partition, broker).map_err(failed(action))
    }

    /// Fails the next requests of a type, one for each of `errors`. librdkafka retries some errors internally, so the
    /// application may not see them.
    pub fn fail_requests(&self, api: Api, errors: &[BrokerError]) {
        let errors: Vec<_> = errors.iter().map(|error| error.native().into()).collect();
        self.native.push_errors(api.key(), &errors);
    }

    /// Clears the remaining errors of [`Self::fail_requests`].
    pub fn heal_requests(&self, api: Api) {
        self.native.clear_errors(api.key());
    }

    /// Reports a topic as unknown until [`Self::show_topic`]. Its log is kept.
    ///
    /// # Errors
    /// If the topic name is invalid.
    pub fn hide_topic(&self, topic: &str) -> Result<(), MockClusterError> {
        self.native
            .topic_error(topic, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            .map_err(failed(format!("hide topic {topic}")))
    }

    /// Denies every client access to a topic until [`Self::show_topic`]. Its log is kept.
    ///
    /// # Errors
    /// If the topic name is invalid.
    pub fn deny_topic(&self, topic: &str) -> Result<(), MockClusterError> {
        self.native
            .topic_error(topic, BrokerError::TopicDenied.native().into())
            .map_err(failed(format!("deny topic {topic}")))
    }

    /// Undoes [`Self::hide_topic`] and [`Self::deny_topic`].
    ///
    /// # Errors
    /// If the topic name is invalid.
    pub fn show_topic(&self, topic: &str) -> Result<(), MockClusterError> {
        self.native.topic_error(topic, ErrorCode::NO_ERROR).map_err(failed(format!("show topic {topic}")))
    }
}

fn failed(action: impl Into<String>) -> impl FnOnce(ErrorCode) -> MockClusterError {
    |code| MockClusterError { action: action.into(), reason: code.to_string() }
}

impl fmt::Debug for MockCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MockCluster").field("bootstrap", &self.bootstrap).finish_non_exhaustive()
    }
}
