//! Divides one topic's records among the clients, and holds them while its partitions change clients.

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, Ordering},
    },
    time::Instant,
};

use parking_lot::Mutex;
use zms_core::metadata::name::TopicName;

use super::Shared;
use crate::{
    engine::{EngineError, FailureKind, Outcome, OversizedBatch, RecordBlock},
    kafka::{
        error::failure,
        ffi::{BatchLimits, Rotation},
        producer::KafkaProducer,
    },
    message::MessageRef,
};

type Refusals = Vec<(usize, EngineError)>;

/// A topic that has been sent to while its producer is wide.
pub(super) struct WideTopic {
    pub(super) name: TopicName,
    /// The highest partition count that the first client has received. Like librdkafka's, it never falls.
    pub(super) partitions: Arc<AtomicI32>,
    /// A client has refused a record, so the topic may have changed.
    pub(super) is_outdated: AtomicBool,
    /// Locked while a block is enqueued, so that no block is on its way once a hold has begun.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    layout: Layout,
    /// The blocks that wait for a change of the layout.
    held: Option<VecDeque<Arc<dyn RecordBlock>>>,
    rotation: Rotation,
    /// In ascending order.
    leaderless: Vec<i32>,
}

/// The client of each partition. Without owners, the first client gets all records and partitions them.
#[derive(Default)]
pub(super) struct Layout {
    /// Positions in `clients`. Further partitions belong to the first client.
    pub(super) owners: Vec<usize>,
    pub(super) clients: Arc<Vec<Arc<KafkaProducer>>>,
}

/// The action to take on the held blocks when a hold ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    Send,
    /// A broker has rejected an earlier batch as too large, and they must not overtake its records.
    Return,
}

impl WideTopic {
    pub(super) fn new(name: TopicName, partitions: Arc<AtomicI32>) -> Self {
        Self { name, partitions, is_outdated: AtomicBool::new(false), state: Mutex::default() }
    }

    /// Enqueues or holds a valid block, and returns the refused records in order.
    pub(super) fn produce(&self, shared: &Shared, block: &Arc<dyn RecordBlock>) -> Refusals {
        let mut state = self.state.lock();
        let Some(held) = &mut state.held else { return self.enqueue(shared, &mut state, block) };
        shared.held.fetch_add(block.records().len(), Ordering::SeqCst);
        held.push_back(Arc::clone(block));
        Vec::new()
    }

    /// Makes new blocks wait until [`release`](Self::release), unless the producer is closed.
    pub(super) fn hold(&self, shared: &Shared) {
        let mut state = self.state.lock();
        if !shared.is_closed() {
            state.held.get_or_insert_default();
        }
    }

    /// Changes the layout of a held topic that has no record in any client. Returns `false` if the producer
    /// is closed, because a close releases the blocks to their previous clients.
    pub(super) fn switch(&self, shared: &Shared, layout: Layout) -> bool {
        let mut state = self.state.lock();
        let is_open = !shared.is_closed();
        if is_open {
            state.layout = layout;
        }
        is_open
    }

    /// Ends a hold. The lock is taken for each block, so that a sender never waits for all of them.
    pub(super) fn release(&self, shared: &Shared, release: Release) {
        loop {
            let mut state = self.state.lock();
            let Some(block) = state.held.as_mut().and_then(VecDeque::pop_front) else {
                state.held = None;
                return;
            };
            let count = block.records().len();
            let is_sent = release == Release::Send && !block.is_recalled();
            let refused = if is_sent { self.enqueue(shared, &mut state, &block) } else { Vec::new() };
            drop(state);
            // A panic in a callback must not keep the other blocks waiting. The panic hook has reported it.
            let _ = catch_unwind(AssertUnwindSafe(|| match release {
                Release::Send => fail(block, refused),
                Release::Return => return_as_oversized(&block),
            }));
            shared.held.fetch_sub(count, Ordering::SeqCst);
        }
    }

    /// Returns the held blocks. Every other block that was accepted is in a client when this returns.
    pub(super) fn held(&self) -> Vec<Arc<dyn RecordBlock>> {
        self.state.lock().held.iter().flatten().cloned().collect()
    }

    pub(super) fn has_leaderless(&self) -> bool {
        !self.state.lock().leaderless.is_empty()
    }

    pub(super) fn set_leaderless(&self, partitions: Vec<i32>) {
        self.state.lock().leaderless = partitions;
    }

    fn enqueue(&self, shared: &Shared, state: &mut State, block: &Arc<dyn RecordBlock>) -> Refusals {
        if state.layout.owners.is_empty() {
            return shared.first.enqueue(&self.name, block, None);
        }
        let records = block.records();
        let count = self.partitions.load(Ordering::SeqCst);
        let mut refused = Vec::new();
        let mut placed = Vec::with_capacity(records.len());
        let mut keyless = None;
        let load = (records.len(), records.size());
        for index in 0..records.len() {
            match required_partition(shared, &records.get(index), count) {
                Ok(Some(partition)) => placed.push((index, partition)),
                Ok(None) => {
                    let rotate = || state.rotate(load, shared.settings.keyless, count);
                    let partition = *keyless.get_or_insert_with(rotate);
                    placed.push((index, partition));
                }
                Err(error) => refused.push((index, error)),
            }
        }
        let Layout { owners, clients } = &state.layout;
        let owner = |(_, partition): &(usize, i32)| {
            usize::try_from(*partition).ok().and_then(|at| owners.get(at)).copied().unwrap_or(0)
        };
        // The sort is stable, so each partition keeps its order.
        placed.sort_by_key(|record| (owner(record), record.1));
        for part in placed.chunk_by(|one, next| owner(one) == owner(next)) {
            refused.extend(clients[owner(&part[0])].enqueue(&self.name, block, Some(part)));
        }
        if !refused.is_empty() {
            self.is_outdated.store(true, Ordering::Relaxed);
            refused.sort_by_key(|(index, _)| *index);
        }
        refused
    }
}

impl State {
    /// Chooses the partition for the records of a block that may go to any. `load` has their number and size.
    fn rotate(&mut self, load: (usize, usize), limits: BatchLimits, count: i32) -> i32 {
        let choose = |preferred: Option<i32>| {
            let first = preferred.map_or_else(|| fastrand::i32(0..count), |partition| partition % count);
            let has_leader = |partition: &i32| self.leaderless.binary_search(partition).is_err();
            Some((first..count).chain(0..first).find(has_leader).unwrap_or(first))
        };
        self.rotation.add(load, limits, Instant::now(), choose).unwrap_or(0)
    }
}

/// Returns the partition that librdkafka would choose for a record, or `None` if it would choose at random.
fn required_partition(
    shared: &Shared,
    record: &MessageRef<'_>,
    count: i32,
) -> Result<Option<i32>, EngineError> {
    match (record.partition, &shared.partitioner) {
        (Some(partition), _) => Ok(Some(partition)),
        (None, Some(custom)) => record.key.map(|key| custom.partition(key, count)).transpose(),
        (None, None) => {
            Ok(shared.settings.partitioner.and_then(|builtin| builtin.partition(record.key, count)))
        }
    }
}

fn fail(block: Arc<dyn RecordBlock>, refused: Refusals) {
    if !refused.is_empty() {
        let outcomes: Vec<_> =
            refused.into_iter().map(|(index, error)| (index, Outcome::NotSent(error))).collect();
        block.complete(&outcomes);
    }
}

fn return_as_oversized(block: &Arc<dyn RecordBlock>) {
    for index in (0..block.records().len()).take_while(|_| !block.is_recalled()) {
        let error = failure(FailureKind::Other, "the broker has rejected a batch of the topic as too large");
        let outcome = Outcome::Returned(error, Box::new(block.records().message(index)));
        Arc::clone(block)
            .complete_oversized((index, outcome), OversizedBatch { bytes: None, partition: Some(-1) });
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, time::Duration};

    use super::*;

    #[test]
    fn records_without_a_key_go_to_each_partition_that_has_a_leader() {
        let mut state = State { leaderless: vec![1, 4], ..State::default() };
        let limits = BatchLimits { records: 1, bytes: 1000, linger: Duration::from_secs(60) };
        let chosen: BTreeSet<_> = (0..20).map(|_| state.rotate((1, 10), limits, 5)).collect();
        assert_eq!(chosen, [0, 2, 3].into());
    }
}
