//! Moves the partitions of topics to other clients.
//!
//! A topic holds its new blocks until every client has reported its earlier records, and then sends them by
//! the new layout. If the reports stop, or take too long, it keeps the old layout. While it is stalled, only
//! the next increase of the width holds it again.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use zms_core::metadata::name::TopicName;

use super::{
    Shared,
    topic::{Layout, Release, WideTopic},
};
use crate::kafka::producer::KafkaProducer;

const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// A search of a long queue delays its reports, so the pause after it lasts this many times as long.
const PAUSE_PER_COST: u32 = 10;
const MAX_PAUSE: Duration = Duration::from_millis(500);
const MIN_PATIENCE: Duration = Duration::from_secs(1);
const MAX_HOLD: Duration = Duration::from_secs(10);

/// Finds the topics whose records wait much longer than usual.
pub(super) struct Stalls {
    pub(super) topics: HashSet<TopicName>,
    /// The number of each client's newest block at the last check.
    newest: Vec<usize>,
    checked_at: Instant,
}

impl Stalls {
    pub(super) fn new() -> Self {
        Self { topics: HashSet::new(), newest: Vec::new(), checked_at: Instant::now() }
    }

    pub(super) fn update(&mut self, shared: &Shared) {
        if self.checked_at.elapsed() >= patience(shared) {
            let clients = shared.clients.load_full();
            let older =
                clients.iter().zip(&self.newest).flat_map(|(client, newest)| topics_up_to(client, *newest));
            self.topics = older.collect();
            self.restart(shared);
        }
    }

    fn restart(&mut self, shared: &Shared) {
        let newest =
            |client: &Arc<KafkaProducer>| client.native.load().as_ref().map_or(0, |it| it.newest_block());
        self.newest = shared.clients.load().iter().map(newest).collect();
        self.checked_at = Instant::now();
    }
}

/// Gives each topic its new owners, and returns the topics that have got them.
pub(super) fn move_topics(
    shared: &Shared,
    mut moves: Vec<(Arc<WideTopic>, Vec<usize>)>,
    stalls: &mut Stalls,
) -> Vec<(TopicName, Vec<usize>)> {
    let clients = shared.clients.load_full();
    for (topic, _) in &moves {
        for client in clients.iter() {
            client.counters.take_oversized(&topic.name);
        }
        topic.hold(shared);
    }
    let release = |topic: &WideTopic| {
        let has_oversized = clients.iter().any(|client| client.counters.take_oversized(&topic.name));
        topic.release(shared, if has_oversized { Release::Return } else { Release::Send });
    };
    let limit = Instant::now() + max_hold(shared);
    let mut deadline = Instant::now() + patience(shared);
    let mut awaited = u64::MAX;
    let mut switched = Vec::new();
    loop {
        let began = Instant::now();
        let busy = busy_topics(&clients);
        let pause = (began.elapsed() * PAUSE_PER_COST).max(POLL_INTERVAL);
        if let Some(busy) = busy {
            for (topic, owners) in moves.extract_if(.., |(topic, _)| !busy.contains_key(&topic.name)) {
                let clients = if owners.is_empty() { Arc::default() } else { Arc::clone(&clients) };
                if topic.switch(shared, Layout { owners: owners.clone(), clients }) {
                    switched.push((topic.name.clone(), owners));
                }
                release(&topic);
            }
            let left = moves.iter().map(|(topic, _)| busy[&topic.name]).sum();
            if left < std::mem::replace(&mut awaited, left) {
                deadline = limit.min(Instant::now() + patience(shared));
            }
        }
        if moves.is_empty() || shared.is_closed() || Instant::now() >= deadline {
            break;
        }
        thread::sleep(pause.min(MAX_PAUSE));
    }
    if !moves.is_empty() {
        stalls.restart(shared);
    }
    for (topic, _) in moves {
        release(&topic);
        stalls.topics.insert(topic.name.clone());
    }
    switched
}

/// Counts the awaited records of each topic that has a record in any client. Returns `None` while a client
/// runs callbacks, because those of a partition keep their order only if the last has returned before another
/// client reports on it.
fn busy_topics(clients: &[Arc<KafkaProducer>]) -> Option<HashMap<TopicName, u64>> {
    let mut busy = HashMap::new();
    for client in clients {
        let _no_callbacks = client.counters.completing.try_lock_for(POLL_INTERVAL)?;
        for (topic, records) in client.native.load().iter().flat_map(|native| native.backlog()) {
            *busy.entry(topic).or_default() += records;
        }
    }
    Some(busy)
}

fn topics_up_to(client: &KafkaProducer, block: usize) -> HashSet<TopicName> {
    client.native.load().as_ref().map(|native| native.topics_up_to(block)).unwrap_or_default()
}

/// Returns how long a hold waits for the next report.
fn patience(shared: &Shared) -> Duration {
    (shared.pacing.lock().wait() * 4).max(MIN_PATIENCE).min(max_hold(shared))
}

/// Returns how long a hold may take while reports arrive. Its records would wait about as long in the queue.
fn max_hold(shared: &Shared) -> Duration {
    MAX_HOLD.min(shared.settings.delivery_timeout / 3)
}
