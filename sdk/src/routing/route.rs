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
    /// Whether the topic is being migrated.
    pub(super) moving: bool,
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

    /// Returns whether the routes are equal apart from their change IDs.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        let same_way = self.spec().same_client(other.spec()) && self.source() == other.source();
        same_way
            && match (self, other) {
                (Self::Topic(a), Self::Topic(b)) => same_topic(a, b),
                (Self::Group(a), Self::Group(b)) => same_group(a, b),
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

/// Destructures the route, so that a new field cannot be forgotten. A new session counts as a change if there is a
/// migration record, because the client must acknowledge it again.
fn same_topic(a: &TopicRoute, b: &TopicRoute) -> bool {
    let TopicRoute {
        topic,
        cluster: _,
        traffic,
        producer,
        statistics,
        moving,
        session,
        changed: _,
        source: _,
    } = a;
    *topic == b.topic
        && *traffic == b.traffic
        && *producer == b.producer
        && *statistics == b.statistics
        && *moving == b.moving
        && (moving.is_none() || *session == b.session)
}

/// Like [`same_topic`], for a group.
fn same_group(a: &GroupRoute, b: &GroupRoute) -> bool {
    let GroupRoute {
        group,
        topic,
        cluster: _,
        consume_from,
        broadcast,
        suspended,
        consumer,
        moving,
        session,
        changed: _,
        source: _,
    } = a;
    *group == b.group
        && *topic == b.topic
        && *consume_from == b.consume_from
        && *broadcast == b.broadcast
        && *suspended == b.suspended
        && *consumer == b.consumer
        && *moving == b.moving
        && (moving.is_none() || *session == b.session)
}
