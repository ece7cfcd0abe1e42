//! Exposes the router to the tests of other crates.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio::sync::watch;
use zms_core::{
    metadata::name::{GroupName, TopicName},
    routing::route::{GroupRoute, TopicRoute},
};

use super::{
    config::RoutingConfig,
    error::ResolveError,
    lease::{GroupLease, TopicLease},
    router::Router,
    sink::TopicSink,
};
use crate::registry::port::{BoxFuture, SharedRegistry};

/// A router without producers or consumers.
#[derive(Debug)]
pub struct Probe {
    router: Arc<Router>,
}

impl Probe {
    /// Starts a router with short timeouts.
    pub fn start(registry: SharedRegistry, connect: &str, snapshot: Option<PathBuf>) -> Self {
        let config = RoutingConfig {
            addresses: vec!["10.0.0.1".to_owned()],
            resolve_timeout: Duration::from_secs(15),
            offline_grace: Duration::from_secs(1),
            // Effectively disabled, so that tests observe watch events only.
            reread_every: Duration::from_secs(3600),
            snapshot,
            ..RoutingConfig::new(connect, "probe")
        };
        Self { router: Router::start(registry, config) }
    }

    /// Resolves a topic as a producer would.
    ///
    /// # Errors
    /// Returns the error that a producer would get.
    pub async fn topic(&self, topic: &TopicName) -> Result<ProbedTopic, ResolveError> {
        let sink = Arc::new(LatestRoute(watch::Sender::new(None)));
        let routes = sink.0.subscribe();
        let lease = self.router.topic(topic, sink).await?;
        Ok(ProbedTopic { routes, _lease: lease })
    }

    /// Resolves a group as a member would.
    ///
    /// # Errors
    /// Returns the error that a subscription would get.
    pub async fn group(&self, group: &GroupName) -> Result<ProbedGroup, ResolveError> {
        let lease = self.router.group(group).await?;
        Ok(ProbedGroup { routes: lease.routes.clone(), _lease: lease })
    }

    /// Returns the number of reconnections.
    pub fn reconnects(&self) -> u64 {
        self.router.inspect().counters.reconnects
    }

    /// Returns whether the router keeps the security settings that a cluster's entry has lost.
    pub fn refuses_downgrade(&self) -> bool {
        !self.router.refused_downgrades().is_empty()
    }

    /// Removes all registrations and writes the snapshot.
    pub async fn close(&self, limit: Duration) {
        self.router.close(limit).await;
    }
}

/// A topic in use. Dropping it removes its registration in the background.
#[derive(Debug)]
pub struct ProbedTopic {
    /// The latest route.
    pub routes: watch::Receiver<Option<Arc<TopicRoute>>>,
    _lease: TopicLease,
}

/// A group in use. Dropping it removes its registration in the background.
#[derive(Debug)]
pub struct ProbedGroup {
    /// The latest route.
    pub routes: watch::Receiver<Arc<GroupRoute>>,
    _lease: GroupLease,
}

struct LatestRoute(watch::Sender<Option<Arc<TopicRoute>>>);

impl TopicSink for LatestRoute {
    fn adopt(self: Arc<Self>, route: Arc<TopicRoute>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.0.send_replace(Some(route));
        })
    }
}
