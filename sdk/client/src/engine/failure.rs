//! Errors of an engine, classified by how the SDK reacts to them.

/// The class of a broker or client error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// No broker responded in time.
    Unreachable,
    /// The message exceeds the client's or the topic's size limit, or commit metadata exceeds the broker's.
    TooLarge,
    /// The topic (or partition) does not exist on this cluster.
    UnknownTopic,
    /// Authentication or authorization failed.
    Denied,
    /// The brokers reject the client's configuration: its session timeout, assignment strategy, SASL mechanism or protocol
    /// version.
    Unsuited,
    /// The broker rejected the record permanently, because of a write fence, an invalid record or a policy.
    Rejected,
    /// The client's own queue is full.
    QueueFull,
    /// The client is closing and purged the record.
    Purged,
    /// The group has rebalanced, or has evicted this member.
    Superseded,
    /// Another client has joined the group with the same static member id. This client is unusable, and a replacement would
    /// fence the other one in turn.
    Fenced,
    /// The client is unusable and must be replaced.
    Fatal,
    /// Any other error. It may be transient.
    Other,
    /// A fetched batch is corrupt, or this build lacks its compression codec. Its partition stops there.
    Undecodable,
    /// The message needs a feature that the cluster lacks, such as a delay level on Kafka.
    Unsupported,
}

impl FailureKind {
    /// Returns whether a cluster can refuse any record this way because its topic has left it.
    pub(crate) fn is_refusal_of_topic(self) -> bool {
        matches!(self, Self::Denied | Self::UnknownTopic)
    }

    /// Returns whether the error persists until its cause is fixed. The client keeps retrying where it can.
    pub fn is_lasting(self) -> bool {
        matches!(self, Self::Denied | Self::Unsuited | Self::Fenced | Self::Fatal | Self::Undecodable)
    }
}

/// An error from an engine.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}")]
pub struct EngineError {
    /// The class of the error.
    pub kind: FailureKind,
    /// The client library's message and error code.
    pub reason: String,
}

impl EngineError {
    /// The names of two of librdkafka's error codes. On every engine, the reason of such an error begins so.
    pub(crate) const UNKNOWN_PARTITION: &str = "UnknownPartition";
    pub(crate) const ASSIGNOR_MISMATCH: &str = "InconsistentGroupProtocol";

    /// The name of Kafka's error code. On every engine, the reason of such an error has it after the topic.
    pub(crate) const DUPLICATE_TOPIC: &str = "TopicAlreadyExists";

    /// Returns whether a topic could not be created because it exists.
    pub fn is_duplicate_topic(&self) -> bool {
        self.reason.split(": ").any(|part| part.starts_with(Self::DUPLICATE_TOPIC))
    }

    pub(crate) fn no_delay_levels() -> Self {
        let reason =
            "the message has a delay level or a delivery time, and these brokers cannot delay messages"
                .to_owned();
        Self { kind: FailureKind::Unsupported, reason }
    }

    /// Returns whether the cluster refuses the whole topic. A missing partition has the same kind, but is the
    /// fault of one message.
    pub(crate) fn is_refusal_of_topic(&self) -> bool {
        self.kind.is_refusal_of_topic() && !self.reason.starts_with(Self::UNKNOWN_PARTITION)
    }

    /// Whether the coordinator rejected a consumer that shares no assignor with the group's members.
    pub(crate) fn is_assignor_mismatch(&self) -> bool {
        self.kind == FailureKind::Unsuited && self.reason.starts_with(Self::ASSIGNOR_MISMATCH)
    }
}
