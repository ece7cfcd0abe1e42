//! Reasons why a registry read yields no usable route.

use std::time::Duration;

use zms_core::metadata::ChangeId;

use super::{error::ResolveError, target::RouteTarget};

/// The reason why a route cannot be adopted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum RouteFault {
    /// The entry's node does not exist, or has no data yet.
    #[error("it is not in the registry")]
    Missing,
    /// The entry refers to a cluster that does not exist, or has no data yet.
    #[error("its cluster {cluster} is not in the registry")]
    UnknownCluster { cluster: String },
    /// A node cannot be parsed.
    #[error("{path} cannot be read: {reason}")]
    Unreadable { path: String, reason: String },
    /// There is no engine for the cluster.
    #[error("its cluster {cluster} is of type {kind}, which is not supported")]
    Unsupported { cluster: String, kind: String },
    /// A node is older than the adopted one, because a server lags.
    #[error("the registry returned a version of {path} older than the one in use")]
    Older { path: String },
    /// The registry has gone back in time, and its route is not the client's.
    #[error(
        "the registry is older than the route to cluster {cluster}, as after a restore: {disagreement}; run \
         `zmsctl doctor --repair`"
    )]
    Restored { cluster: String, disagreement: String },
    /// The group no longer has the topic that this part of a subscription consumes.
    #[error("{reason}")]
    TopicRemoved { path: String, reason: String },
}

/// A fault together with the registry change that caused it, so that each is reported once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rejection {
    pub(super) fault: RouteFault,
    /// `None` if a node is missing.
    pub(super) changed: Option<ChangeId>,
}

impl RouteFault {
    /// Returns whether waiting may help. A missing node, for example, may be about to be created.
    pub(super) fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Missing | Self::UnknownCluster { .. } | Self::Older { .. } | Self::Restored { .. }
        )
    }

    /// Converts the fault into the error for a caller that has waited for `waited`.
    pub(super) fn error(&self, target: &RouteTarget, waited: Duration) -> ResolveError {
        let entry = target.to_string();
        match self.clone() {
            Self::Missing => target.unknown(waited),
            Self::UnknownCluster { cluster } => ResolveError::UnknownCluster { entry, cluster },
            Self::Unreadable { path, reason } | Self::TopicRemoved { path, reason } => {
                ResolveError::Unreadable { path, reason }
            }
            Self::Unsupported { cluster, kind } => ResolveError::UnsupportedBroker { entry, cluster, kind },
            Self::Older { .. } | Self::Restored { .. } => {
                ResolveError::RegistryUnavailable { entry, reason: self.to_string() }
            }
        }
    }
}
