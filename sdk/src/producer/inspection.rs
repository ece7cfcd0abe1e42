//! Assembles [`ProducerStats`] from the topics, the clients and the send buffer.

use std::{collections::HashMap, time::Duration};

use tokio::time::Instant;

use super::{
    status::{PoolStats, ProducerStats},
    topics::TopicTable,
};

/// Takes a snapshot without stopping any send, so the counts may be from slightly different moments.
pub(super) fn stats(topics: &TopicTable) -> ProducerStats {
    let (shared, pipelines, now) = (&topics.shared, topics.pipelines(), Instant::now());
    let (usage, oldest_waiter) = shared.pool.usage();
    let pool = PoolStats::new(usage, oldest_waiter);
    let counts = shared.counters.snapshot();
    let in_flight: usize = pipelines.iter().map(|pipeline| pipeline.in_flight()).sum();
    let mut awaiting_metadata = 0;
    let mut longest_silence: HashMap<_, Duration> = HashMap::new();
    for binding in pipelines.iter().filter_map(|pipeline| pipeline.binding()) {
        if !binding.has_metadata() {
            awaiting_metadata += binding.in_flight();
        }
        let longest = longest_silence.entry(binding.lease.id()).or_default();
        *longest = binding.silent_for(&shared.counters, now).max(*longest);
    }
    let awaiting_broker = in_flight.saturating_sub(awaiting_metadata);
    ProducerStats {
        waiting: pool.waiting,
        free_bytes: pool.free,
        pool,
        waits: shared.counters.waits.snapshot(counts.held, awaiting_metadata, awaiting_broker),
        held_topics: pipelines.iter().filter_map(|pipeline| pipeline.held_stats(now)).collect(),
        open_clients: shared.clients.stats(&longest_silence),
        ..counts
    }
}
