//! The topic or group that an entry resolves, and the client that receives its routes.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::sync::watch;
use zms_core::{
    metadata::{
        ConsumeFrom,
        name::{GroupName, TopicName},
        path,
    },
    migration::registration::RegistrationData,
    routing::route::{GroupRoute, TopicRoute},
};

use super::{
    error::ResolveError, group_topics::TopicShare, migration_writer::MigrationWriter, route::Route,
    sink::TopicSink,
};

pub(super) enum RouteTarget {
    Topic {
        topic: TopicName,
        sink: Arc<dyn TopicSink>,
    },
    Group {
        group: GroupName,
        /// Set if the subscription has several topics.
        share: Option<TopicShare>,
        /// The initial data of the member's registration.
        registration: RegistrationData,
        /// Created with the first route, so that a receiver always holds a route.
        routes: OnceLock<watch::Sender<Arc<GroupRoute>>>,
    },
    /// A standalone reader. It does not register, so migrations do not wait for it.
    Reader {
        topic: TopicName,
        /// A name for the reader, which need not exist in the registry.
        group: GroupName,
        routes: OnceLock<watch::Sender<Arc<GroupRoute>>>,
    },
}

impl RouteTarget {
    pub(super) fn topic(topic: TopicName, sink: Arc<dyn TopicSink>) -> Self {
        Self::Topic { topic, sink }
    }

    pub(super) fn group(group: GroupName, registration: RegistrationData) -> Self {
        Self::Group { group, share: None, registration, routes: OnceLock::new() }
    }

    pub(super) fn group_share(group: GroupName, share: TopicShare, registration: RegistrationData) -> Self {
        Self::Group { group, share: Some(share), registration, routes: OnceLock::new() }
    }

    pub(super) fn share(&self) -> Option<&TopicShare> {
        match self {
            Self::Group { share, .. } => share.as_ref(),
            Self::Topic { .. } | Self::Reader { .. } => None,
        }
    }

    pub(super) fn reader(topic: TopicName, group: GroupName) -> Self {
        Self::Reader { topic, group, routes: OnceLock::new() }
    }

    /// Passes a route to the client and waits until the client uses it.
    pub(super) async fn push(&self, route: &Route, writer: &Arc<dyn MigrationWriter>) {
        match (self, route) {
            (Self::Topic { sink, .. }, Route::Topic(route)) => {
                Arc::clone(sink).adopt_with_writer(Arc::clone(route), Arc::clone(writer)).await;
            }
            (Self::Group { routes, .. }, Route::Group(route)) => publish(routes, Arc::clone(route)),
            (Self::Reader { group, routes, .. }, Route::Topic(route)) => {
                publish(routes, Arc::new(standalone_route(group, route)));
            }
            _ => debug_assert!(false, "the route's kind must match the target's"),
        }
    }

    /// Tells a producer to reject new sends.
    pub(super) fn abandon(&self) {
        if let Self::Topic { topic, sink } = self {
            sink.abandon(topic);
        }
    }

    /// Waits until a producer has no records in flight.
    pub(super) async fn wait_idle(&self) {
        if let Self::Topic { topic, sink } = self {
            Arc::clone(sink).wait_idle(topic).await;
        }
    }

    /// Returns the route channel of a subscription, once it has a route.
    pub(super) fn routes(&self) -> Option<watch::Receiver<Arc<GroupRoute>>> {
        match self {
            Self::Topic { .. } => None,
            Self::Group { routes, .. } | Self::Reader { routes, .. } => Some(routes.get()?.subscribe()),
        }
    }

    /// Returns the path of the topic or group node.
    pub(super) fn path(&self) -> String {
        match self {
            Self::Topic { topic, .. } | Self::Reader { topic, .. } => path::topic(topic),
            Self::Group { group, .. } => path::group(group),
        }
    }

    pub(super) fn name(&self) -> &str {
        match self {
            Self::Topic { topic, .. } | Self::Reader { topic, .. } => topic.as_str(),
            Self::Group { group, .. } => group.as_str(),
        }
    }

    /// Returns the initial data of the client's registration, or `None` if it does not register.
    pub(super) fn registration(&self) -> Option<RegistrationData> {
        match self {
            Self::Topic { sink, .. } => Some(sink.registration()),
            Self::Group { registration, .. } => Some(registration.clone()),
            Self::Reader { .. } => None,
        }
    }

    pub(super) fn unknown(&self, waited: Duration) -> ResolveError {
        match self {
            Self::Topic { topic, .. } | Self::Reader { topic, .. } => {
                ResolveError::UnknownTopic { topic: topic.to_string(), waited }
            }
            Self::Group { group, .. } => ResolveError::UnknownGroup { group: group.to_string(), waited },
        }
    }
}

fn publish(routes: &OnceLock<watch::Sender<Arc<GroupRoute>>>, route: Arc<GroupRoute>) {
    let sender = routes.get_or_init(|| watch::channel(Arc::clone(&route)).0);
    sender.send_replace(route);
}

/// Converts a topic route for a standalone reader, which keeps reading even while producers are paused.
fn standalone_route(group: &GroupName, route: &TopicRoute) -> GroupRoute {
    GroupRoute {
        group: group.clone(),
        topic: route.topic.clone(),
        cluster: Arc::clone(&route.cluster),
        consume_from: ConsumeFrom::Earliest,
        broadcast: false,
        suspended: false,
        consumer: BTreeMap::new(),
        moving: route.moving.clone(),
        session: route.session,
        changed: route.changed,
        source: route.source,
    }
}

impl fmt::Display for RouteTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic { topic, .. } | Self::Reader { topic, .. } => write!(f, "topic {topic}"),
            Self::Group { group, share: None, .. } => write!(f, "group {group}"),
            Self::Group { group, share: Some(share), .. } => write!(f, "group {group} on {}", share.topic),
        }
    }
}
