//! What can go wrong, as far as decisions depend on it.

/// What kind of broker-side or client-side failure happened, as far as decisions depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// No broker answered in time.
    Unreachable,
    /// The message is larger than the client's or the topic's limit, or the text of a commit than the broker's.
    TooLarge,
    /// The topic (or partition) does not exist on this cluster.
    UnknownTopic,
    /// Not allowed to do this, or not known to the brokers at all.
    Denied,
    /// The brokers do not take the client as it is set: a session timeout out of their range, another assignment strategy
    /// than the group's, a mechanism or a version that they do not support.
    Unsuited,
    /// The broker refused the record for good (closed topic, invalid record, policy).
    Rejected,
    /// The client's own queue is full.
    QueueFull,
    /// The client is closing and gave the record up.
    Purged,
    /// The group moved on without this member (rebalance, generation, fencing).
    Superseded,
    /// Another client has joined the group as the same static member. This one has failed for good; to open another one
    /// would fence that one in turn.
    Fenced,
    /// The client has failed for good and must be replaced.
    Fatal,
    /// Anything else; may pass.
    Other,
    /// A fetched batch is corrupt, or this build lacks its compression codec. Its partition stops there.
    Undecodable,
}

impl FailureKind {
    /// Whether it stays until somebody mends its cause; the client goes on trying where it can.
    pub fn is_lasting(self) -> bool {
        matches!(self, Self::Denied | Self::Unsuited | Self::Fenced | Self::Fatal | Self::Undecodable)
    }
}

/// A failure in the engine: its kind, and the words of the client library.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}")]
pub struct EngineError {
    /// What decisions depend on.
    pub kind: FailureKind,
    /// The client library's words, with its error code.
    pub reason: String,
}

impl EngineError {
    /// Whether the coordinator rejected a consumer that shares no assignor with the group's members.
    pub(crate) fn is_assignor_mismatch(&self) -> bool {
        self.kind == FailureKind::Unsuited && self.reason.starts_with("InconsistentGroupProtocol")
    }
}
