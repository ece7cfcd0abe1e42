//! Everything that sending shows of itself, put together.

use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    pipeline::topic::{ProducerShared, Topic},
    status::{
        stats::{PoolStats, ProducerStats},
        waits::Knowledge,
    },
    topics::table::TopicTable,
};

/// Counts may be of slightly different moments: nothing is stopped to be looked at.
pub(crate) fn stats(core: &ProducerShared, topics: &TopicTable) -> ProducerStats {
    let (now, topics) = (Instant::now(), topics.all());
    let pool = PoolStats::of(&core.pool);
    let counted = core.counters.snapshot();
    let in_flight: usize = topics.iter().map(|topic| topic.gate.in_flight()).sum();
    let first_ones: usize = topics.iter().map(|topic| to_unknown(topic)).sum();
    let waits = core.counters.waits.snapshot(counted.held, first_ones, in_flight.saturating_sub(first_ones));
    let silences = silences(core, &topics, now);
    let mut open_clients =
        core.clients.inspect(|slot| silences.get(&Arc::as_ptr(slot).addr()).copied().unwrap_or_default());
    open_clients.sort_by(|one, other| one.cluster.cmp(&other.cluster));
    let held_topics = topics.iter().filter_map(|topic| topic.inspect_held(now)).collect();
    let (waiting, free_bytes) = (pool.waiting, pool.free);
    ProducerStats { waiting, free_bytes, pool, waits, held_topics, open_clients, ..counted }
}

/// Messages in flight on a client that does not know the topic yet.
fn to_unknown(topic: &Topic) -> usize {
    let active = topic.active.load();
    let link = active.as_ref().map(|active| &active.link);
    link.filter(|link| link.knowledge() == Knowledge::Unknown).map_or(0, |link| link.in_flight())
}

/// The longest silence on each client, by the address of its slot.
fn silences(core: &ProducerShared, topics: &[Arc<Topic>], now: Instant) -> HashMap<usize, Duration> {
    let mut longest = HashMap::new();
    for topic in topics {
        let active = topic.active.load();
        let Some(link) = active.as_ref().map(|active| &active.link).filter(|link| link.in_flight() > 0)
        else {
            continue;
        };
        let silence = link.pulse.silent_for(&core.counters.waits, now);
        let so_far: &mut Duration = longest.entry(Arc::as_ptr(link.lease.slot()).addr()).or_default();
        *so_far = silence.max(*so_far);
    }
    longest
}
