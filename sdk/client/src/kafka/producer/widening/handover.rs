//! Moves the partitions of topics to other clients.
//!
//! A topic holds its new blocks until every client that loses a partition has reported the topic's earlier
//! records, and then sends them by the new layout. If the reports stop, or take too long, it keeps the old
//! layout. A stalled client keeps the topic's partitions until its stall ends or the width increases again.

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
/// A hold ends if no record is reported for this many times the mean wait of a batch. A fixed time would take
/// a long queue for a stall.
const PATIENCE_PER_WAIT: u32 = 4;
/// The mean wait can be a few milliseconds, or zero if no batch was acknowledged.
const MIN_PATIENCE: Duration = Duration::from_secs(1);
/// A hold delays all of a topic's new records, so it ends after this time even while reports arrive.
const MAX_HOLD: Duration = Duration::from_secs(10);
/// A hold takes at most one part in this many of the delivery timeout, which librdkafka does not apply to a
/// record that it has yet to get.
const HOLDS_PER_DELIVERY_TIMEOUT: u32 = 3;

/// A client's position, and a topic of which it has records.
type Share = (usize, TopicName);

/// Finds the records that wait much longer than usual.
pub(super) struct Stalls {
    shares: HashSet<Share>,
    /// The number of each client's newest block at the last check.
    newest: Vec<usize>,
    checked_at: Instant,
}

impl Stalls {
    pub(super) fn new() -> Self {
        Self { shares: HashSet::new(), newest: Vec::new(), checked_at: Instant::now() }
    }

    pub(super) fn update(&mut self, shared: &Shared) {
        // The late acknowledgements after a stall raise the usual wait, which must not hide its end.
        let interval = if self.is_empty() { patience(shared) } else { MIN_PATIENCE };
        if self.checked_at.elapsed() >= interval {
            let clients = shared.clients.load_full();
            // A block that was enqueued before the last check has waited for the whole interval.
            self.shares.clear();
            for (position, (client, newest)) in clients.iter().zip(&self.newest).enumerate() {
                let topics = topics_up_to(client, *newest);
                self.shares.extend(topics.into_iter().map(|topic| (position, topic)));
            }
            self.restart(shared);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.shares.is_empty()
    }

    pub(super) fn has_client(&self, position: usize) -> bool {
        self.shares.iter().any(|(stalled, _)| *stalled == position)
    }

    /// Forgets the stalls of a client that has no records any more.
    pub(super) fn remove_client(&mut self, position: usize) {
        self.shares.retain(|(stalled, _)| *stalled != position);
    }

    /// Returns the move of `topic` toward the `wanted` owners that no stall prevents, if there is one.
    pub(super) fn plan(&self, topic: &Arc<WideTopic>, current: &[usize], wanted: &[usize]) -> Option<Move> {
        let owner = |owners: &[usize], partition: usize| owners.get(partition).copied().unwrap_or(0);
        let mut givers = HashSet::new();
        let next = |partition| {
            let (from, to) = (owner(current, partition), owner(wanted, partition));
            // A hold would wait in vain for the reports of a stalled client.
            let is_stalled = || self.shares.contains(&(from, topic.name.clone()));
            let moves = from != to && !is_stalled();
            givers.extend(moves.then_some(from));
            if moves { to } else { from }
        };
        let mut owners: Vec<_> = (0..current.len().max(wanted.len())).map(next).collect();
        if owners.iter().all(|owner| *owner == 0) {
            owners.clear();
        }
        (!givers.is_empty()).then(|| Move { topic: Arc::clone(topic), owners, givers })
    }

    fn restart(&mut self, shared: &Shared) {
        let newest = |client: &Arc<KafkaProducer>| {
            client.native.load().as_ref().map_or(0, |native| native.newest_block())
        };
        self.newest = shared.clients.load().iter().map(newest).collect();
        self.checked_at = Instant::now();
    }
}

pub(super) struct Move {
    topic: Arc<WideTopic>,
    /// Empty if the first client gets all partitions.
    owners: Vec<usize>,
    /// The positions of the clients that lose a partition.
    givers: HashSet<usize>,
}

impl Move {
    fn shares(&self) -> impl Iterator<Item = Share> {
        self.givers.iter().map(|position| (*position, self.topic.name.clone()))
    }

    fn awaited(&self, busy: &HashMap<Share, u64>) -> Option<u64> {
        self.shares().filter_map(|share| busy.get(&share).copied()).reduce(|sum, records| sum + records)
    }
}

/// Gives each topic its new owners, and returns the topics that have got them. `once_held` runs when no new
/// record of these topics can reach a client.
pub(super) fn move_topics(
    shared: &Shared,
    mut moves: Vec<Move>,
    stalls: &mut Stalls,
    once_held: impl FnOnce(),
) -> Vec<(TopicName, Vec<usize>)> {
    let clients = shared.clients.load_full();
    for Move { topic, .. } in &moves {
        for client in clients.iter() {
            client.counters.take_oversized(&topic.name);
        }
        topic.hold(shared);
    }
    once_held();
    let release = |topic: &WideTopic| {
        let has_oversized = clients.iter().any(|client| client.counters.take_oversized(&topic.name));
        topic.release(shared, if has_oversized { Release::Return } else { Release::Send });
    };
    let limit = Instant::now() + max_hold(shared);
    let mut deadline = Instant::now() + patience(shared);
    let mut awaited = u64::MAX;
    let mut switched = Vec::new();
    let mut last_busy = None;
    loop {
        let began = Instant::now();
        let busy = busy_shares(&clients);
        let pause = (began.elapsed() * PAUSE_PER_COST).max(POLL_INTERVAL);
        if let Some(busy) = busy {
            let ready = moves.extract_if(.., |pending| pending.awaited(&busy).is_none());
            for Move { topic, owners, .. } in ready {
                let clients = if owners.is_empty() { Arc::default() } else { Arc::clone(&clients) };
                if topic.switch(shared, Layout { owners: owners.clone(), clients }) {
                    switched.push((topic.name.clone(), owners));
                }
                release(&topic);
            }
            let left = moves.iter().filter_map(|pending| pending.awaited(&busy)).sum();
            last_busy = Some(busy);
            // A queue that is still emptying is no stall, so each report extends the hold.
            let has_progressed = left < awaited;
            awaited = left;
            if has_progressed {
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
    for unmoved in moves {
        release(&unmoved.topic);
        let is_busy = |share: &Share| last_busy.as_ref().is_none_or(|busy| busy.contains_key(share));
        stalls.shares.extend(unmoved.shares().filter(is_busy));
    }
    switched
}

/// Counts the awaited records of each client and topic. Returns `None` while a client runs callbacks, because
/// those of a partition keep their order only if the last has returned before another client reports on it.
fn busy_shares(clients: &[Arc<KafkaProducer>]) -> Option<HashMap<Share, u64>> {
    let mut busy = HashMap::new();
    for (position, client) in clients.iter().enumerate() {
        let _no_callbacks = client.counters.completing.try_lock_for(POLL_INTERVAL)?;
        let backlog = client.native.load().as_ref().map_or_default(|native| native.backlog());
        busy.extend(backlog.into_iter().map(|(topic, records)| ((position, topic), records)));
    }
    Some(busy)
}

fn topics_up_to(client: &KafkaProducer, block: usize) -> HashSet<TopicName> {
    client.native.load().as_ref().map_or_default(|native| native.topics_up_to(block))
}

/// Returns how long a hold waits for the next report.
fn patience(shared: &Shared) -> Duration {
    let mean_wait = shared.pacing.lock().wait();
    (mean_wait * PATIENCE_PER_WAIT).max(MIN_PATIENCE).min(max_hold(shared))
}

/// Returns how long a hold may take while reports arrive. Its records would wait about as long in the queue.
fn max_hold(shared: &Shared) -> Duration {
    MAX_HOLD.min(shared.settings.delivery_timeout / HOLDS_PER_DELIVERY_TIMEOUT)
}
