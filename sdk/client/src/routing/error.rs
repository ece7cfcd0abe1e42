//! Errors from resolving a topic or group.

use std::time::Duration;

use zms_core::{metadata::name::NameError, zmsctl};

/// An error from resolving a topic or group to a cluster.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ResolveError {
    /// The topic or group name is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The registry has no such topic.
    #[error(
        "topic {topic} is not in the registry (waited {waited:?}); add it with `{}`",
        zmsctl!("topic add {} --cluster <cluster>", topic)
    )]
    UnknownTopic {
        /// The requested topic.
        topic: String,
        /// How long the SDK waited for it to appear.
        waited: Duration,
    },
    /// The registry has no such group.
    #[error(
        "group {group} is not in the registry (waited {waited:?}); add it with `{}`",
        zmsctl!("group add {} --topic <topic>", group)
    )]
    UnknownGroup {
        /// The requested group.
        group: String,
        /// How long the SDK waited for it to appear.
        waited: Duration,
    },
    /// The topic or group refers to a cluster that is not in the registry.
    #[error(
        "{entry} is on cluster {cluster}, which is not in the registry; add it with `{}`",
        zmsctl!("cluster add {} --bootstrap <host:port,…>", cluster)
    )]
    UnknownCluster {
        /// `topic orders` or `group billing`.
        entry: String,
        /// The cluster that is missing.
        cluster: String,
    },
    /// A registry node is invalid, and no earlier valid value is known.
    #[error("{path} cannot be read: {reason}; check it with `zmsctl doctor`")]
    Unreadable {
        /// The node's path.
        path: String,
        /// The parse error, including the field.
        reason: String,
    },
    /// The SDK has no engine for the cluster's broker type.
    #[error(
        "{entry} is on cluster {cluster} of type {kind}, for which no engine is registered; kafka is built in, and rocketmq needs the cargo feature `rocketmq`"
    )]
    UnsupportedBroker {
        /// `topic orders` or `group billing`.
        entry: String,
        /// The cluster.
        cluster: String,
        /// The broker type in the registry.
        kind: String,
    },
    /// The registry is unreachable, and the entry is not in the snapshot on disk.
    #[error("{entry} cannot be resolved: the registry is unavailable ({reason}) and no snapshot contains it")]
    RegistryUnavailable {
        /// `topic orders` or `group billing`.
        entry: String,
        /// The latest registry error.
        reason: String,
    },
    /// The route is still being fetched, and the call does not wait for it.
    #[error(
        "the route of topic {topic} is still being fetched; retry shortly, or await `Zms::producer` first, which \
         reports why a route cannot be resolved"
    )]
    NotYet {
        /// The topic.
        topic: String,
    },
    /// The handle was closed.
    #[error("the ZMS handle is closed")]
    Closed,
}

crate::util::error::debug_as_display!(ResolveError);
