//! Keeps the routes of the retry topics and dead-letter topics of a handle's subscriptions.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use zms_core::metadata::{name::TopicName, path};

use crate::{producer::Resolver, registry::port::SharedRegistry};

pub(super) struct FailureRoutes {
    registry: SharedRegistry,
    resolver: Arc<Resolver>,
    topics: Mutex<BTreeSet<TopicName>>,
}

impl FailureRoutes {
    pub(super) fn new(registry: SharedRegistry, resolver: Arc<Resolver>) -> Arc<Self> {
        Arc::new(Self { registry, resolver, topics: Mutex::default() })
    }

    /// Makes the producers follow the topic's route for as long as the handle lives. Returns whether the
    /// topic is registered, or why it has no route.
    pub(super) async fn keep(&self, topic: TopicName) -> Result<bool, String> {
        if self.resolver.has_route(&topic) {
            return Ok(true);
        }
        // The lookup of a missing topic would last for the whole resolve timeout.
        if self.registry.read(&path::topic(&topic)).await.map_err(|error| error.to_string())?.is_none() {
            return Ok(false);
        }
        self.topics.lock().insert(topic.clone());
        self.resolver.follow(&topic).await.map(|()| true).map_err(|error| error.to_string())
    }

    /// Returns `true` if the handle follows the topic only for a subscription.
    pub(super) fn contains(&self, topic: &TopicName) -> bool {
        self.topics.lock().contains(topic)
    }
}
