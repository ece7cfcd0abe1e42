//! A common view of topic and group routes, for the reconciler.

use std::{borrow::Cow, sync::Arc};

use zms_core::{
    metadata::{
        ChangeId, ClusterSpec,
        name::{ClusterName, TopicName},
    },
    migration::{Phase, Record},
    routing::route::{GroupRoute, Source, TopicRoute},
};

use super::{provenance::Provenance, snapshot::Nodes};

/// A route and the nodes that it was built from.
#[derive(Debug, Clone)]
pub(super) struct Resolution {
    pub(super) route: Route,
    pub(super) nodes: Nodes,
    pub(super) provenance: Provenance,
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

    pub(super) fn topic(&self) -> &TopicName {
        match self {
            Self::Topic(route) => &route.topic,
            Self::Group(route) => &route.topic,
        }
    }

    /// Returns the topic's migration record, which is empty if it has none.
    pub(super) fn record(&self) -> Cow<'_, Record> {
        let moving = match self {
            Self::Topic(route) => &route.moving,
            Self::Group(route) => &route.moving,
        };
        moving.as_ref().map_or_default(|it| Cow::Borrowed(&it.record.value))
    }

    /// Returns the topic and phase of the running migration, if any.
    pub(super) fn moving(&self) -> Option<(TopicName, Phase)> {
        let record = self.record();
        record.is_running().then(|| (self.topic().clone(), record.phase.clone()))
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

    pub(super) fn spec(&self) -> &ClusterSpec {
        match self {
            Self::Topic(route) => &route.cluster,
            Self::Group(route) => &route.cluster,
        }
    }
}
