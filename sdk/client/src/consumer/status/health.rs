//! Subscription health, for probes and alerts.

use std::time::SystemTime;

use serde::Serialize;
use zms_core::metadata::name::ClusterName;

use super::error::Fault;
use crate::util::serialize;

/// The health of a subscription.
///
/// As JSON: `{"status":"degraded","causes":[{"cause":"broker","reason":"…","sinceMs":1700000000000}]}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "status", rename_all = "camelCase", rename_all_fields = "camelCase")]
#[non_exhaustive]
pub enum Health {
    /// The subscription has not received its first assignment, or has yet to
    /// [catch up](crate::Subscriber::ready_when_caught_up).
    Starting {
        /// Any problems that delay it, such as an unreachable cluster.
        causes: Vec<Cause>,
    },
    /// The subscription works. This includes being paused by the application or suspended in the registry.
    Healthy,
    /// The subscription works only in part.
    Degraded {
        /// At least one cause.
        causes: Vec<Cause>,
    },
    /// The subscription cannot work until the cause is fixed. It keeps retrying with backoff.
    Failed {
        /// The cause.
        failure: Failure,
    },
    /// The subscription is shutting down or has ended.
    Stopped {
        /// The fault that ended it, if any.
        #[serde(serialize_with = "serialize::some_text")]
        fault: Option<Fault>,
    },
}

impl Health {
    /// Returns `true` if the subscription can handle messages. Use it for a readiness probe.
    pub fn is_ready(&self) -> bool {
        matches!(self, Self::Healthy | Self::Degraded { .. })
    }

    /// Returns `false` only if the subscription ended with a fault. Use it for a liveness probe: in every other state
    /// the subscription already recreates its client, so a restart would not help.
    pub fn is_alive(&self) -> bool {
        !matches!(self, Self::Stopped { fault: Some(_) })
    }
}

/// A reason why a subscription is degraded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "cause", rename_all = "camelCase", rename_all_fields = "camelCase")]
#[non_exhaustive]
pub enum Cause {
    /// The client reports errors that may be transient, such as unreachable brokers or a missing topic.
    Broker {
        /// The latest error.
        reason: String,
        /// The time of the first error. In JSON, `sinceMs` since the Unix epoch.
        #[serde(rename = "sinceMs", serialize_with = "serialize::time")]
        since: SystemTime,
    },
    /// A message has exhausted its attempts or cannot be dead-lettered, and blocks the messages ordered after it.
    /// [`Inspection`](crate::status::Inspection) shows which.
    Blocked {
        /// The affected partitions, in ascending order. A [`RetryTopic`](Self::RetryTopic) cause names those
        /// of the retry topic instead.
        partitions: Vec<i32>,
    },
    /// The subscription is [ready only once it has caught up](crate::Subscriber::ready_when_caught_up), and
    /// has not yet.
    CatchingUp,
    /// The dead-letter topic is not registered, so a message that fails would block. Or the group's entry has
    /// named another one since the subscription started.
    DeadLetterTopic {
        /// The topic, and the remedy.
        reason: String,
    },
    /// The subscription's client on the other cluster of a migration is failing, and the migration waits. Or
    /// the subscription must finish a former cluster of its topic first, and that cluster does not respond or
    /// the group makes no progress there.
    Move {
        /// The other cluster.
        #[serde(serialize_with = "serialize::text")]
        cluster: ClusterName,
        /// The problem on that cluster.
        reason: String,
    },
    /// The subscription has no assignment, because its client is being recreated or the group is rebalancing.
    Joining {
        /// When this started.
        #[serde(rename = "sinceMs", serialize_with = "serialize::time")]
        since: SystemTime,
    },
    /// The registry is unreachable. Messages are still handled, but route changes go unnoticed.
    RegistryAway {
        /// When this started.
        #[serde(rename = "sinceMs", serialize_with = "serialize::time")]
        since: SystemTime,
    },
    /// The poll loop is stuck in a call to the client.
    Stalled {
        /// When it last finished a poll.
        #[serde(rename = "sinceMs", serialize_with = "serialize::time")]
        since: SystemTime,
    },
    /// A handler call has not returned within [`stuck_after`](crate::consumer::Subscriber::stuck_after), or a
    /// delivery of a stream has not been acknowledged within that time.
    StuckHandler {
        /// The partitions of all such calls, in order, except for those of the retry topic.
        partitions: Vec<i32>,
        /// When the oldest of the calls started.
        #[serde(rename = "sinceMs", serialize_with = "serialize::time")]
        since: SystemTime,
    },
    /// Settings in the registry do not work. The subscription keeps its previous settings, or runs without the refused ones.
    Settings {
        /// Why they do not work.
        reason: String,
    },
    /// The entry of the group or its cluster is missing or invalid. The subscription keeps its last route, and misses
    /// new messages if the topic changes its cluster. Or the subscription has no registry, and a migration has
    /// fenced the topic that it reads.
    StaleRoute {
        /// The fault in the registry, or the fence and its remedy.
        reason: String,
    },
    /// Partitions are paused because the [assignment callback](crate::Subscriber::on_assignment) has failed for them, or has
    /// run for [`stuck_after`](crate::Subscriber::stuck_after).
    AssignmentCallback {
        /// The affected partitions, in ascending order.
        partitions: Vec<i32>,
        /// The callback's error.
        reason: String,
    },
    /// The group's retry topic cannot be written or read, has settings that lose or delay retries, or holds a
    /// message that is blocked. New messages are still handled.
    RetryTopic {
        /// The problem, and its remedy if there is one.
        reason: String,
    },
    /// Partitions have records, or cannot be read, and have not advanced for
    /// [`stuck_after`](crate::Subscriber::stuck_after), but at least for 10 s. Paused partitions do not count,
    /// nor do those that another cause names. Partitions that no member of the group owns are reported sooner.
    NoProgress {
        /// The affected partitions, in ascending order.
        partitions: Vec<i32>,
        /// What they wait for, such as a leader, a quota, a worker or the retry of a message.
        reason: String,
        /// When the first of them stopped.
        #[serde(rename = "sinceMs", serialize_with = "serialize::time")]
        since: SystemTime,
    },
}

/// A failure that persists until its cause is fixed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Failure {
    /// The failure's sequence number, starting at 1. A gap means that the receiver fell behind.
    pub number: u64,
    /// The kind of failure.
    pub kind: PersistentFailureKind,
    /// The cluster.
    #[serde(serialize_with = "serialize::text")]
    pub cluster: ClusterName,
    /// The client's error.
    pub reason: String,
    /// When it first occurred. In JSON, `sinceMs` since the Unix epoch.
    #[serde(rename = "sinceMs", serialize_with = "serialize::time")]
    pub since: SystemTime,
}

/// The kind of a persistent [`Failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum PersistentFailureKind {
    /// The client cannot be created: a property is rejected, a secret cannot be read, or the cluster id differs from
    /// the registry's. Retried with backoff.
    Refused,
    /// Authentication failed, or access to the topic or the group is denied. The client keeps retrying.
    Denied,
    /// The brokers reject the client's configuration. The client keeps retrying.
    Unsuited,
    /// The topic has been missing from its cluster for 30 seconds. The client keeps retrying.
    UnknownTopic,
    /// The client hit a fatal error and was replaced. Repeated replacements back off.
    Fatal,
    /// The subscription ended with a [`Fault`].
    Ended,
    /// A batch is corrupt, or this build lacks its compression codec. Its partition stops there; the others continue.
    Undecodable,
}
