//! A common view of topic and group routes, for the reconciler.

use std::sync::Arc;

use zms_core::{
    metadata::{
        ChangeId, ClusterSpec,
        name::{ClusterName, TopicName},
    },
    migration::Phase,
    routing::route::{GroupRoute, Source, TopicRoute},
};

use super::snapshot::Nodes;

/// A route and the nodes that it was built from.
#[derive(Debug, Clone)]
pub(super) struct Resolution {
    pub(super) route: Route,
    pub(super) nodes: Nodes,
}

#[derive(Debug, Clone)]
pub(super) enum Route {
    Topic(Arc<TopicRoute>),
    Group(Arc<GroupRoute>),
}

impl Route {
    pub(super) fn cluster(&self) -> &ClusterName {
        &self.spec().name
    }

    /// Returns the topic and phase of the running migration, if any.
    pub(super) fn moving(&self) -> Option<(TopicName, Phase)> {
        let (topic, moving) = match self {
            Self::Topic(route) => (&route.topic, &route.moving),
            Self::Group(route) => (&route.topic, &route.moving),
        };
        let record = &moving.as_ref()?.record.value;
        record.is_running().then(|| (topic.clone(), record.phase.clone()))
    }

    pub(super) fn changed(&self) -> ChangeId {
        match self {
            Self::Topic(route) => route.changed,
            Self::Group(route) => route.changed,
        }
    }

    pub(super) fn source(&self) -> Source {
        match self {
            Self::Topic(route) => route.source,
            Self::Group(route) => route.source,
        }
    }

    /// Returns whether the routes are equal apart from their change IDs. A new session counts as a change only if there
    /// is a migration record, because the client must acknowledge it again.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        match (self, other) {
            _ if !self.spec().same_client(other.spec()) => false,
            (Self::Topic(a), Self::Topic(b)) => {
                let session = if a.moving.is_some() { a.session } else { b.session };
                **b == TopicRoute { cluster: b.cluster.clone(), changed: b.changed, session, ..(**a).clone() }
            }
            (Self::Group(a), Self::Group(b)) => {
                let session = if a.moving.is_some() { a.session } else { b.session };
                **b == GroupRoute { cluster: b.cluster.clone(), changed: b.changed, session, ..(**a).clone() }
            }
            _ => false,
        }
    }

    fn spec(&self) -> &ClusterSpec {
        match self {
            Self::Topic(route) => &route.cluster,
            Self::Group(route) => &route.cluster,
        }
    }
}
