//! From a producer to its topic, which may not be in use yet.
//!
//! A service may know ten thousand topics and send to a few hundred of them. What nobody has sent to costs a name here, and
//! neither a watch nor a registration in the registry.

use std::{
    fmt,
    ops::Deref,
    sync::{Arc, OnceLock, Weak},
};

use zms_core::metadata::name::TopicName;

use super::{
    resolver::{Demand, Resolver, RouteRequest},
    table::TopicTable,
};
use crate::producer::{
    Producers,
    pipeline::topic::{ProducerShared, Topic},
};

/// A producer's topic. One that is not in use is taken into use by the first look through this, as a `LazyLock` makes its
/// value: messages are held from then on until there is a route.
#[derive(Clone)]
pub(crate) enum TopicRef {
    Open(Arc<Topic>),
    /// For one send by name, while the topic is being resolved.
    Pending(Arc<RouteRequest>),
    Lazy(Arc<LazyTopic>),
}

/// A topic that was looked up once, and is watched from its first message.
pub(crate) struct LazyTopic {
    name: TopicName,
    core: Arc<ProducerShared>,
    topics: Arc<TopicTable>,
    resolver: Weak<Resolver>,
    topic: OnceLock<Arc<Topic>>,
}

impl TopicRef {
    pub(crate) fn name(&self) -> &TopicName {
        match self {
            Self::Lazy(lazy) => &lazy.name,
            _ => &self.name,
        }
    }

    /// The topic, if any producer or send by name uses it.
    pub(crate) fn in_use(&self) -> Option<Arc<Topic>> {
        match self {
            Self::Lazy(lazy) => lazy.topic.get().cloned().or_else(|| lazy.topics.find(lazy.name.as_str())),
            _ => Some(Arc::clone(self)),
        }
    }
}

impl Deref for TopicRef {
    type Target = Arc<Topic>;

    fn deref(&self) -> &Arc<Topic> {
        match self {
            Self::Open(topic) => topic,
            Self::Pending(request) => request.topic(),
            Self::Lazy(lazy) => lazy.topic.get_or_init(|| lazy.resolve()),
        }
    }
}

impl LazyTopic {
    pub(crate) fn new(name: TopicName, producers: &Producers, resolver: Weak<Resolver>) -> Self {
        let (core, topics) = (producers.core.clone(), producers.topics.clone());
        Self { name, core, topics, resolver, topic: OnceLock::new() }
    }

    #[cold]
    fn resolve(&self) -> Arc<Topic> {
        if let Some(resolver) = self.resolver.upgrade()
            && let Ok(producer) = resolver.producer(self.name.as_str(), Demand::Persistent)
        {
            return Arc::clone(&producer.topic);
        }
        // The handle is closed or dropped.
        let topic = Topic::new(self.name.clone(), self.core.clone());
        topic.close();
        Arc::new(topic)
    }
}

impl fmt::Debug for TopicRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name().fmt(f)
    }
}
