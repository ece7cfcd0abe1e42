//! A producer's reference to its topic, which may not be resolved yet.
//!
//! A service may know ten thousand topics and send to a few hundred of them. A lazy topic costs only its name until the
//! first send: it has no watch and no registration in the registry.

use std::{
    ops::Deref,
    sync::{Arc, OnceLock, Weak},
};

use zms_core::metadata::name::TopicName;

use super::{
    resolver::{Demand, Resolver, RouteRequest},
    table::TopicTable,
};
use crate::producer::{cutover::Cutover, pipeline::TopicPipeline};

/// Dereferences to the topic's pipeline. Like a `LazyLock`, a lazy topic is initialized by its first dereference: that
/// starts the lookup, and records are held until the route arrives.
#[derive(Clone)]
pub(crate) enum TopicRef {
    Resolved(Arc<TopicPipeline>),
    /// For one send by name, while the topic is being resolved.
    Pending(Arc<RouteRequest>),
    Lazy(Arc<LazyTopic>),
}

impl TopicRef {
    /// Returns the name without initializing a lazy topic.
    pub(crate) fn name(&self) -> &TopicName {
        match self {
            Self::Lazy(lazy) => &lazy.name,
            _ => &self.name,
        }
    }

    /// Returns the pipeline if any producer or send by name uses the topic, without initializing a lazy topic.
    pub(crate) fn in_use(&self) -> Option<Arc<TopicPipeline>> {
        match self {
            Self::Lazy(lazy) => lazy.pipeline.get().cloned().or_else(|| lazy.table.get(lazy.name.as_str())),
            _ => Some(Arc::clone(self)),
        }
    }
}

impl Deref for TopicRef {
    type Target = Arc<TopicPipeline>;

    fn deref(&self) -> &Arc<TopicPipeline> {
        match self {
            Self::Resolved(pipeline) => pipeline,
            Self::Pending(request) => request.pipeline(),
            Self::Lazy(lazy) => lazy.pipeline.get_or_init(|| lazy.resolve()),
        }
    }
}

/// A topic that is known to exist, and is watched from its first message.
pub(crate) struct LazyTopic {
    name: TopicName,
    table: Arc<TopicTable>,
    resolver: Weak<Resolver>,
    pipeline: OnceLock<Arc<TopicPipeline>>,
}

impl LazyTopic {
    pub(super) fn new(name: TopicName, table: Arc<TopicTable>, resolver: Weak<Resolver>) -> Self {
        Self { name, table, resolver, pipeline: OnceLock::new() }
    }

    #[cold]
    fn resolve(&self) -> Arc<TopicPipeline> {
        if let Some(resolver) = self.resolver.upgrade()
            && let Ok(topic) = resolver.resolve(self.name.as_str(), Demand::Persistent)
        {
            return Arc::clone(&topic);
        }
        // The handle is closed or dropped.
        let pipeline = Cutover::new(self.name.clone(), self.table.shared.clone()).pipeline.clone();
        pipeline.close();
        pipeline
    }
}
