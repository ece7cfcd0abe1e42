//! The errors of a send.

use std::{error::Error, fmt, io, time::Duration};

use zms_core::{
    consumer::retry_topic,
    metadata::{
        name::{ClusterName, TopicName},
        unregistered,
    },
    producer::pool::Cause as FullCause,
    zmsctl,
};

use crate::{engine::FailureKind, message::Message, routing::ResolveError, util::permanence};

/// The error of a send that did not end with a [`Receipt`](crate::Receipt).
///
/// [`outcome`](Self::outcome) tells whether the message may have arrived, [`is_retryable`](Self::is_retryable) tells
/// whether the same send may succeed later, and [`into_message`](Self::into_message) returns a message that no client
/// got.
#[non_exhaustive]
pub enum SendError {
    /// The topic could not be resolved to a cluster. Register it, or restore the registry.
    Unresolved {
        /// The topic.
        topic: String,
        /// The cause.
        source: ResolveError,
        /// The message, which was not sent.
        message: Returned,
    },
    /// The send buffer had no memory within `max_block`: messages are produced faster than the cluster acknowledges
    /// them.
    BufferFull {
        /// The topic.
        topic: TopicName,
        /// The topic's cluster, if known.
        cluster: Option<ClusterName>,
        /// The bytes requested.
        size: usize,
        /// The limit that the send was waiting on.
        cause: Box<FullCause>,
        /// The size of the buffer in bytes.
        total: usize,
        /// The bytes that one topic may use.
        topic_cap: usize,
        /// The bytes of the buffer that were free when the wait ended.
        free: usize,
        /// How long the send waited. Zero for a call that never waits.
        waited: Duration,
        /// The message, which was not sent.
        message: Returned,
    },
    /// The message exceeds a size limit. Split it, or raise the limit.
    TooLarge {
        /// The topic.
        topic: TopicName,
        /// The topic's cluster, if known.
        cluster: Option<ClusterName>,
        /// The message's size in bytes, as it counts against the limit.
        size: usize,
        /// The limit.
        limit: usize,
        /// Which limit it is: `message.max.bytes`, or a share of the send buffer.
        limited_by: &'static str,
        /// The message, which was not sent.
        message: Returned,
    },
    /// No client can be opened for the topic's cluster. Correct the cluster's or the topic's registry entry; the
    /// producer retries every few seconds.
    Unusable {
        /// The topic.
        topic: TopicName,
        /// The cluster.
        cluster: ClusterName,
        /// The cause.
        reason: String,
        /// The message, which was not sent.
        message: Returned,
    },
    /// The message was certainly not persisted, so it is safe to send again.
    NotSent {
        /// The topic.
        topic: TopicName,
        /// The cluster.
        cluster: ClusterName,
        /// The partition, if the message specified one.
        partition: Option<i32>,
        /// The kind of failure.
        kind: FailureKind,
        /// The client's error message.
        reason: String,
        /// The message, unless a client had accepted it.
        message: Returned,
    },
    /// The message may have been persisted: sending it again may duplicate it.
    Unknown {
        /// The topic.
        topic: TopicName,
        /// The cluster.
        cluster: ClusterName,
        /// The partition, if the message specified one.
        partition: Option<i32>,
        /// The kind of failure.
        kind: FailureKind,
        /// The client's error message.
        reason: String,
    },
    /// The topic was held until the delivery timeout expired. The message itself is valid: send it again.
    Held {
        /// The topic.
        topic: TopicName,
        /// The cluster that the topic was on before the hold, if any.
        cluster: Option<ClusterName>,
        /// Why sends were held.
        reason: String,
        /// How long this message was held.
        waited: Duration,
        /// The message, which was not sent.
        message: Returned,
    },
    /// The payload's serializer failed. The same value will fail again.
    NotWritten {
        /// The topic.
        topic: TopicName,
        /// The topic's cluster, if known.
        cluster: Option<ClusterName>,
        /// The serializer's error.
        source: io::Error,
        /// The message as it was given, without a payload.
        message: Returned,
    },
    /// A blocking send was called on a thread of an async runtime, or in a callback, where it could deadlock. Await
    /// [`send`](crate::Zms::send) in async code, and use [`try_send`](crate::Zms::try_send) in a callback.
    AsyncThread {
        /// The topic.
        topic: String,
        /// The message, which was not sent.
        message: Returned,
    },
    /// The handle was closed before the message was handed to a client.
    Closed {
        /// The topic.
        topic: TopicName,
        /// The topic's cluster, if known.
        cluster: Option<ClusterName>,
        /// The message, which was not sent.
        message: Returned,
    },
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unresolved { source, .. } => write!(f, "{source}"),
            Self::BufferFull { topic, size, cause, total, free, waited, .. } => write!(
                f,
                "topic {topic}: no room for {size} bytes in the send buffer{}: {cause} ({free} of {total} bytes \
                 free); slow down, or raise `buffer` or `max_block`",
                Within(*waited)
            ),
            Self::TooLarge { topic, size, limit, limited_by, .. } => write!(
                f,
                "topic {topic}: the message takes {size} bytes, more than the limit of {limit} ({limited_by})"
            ),
            Self::Unusable { topic, cluster, reason, .. } => {
                write!(f, "topic {topic}: no client can be opened for cluster {cluster}: {reason}")
            }
            Self::NotSent { topic, cluster, partition, kind, reason, .. } => {
                let remedy = Remedy(kind, topic, cluster, *partition);
                write!(f, "topic {topic} on cluster {cluster}{}: not sent: {reason}{remedy}", At(*partition))
            }
            Self::Unknown { topic, cluster, partition, reason, .. } => write!(
                f,
                "topic {topic} on cluster {cluster}{}: unknown whether it arrived: {reason}; sending it again \
                 may duplicate it",
                At(*partition)
            ),
            Self::Held { topic, reason, waited, .. } => write!(
                f,
                "topic {topic} was held for {waited:?} ({reason}), past the delivery deadline; not sent, send \
                 it again"
            ),
            Self::NotWritten { topic, source, .. } => {
                write!(f, "topic {topic}: the payload was not written: {source}; not sent")
            }
            Self::AsyncThread { topic, .. } => write!(
                f,
                "topic {topic}: a blocking send was called on a thread of an async runtime, or in a callback, \
                 which it would stop; await `send` there, or call it on a thread of your own; not sent"
            ),
            Self::Closed { topic, .. } => write!(f, "topic {topic}: the handle is closed; not sent"),
        }
    }
}

crate::util::error::debug_as_display!(SendError);

impl Error for SendError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        if self.is_permanent() {
            permanence::report();
        }
        // The text includes the cause, which a report of the whole chain would print again.
        None
    }
}

/// Whether a message may have arrived although its send failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendOutcome {
    /// The message was certainly not persisted, so it is safe to send again.
    NotSent,
    /// The message may have been persisted, so sending it again may duplicate it.
    Unknown,
}

/// An unsent message inside a [`SendError`]. `Debug` shows none of its content.
#[derive(Default)]
pub struct Returned(Option<Box<Message>>);

impl Returned {
    /// Returns the message, if the producer still had it.
    pub fn into_inner(self) -> Option<Message> {
        self.0.map(|message| *message)
    }
}

impl From<Message> for Returned {
    fn from(message: Message) -> Self {
        Self(Some(Box::new(message)))
    }
}

impl fmt::Debug for Returned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(message) => write!(f, "Returned({} bytes)", message.size()),
            None => f.write_str("Returned(nothing)"),
        }
    }
}

impl SendError {
    pub(crate) fn unresolved(topic: &str, source: ResolveError, message: Message) -> Self {
        Self::Unresolved { topic: topic.to_owned(), source, message: message.into() }
    }

    /// Returns whether the message may have arrived.
    pub fn outcome(&self) -> SendOutcome {
        match self {
            Self::Unknown { .. } => SendOutcome::Unknown,
            _ => SendOutcome::NotSent,
        }
    }

    /// Returns whether the same call may succeed later without any change and without duplicating the message. Always
    /// `false` for [`Unknown`](Self::Unknown).
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::BufferFull { .. } | Self::Held { .. } => true,
            Self::NotSent { kind, .. } => match kind {
                // The producer replaces a client that has failed or is closing.
                FailureKind::Unreachable
                | FailureKind::QueueFull
                | FailureKind::Purged
                | FailureKind::Superseded
                | FailureKind::Fatal
                | FailureKind::Other => true,
                FailureKind::TooLarge
                | FailureKind::UnknownTopic
                | FailureKind::Denied
                | FailureKind::Unsuited
                | FailureKind::Rejected
                | FailureKind::Fenced
                | FailureKind::Undecodable
                | FailureKind::Unsupported => false,
            },
            Self::Unresolved { source, .. } => {
                matches!(source, ResolveError::RegistryUnavailable { .. } | ResolveError::NotYet { .. })
            }
            Self::TooLarge { .. }
            | Self::Unusable { .. }
            | Self::Unknown { .. }
            | Self::NotWritten { .. }
            | Self::AsyncThread { .. }
            | Self::Closed { .. } => false,
        }
    }

    /// Returns whether the message itself is the cause, so that it would fail again: it exceeds the producer's
    /// size limit, cannot be serialized, is invalid, or needs a feature that the cluster lacks. A handler that
    /// returns such an error is treated as if it had returned a [`PermanentError`](crate::consumer::PermanentError).
    ///
    /// A failure that an operator can fix, such as a missing right or topic, is not permanent. That includes
    /// a message that a broker calls too large, because a write fence gives that error for every message.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::TooLarge { .. } | Self::NotWritten { .. } => true,
            Self::NotSent { kind, .. } => matches!(kind, FailureKind::Rejected | FailureKind::Unsupported),
            _ => false,
        }
    }

    /// Returns the topic's name.
    pub fn topic(&self) -> &str {
        match self {
            Self::Unresolved { topic, .. } | Self::AsyncThread { topic, .. } => topic,
            Self::BufferFull { topic, .. }
            | Self::TooLarge { topic, .. }
            | Self::Unusable { topic, .. }
            | Self::NotSent { topic, .. }
            | Self::Unknown { topic, .. }
            | Self::Held { topic, .. }
            | Self::NotWritten { topic, .. }
            | Self::Closed { topic, .. } => topic.as_str(),
        }
    }

    /// Returns the cluster, if one was known.
    pub fn cluster(&self) -> Option<&ClusterName> {
        match self {
            Self::Unresolved { .. } | Self::AsyncThread { .. } => None,
            Self::BufferFull { cluster, .. }
            | Self::TooLarge { cluster, .. }
            | Self::Held { cluster, .. }
            | Self::NotWritten { cluster, .. }
            | Self::Closed { cluster, .. } => cluster.as_ref(),
            Self::Unusable { cluster, .. }
            | Self::NotSent { cluster, .. }
            | Self::Unknown { cluster, .. } => Some(cluster),
        }
    }

    /// Returns the message unchanged, or `None` if a client had accepted it. To resend in that case, keep a clone,
    /// which shares the payload.
    pub fn into_message(self) -> Option<Message> {
        match self {
            Self::Unresolved { message, .. }
            | Self::BufferFull { message, .. }
            | Self::TooLarge { message, .. }
            | Self::Unusable { message, .. }
            | Self::NotSent { message, .. }
            | Self::Held { message, .. }
            | Self::NotWritten { message, .. }
            | Self::AsyncThread { message, .. }
            | Self::Closed { message, .. } => message.into_inner(),
            Self::Unknown { .. } => None,
        }
    }
}

/// Formats the fix for a failure, if one is known.
struct Remedy<'a>(&'a FailureKind, &'a TopicName, &'a ClusterName, Option<i32>);

impl fmt::Display for Remedy<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(kind, topic, cluster, partition) = self;
        if **kind != FailureKind::UnknownTopic {
            return Ok(());
        }
        if let Some(partition) = partition {
            write!(f, "; if the topic exists, it has no partition {partition}")?;
        }
        let command = if unregistered::is_cluster(cluster) {
            unregistered::creation_command(None, topic, retry_topic::partitions_needed(topic))
        } else {
            zmsctl!("topic create {} --cluster {} --partitions <number>", topic, cluster).to_string()
        };
        write!(f, "; if the topic does not exist, create it with `{command}`")
    }
}

/// Formats ` within 10s`, or nothing for a send that did not wait.
struct Within(Duration);

impl fmt::Display for Within {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_zero() { Ok(()) } else { write!(f, " within {:?}", self.0) }
    }
}

/// Formats ` partition 3`, or nothing.
struct At(Option<i32>);

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |partition| write!(f, " partition {partition}"))
    }
}
