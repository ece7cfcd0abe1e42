//! The topics of a handle, by name.

use std::{array, collections::HashMap, sync::Arc};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use zms_core::metadata::name::TopicName;

use crate::producer::{
    cutover::Cutover,
    pipeline::{ProducerShared, TopicPipeline},
};

/// Adding a topic copies its shard, which has about 80 entries in a table of 10,000 topics.
const SHARDS: usize = 128;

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
        Self { shared, shards: array::from_fn(|_| ArcSwap::default()), is_closed: Mutex::new(false) }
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
        let mut parts = Vec::new();
        for shard in &self.shards {
            parts.extend(shard.load().values().map(&part));
        }
        parts
    }

    fn shard(&self, name: &str) -> &ArcSwap<Shard> {
        &self.shards[shard_index(name)]
    }
}

/// Hashes a name eight bytes at a time, which adds little to the lookup of each send by name.
fn shard_index(name: &str) -> usize {
    /// 2^64 divided by the golden ratio.
    const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
    let mix = |hash: u64, word: u64| (hash.rotate_left(29) ^ word).wrapping_mul(MULTIPLIER);
    let (words, rest) = name.as_bytes().as_chunks::<8>();
    let hash = words.iter().map(|word| u64::from_le_bytes(*word)).fold(0, mix);
    let rest = rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    // Only the highest bits of a product depend on all bits of its factors.
    usize::from(mix(hash, rest).to_be_bytes()[0]) % SHARDS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_spread_over_the_shards_wherever_they_differ() {
        for pattern in ["#", "topic-#", "tenant-#.orders.v1", "#-events", "company.payments.#.dead-letters"] {
            let mut sizes = [0; SHARDS];
            for number in 0..10_000 {
                sizes[shard_index(&pattern.replace('#', &number.to_string()))] += 1;
            }
            assert!(sizes.iter().all(|size| *size < 2 * 10_000 / SHARDS), "{pattern}: {sizes:?}");
        }
    }
}
