//! The way from the poll thread to the handlers, and the workers that call them.

use std::{
    hash::{BuildHasher, RandomState},
    io,
    num::NonZeroUsize,
    sync::Arc,
    time::Instant,
};

use zms_core::consumer::run_queue::RunQueue;

use super::{
    batch_slice::{BatchSlice, BufferedBatch, Entry, Lane},
    handlers::BatchSize,
    lanes::{Grab, Lanes},
    outcome_processor::OutcomeProcessor,
    runner::Runner,
    shared::Shared,
};
use crate::consumer::{options::ordering::Ordering, partition::epoch::PartitionEpoch};

/// Spread of the keys' locks: enough that two workers seldom want the same one.
const KEY_SHARDS: usize = 64;

/// What pools are made by.
#[derive(Clone)]
pub(crate) struct PoolConfig {
    pub(crate) ordering: Ordering,
    pub(crate) work_stealing: bool,
    pub(crate) portion: BatchSize,
    pub(crate) runner: Arc<dyn Runner>,
    pub(crate) conduct: Arc<OutcomeProcessor>,
}

/// The workers of one topic on one cluster, and what waits for them. Outlives a client that is replaced, so that the
/// order of a partition holds across the replacement, and is never shared with another cluster or topic.
///
/// Nothing here waits for a handler. What waits is bounded by the buffer limits: each item counts against them until it
/// is dropped, and at the limits the poll thread pauses fetching.
///
/// Locks are taken one at a time or in this order: run queue, strands, book of an assignment.
pub(crate) struct Pool {
    pub(super) shared: Arc<Shared>,
    ordering: Ordering,
    portion: BatchSize,
    keys: RandomState,
    /// Filled during one dispatch, empty between.
    items: Vec<BufferedBatch>,
    ready: Vec<Entry>,
    /// Messages without an order that wait for their batch to be full; empty between dispatches.
    loose: Vec<BatchSlice>,
    wake: Vec<usize>,
    /// Of clients before, whose handlers ran on.
    left: Vec<Arc<PartitionEpoch>>,
}

impl Pool {
    /// Starts `workers` workers.
    pub(crate) fn start(plan: &PoolConfig, workers: NonZeroUsize) -> io::Result<Self> {
        let (queue, strands) = match plan.ordering {
            Ordering::Key => (RunQueue::default(), Lanes::new(Lane::Key, KEY_SHARDS)),
            // Order does not depend on the worker: a strand is either queued once or running, never both.
            Ordering::Partition if plan.work_stealing => {
                (RunQueue::unbatched(), Lanes::new(Lane::StealablePartition, 1))
            }
            Ordering::Partition | Ordering::Unordered => {
                (RunQueue::default(), Lanes::new(Lane::Partition, 1))
            }
        };
        let grab = match plan.portion {
            BatchSize::One => Grab::Piece,
            BatchSize::UpTo(limit) => Grab::Messages(limit.get()),
        };
        let shared = Shared::new(Arc::clone(&plan.runner), Arc::clone(&plan.conduct), queue, strands, grab);
        let pool = Self {
            shared,
            ordering: plan.ordering,
            portion: plan.portion,
            keys: RandomState::new(),
            items: Vec::new(),
            ready: Vec::new(),
            loose: Vec::new(),
            wake: Vec::new(),
            left: Vec::new(),
        };
        pool.shared.resize(workers)?;
        Ok(pool)
    }

    /// Takes an item; [`send`](Self::send) hands over what was taken.
    pub(crate) fn add(&mut self, item: BufferedBatch) {
        self.items.push(item);
    }

    /// Hands over what was added.
    pub(crate) fn send(&mut self) {
        let mut items = std::mem::take(&mut self.items);
        for item in items.drain(..) {
            let item = Arc::new(item);
            match self.ordering {
                Ordering::Partition => {
                    // A partition's number is not negative; one that is would have a strand of its own all the same.
                    let id = u64::from(item.assignment.partition.unsigned_abs());
                    self.ready.extend(self.shared.strands.append(id, BatchSlice::whole(&item)));
                }
                Ordering::Key => BatchSlice::singles(&item).for_each(|piece| self.add_by_key(piece)),
                Ordering::Unordered => self.add_loose(&item),
            }
        }
        self.items = items;
        self.end_batch();
        if !self.ready.is_empty() {
            self.shared.queue.put(&mut self.ready, &mut self.wake);
            self.shared.ring(&mut self.wake);
        }
    }

    /// Drops what waits of stopped assignments, which would hold memory until its turn comes. How many messages.
    pub(crate) fn purge(&self) -> usize {
        self.shared.purge()
    }

    /// Handlers of these still run, and nobody else knows of them any more.
    pub(crate) fn remember(&mut self, left: Vec<Arc<PartitionEpoch>>) {
        self.left.retain(|assignment| assignment.running() > 0);
        self.left.extend(left);
    }

    /// Whether handlers run that clients before have left.
    pub(crate) fn is_running(&self) -> bool {
        self.left.iter().any(|assignment| assignment.running() > 0)
    }

    /// Waits for the handlers that clients before have left, until `deadline`; how many still run.
    pub(crate) fn drain(&self, deadline: Instant) -> usize {
        let late = self.left.iter().filter(|assignment| !assignment.drained_by(deadline));
        late.map(|assignment| assignment.running()).sum()
    }

    /// Cancels handlers that run as tasks; those on threads run on.
    pub(crate) fn abort(&self) {
        self.shared.abort();
    }

    fn add_by_key(&mut self, piece: BatchSlice) {
        let hash = piece.key().map(|key| self.keys.hash_one((piece.assignment().partition, key)));
        match hash {
            Some(hash) => self.ready.extend(self.shared.strands.append(hash, piece)),
            None => self.add_piece(piece),
        }
    }

    fn add_loose(&mut self, item: &Arc<BufferedBatch>) {
        match self.portion {
            BatchSize::One => self.ready.extend(BatchSlice::singles(item).map(Entry::One)),
            BatchSize::UpTo(_) => self.add_piece(BatchSlice::whole(item)),
        }
    }

    /// Adds messages without an order to the present batch.
    fn add_piece(&mut self, mut piece: BatchSlice) {
        let BatchSize::UpTo(limit) = self.portion else {
            self.ready.push(Entry::One(piece));
            return;
        };
        if self.loose.first().is_some_and(|first| !Arc::ptr_eq(first.assignment(), piece.assignment())) {
            self.end_batch();
        }
        loop {
            let room = limit.get() - self.loose.iter().map(BatchSlice::len).sum::<usize>();
            let part = piece.split(room);
            let full = part.is_some() || piece.len() == room;
            let more = part.is_some();
            self.loose.push(part.unwrap_or_else(|| piece.clone()));
            if full {
                self.end_batch();
            }
            if !more {
                return;
            }
        }
    }

    fn end_batch(&mut self) {
        if !self.loose.is_empty() {
            self.ready.push(Entry::Some(std::mem::take(&mut self.loose)));
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.shared.close();
    }
}

#[cfg(test)]
mod tests;
