//! The topics of a handle, by name.

use std::{collections::HashMap, sync::Arc};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use zms_core::metadata::name::TopicName;

use crate::producer::{
    cutover::Cutover,
    pipeline::{ProducerShared, TopicPipeline},
};

const SHARDS: usize = 16;

type Shard = HashMap<TopicName, Topic>;

/// Stores the pipeline beside its cutover, which saves each send by name one dereference.
#[derive(Clone)]
struct Topic {
    pipeline: Arc<TopicPipeline>,
    cutover: Arc<Cutover>,
}

/// A sharded copy-on-write map. Lookups take no lock and do not allocate, and they far outnumber changes.
pub(crate) struct TopicTable {
    pub(crate) shared: Arc<ProducerShared>,
    shards: [ArcSwap<Shard>; SHARDS],
    /// This lock also serializes writers.
    is_closed: Mutex<bool>,
}

impl TopicTable {
    pub(crate) fn new(shared: Arc<ProducerShared>) -> Self {
        Self { shared, shards: Default::default(), is_closed: Mutex::new(false) }
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<TopicPipeline>> {
        self.shard(name).load().get(name).map(|topic| topic.pipeline.clone())
    }

    /// Returns the topic only if it has a route.
    pub(crate) fn get_routed(&self, name: &str) -> Option<Arc<TopicPipeline>> {
        self.get(name).filter(|pipeline| pipeline.has_route())
    }

    /// Returns the topic, adding it without a route if it is new.
    pub(crate) fn get_or_insert(&self, name: &TopicName) -> Arc<Cutover> {
        let (is_closed, shard) = (self.is_closed.lock(), self.shard(name.as_str()));
        if let Some(topic) = shard.load().get(name) {
            return topic.cutover.clone();
        }
        let cutover = Cutover::new(name.clone(), self.shared.clone());
        if *is_closed {
            cutover.pipeline.close();
        }
        let mut copy = Shard::clone(&shard.load());
        copy.insert(name.clone(), Topic { pipeline: cutover.pipeline.clone(), cutover: cutover.clone() });
        shard.store(Arc::new(copy));
        cutover
    }

    /// Removes a topic that never had a route.
    pub(super) fn remove(&self, name: &TopicName) {
        let (_writing, shard) = (self.is_closed.lock(), self.shard(name.as_str()));
        let mut copy = Shard::clone(&shard.load());
        copy.remove(name);
        shard.store(Arc::new(copy));
    }

    /// Closes all topics, including those that are added later.
    pub(crate) fn close(&self) {
        let mut is_closed = self.is_closed.lock();
        *is_closed = true;
        self.pipelines().iter().for_each(TopicPipeline::close);
    }

    pub(crate) fn pipelines(&self) -> Vec<Arc<TopicPipeline>> {
        self.collect(|topic| topic.pipeline.clone())
    }

    pub(crate) fn cutovers(&self) -> Vec<Arc<Cutover>> {
        self.collect(|topic| topic.cutover.clone())
    }

    fn collect<T>(&self, part: impl Fn(&Topic) -> T) -> Vec<T> {
        self.shards.iter().flat_map(|shard| shard.load().values().map(&part).collect::<Vec<_>>()).collect()
    }

    /// Topic names differ mostly at their end.
    fn shard(&self, name: &str) -> &ArcSwap<Shard> {
        let last = name.as_bytes().last().copied().map_or(0, usize::from);
        &self.shards[(last + name.len()) % SHARDS]
    }
}
