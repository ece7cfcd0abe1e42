//! The poll thread's side of the worker pool: sorts fetched batches into lanes and queues them.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    io,
    num::NonZeroUsize,
    sync::Arc,
    time::{Duration, Instant},
};

use zms_core::consumer::run_queue::RunQueue;

use super::{
    batch_slice::{BatchSlice, BufferedBatch, Entry, Lane},
    delayed::{Delayed, DueRule},
    lanes::{BatchSize, Lanes},
    outcome_processor::OutcomeProcessor,
    retry_scheduler,
    retry_store::RetryStore,
    runner::Runner,
    shared::PoolState,
    waiting_batches::WaitingBatches,
};
use crate::{
    consumer::{
        options::ordering::Ordering,
        partition::{assigned::NotDue, epoch::PartitionEpoch, pauses::Pauses},
    },
    engine::Records,
    util::{clock::unix_ms, timeout::bounded},
};

/// Enough shards that two workers rarely contend for one.
const KEY_SHARDS: usize = 64;
/// Unless partitions are bound to workers, one partition can occupy many, so no more idle ones are reported.
const MAX_UNBOUND_IDLE: usize = 8;

/// The settings of a subscription's pools.
#[derive(Clone)]
pub(crate) struct PoolConfig {
    pub(crate) ordering: Ordering,
    pub(crate) work_stealing: bool,
    pub(crate) batch_size: BatchSize,
    /// How long a message may wait for a fuller batch.
    pub(crate) batch_wait: Duration,
    /// `None` if every message is due at once.
    pub(crate) due_rule: Option<DueRule>,
    pub(crate) pauses: Arc<Pauses>,
    pub(crate) runner: Arc<dyn Runner>,
    pub(crate) processor: Arc<OutcomeProcessor>,
}

/// The workers and queued messages of one topic on one cluster. A pool outlives a replaced client, which preserves each
/// partition's order across the replacement. It is never shared with another cluster or topic.
///
/// Queuing never waits for a handler. The buffer limits bound the queues instead: a batch counts against them until it
/// is dropped, and the poll thread pauses fetching when they are reached.
///
/// Lock order: run queue, lanes, partition progress.
pub(crate) struct Pool {
    pub(super) shared: Arc<PoolState>,
    ordering: Ordering,
    binds_partitions: bool,
    batch_size: BatchSize,
    key_hasher: RandomState,
    /// Whether a key has one lane for all partitions. In a retry topic, it would otherwise occupy a worker
    /// for each partition, and all but one of them would wait for its lock.
    has_keys_across_partitions: bool,
    /// Empty between dispatches.
    batches: Vec<BufferedBatch>,
    delayed: Option<Delayed>,
    /// `None` unless batches wait for more messages.
    waiting: Option<WaitingBatches>,
    ready: Vec<Entry>,
    /// The batch of unordered messages being assembled. Empty between dispatches.
    unordered: Vec<BatchSlice>,
    wake: Vec<usize>,
    /// Assignments of earlier clients that still had running handlers.
    orphans: Vec<Arc<PartitionEpoch>>,
}

impl Pool {
    pub(crate) fn start(config: &PoolConfig, workers: NonZeroUsize) -> io::Result<Self> {
        let (queue, lanes) = match config.ordering {
            Ordering::Key => (RunQueue::default(), Lanes::new(Lane::Key, KEY_SHARDS)),
            // Any worker preserves the order, because a lane is either queued once or running, never both.
            Ordering::Partition if config.work_stealing => {
                (RunQueue::unbatched(), Lanes::new(Lane::StealablePartition, 1))
            }
            Ordering::Partition | Ordering::Unordered => {
                (RunQueue::default(), Lanes::new(Lane::Partition, 1))
            }
        };
        let (runner, processor) = (Arc::clone(&config.runner), Arc::clone(&config.processor));
        let pool = Self {
            shared: PoolState::new(
                runner,
                processor,
                queue,
                lanes,
                Arc::clone(&config.pauses),
                config.batch_size,
            ),
            ordering: config.ordering,
            binds_partitions: config.ordering == Ordering::Partition && !config.work_stealing,
            batch_size: config.batch_size,
            key_hasher: RandomState::new(),
            has_keys_across_partitions: matches!(config.due_rule, Some(DueRule::Retry(..))),
            batches: Vec::new(),
            delayed: config.due_rule.clone().map(Delayed::new),
            waiting: match config.batch_size {
                BatchSize::UpTo(max) if !config.batch_wait.is_zero() => {
                    Some(WaitingBatches::new(max, config.batch_wait))
                }
                BatchSize::UpTo(_) | BatchSize::One => None,
            },
            ready: Vec::new(),
            unordered: Vec::new(),
            wake: Vec::new(),
            orphans: Vec::new(),
        };
        pool.shared.resize(workers)?;
        Ok(pool)
    }

    /// Gives each newly assigned partition a worker. `partitions` is the whole assignment.
    pub(crate) fn place(&self, partitions: &[i32]) {
        self.shared.queue.place(&partitions.iter().map(|it| it.unsigned_abs() as usize).collect());
    }

    /// Returns, for each idle worker, those of `partitions` that it could handle.
    pub(crate) fn of_idle_workers(&self, partitions: &[i32]) -> Vec<Vec<i32>> {
        let queue = &self.shared.queue;
        let mut idle: BTreeMap<usize, Vec<i32>> =
            queue.idle_workers().into_iter().map(|it| (it, Vec::new())).collect();
        if !self.binds_partitions {
            return vec![partitions.to_vec(); idle.len().min(partitions.len()).min(MAX_UNBOUND_IDLE)];
        }
        for &partition in partitions {
            if let Some(own) = idle.get_mut(&queue.worker_of(partition.unsigned_abs() as usize)) {
                own.push(partition);
            }
        }
        idle.into_values().collect()
    }

    /// Adds a batch for the next [`submit`](Self::submit).
    pub(crate) fn add(&mut self, batch: BufferedBatch) {
        self.batches.push(batch);
    }

    /// Queues the added batches and wakes workers.
    pub(crate) fn submit(&mut self) {
        let mut batches = std::mem::take(&mut self.batches);
        for batch in batches.drain(..) {
            let slice = BatchSlice::whole(batch);
            match &mut self.delayed {
                Some(delayed) => delayed.add(slice, unix_ms()),
                None => self.add_due(slice),
            }
        }
        self.batches = batches;
        self.queue_ready();
    }

    /// Queues the messages whose pause has ended.
    pub(crate) fn submit_resumed(&mut self) {
        self.ready.extend(self.shared.paused.take_resumed());
        self.queue_ready();
    }

    /// Returns the subscription's retry topic, if it has one.
    pub(crate) fn retry_store(&self) -> Option<&Arc<RetryStore>> {
        self.shared.processor.publisher.retries.as_ref()
    }

    /// Says whether a migration, a switch or a barrier waits for the delayed messages.
    pub(crate) fn set_urgent(&mut self, is_urgent: bool) {
        if let Some(delayed) = &mut self.delayed {
            delayed.is_urgent = is_urgent;
        }
    }

    /// Finds the first of the fetched records that must be fetched again later.
    pub(crate) fn first_not_due(&self, records: &Records) -> Option<NotDue> {
        self.delayed.as_ref()?.first_not_due(records, unix_ms())
    }

    /// Passes on the delayed messages that are due. Returns the time at which the next one is.
    pub(crate) fn submit_due(&mut self, is_paused: impl Fn(i32) -> bool) -> Option<Instant> {
        for slice in self.delayed.as_mut()?.take_due(unix_ms(), &is_paused) {
            // A retry that is only stored again needs no worker, and must not wait for one.
            match slice.split_dead_letter() {
                Ok((retry, pending, _)) => {
                    retry_scheduler::publish_unordered(&self.shared, retry, pending, None);
                }
                Err(slice) => self.add_due(slice),
            }
        }
        self.queue_ready();
        Some(Instant::now() + bounded(self.delayed.as_ref()?.next_wait(unix_ms(), is_paused)?))
    }

    /// Returns whether all `buffered` messages are delayed, so that the workers have none.
    pub(crate) fn delays_all(&self, buffered: usize) -> bool {
        self.delayed.as_ref().is_some_and(|delayed| buffered > 0 && delayed.len() >= buffered)
    }

    fn add_due(&mut self, slice: BatchSlice) {
        match &mut self.waiting {
            Some(waiting) => waiting.add(slice, Instant::now()),
            None => self.add_slice(slice),
        }
    }

    /// Queues the waiting messages that fill a batch, have waited long enough, or belong to a partition for which
    /// `flush` returns `true`. Returns the time at which the next wait ends.
    pub(crate) fn submit_waiting(&mut self, flush: impl Fn(i32) -> bool) -> Option<Instant> {
        for slice in self.waiting.as_mut()?.take_ready(Instant::now(), flush) {
            self.add_slice(slice);
        }
        self.queue_ready();
        self.waiting.as_ref()?.next_due()
    }

    fn add_slice(&mut self, slice: BatchSlice) {
        match self.ordering {
            Ordering::Partition => {
                // Partition numbers are never negative.
                let id = u64::from(slice.assignment().partition.unsigned_abs());
                self.ready.extend(self.shared.lanes.append(id, slice));
            }
            Ordering::Key => slice.singles().for_each(|single| self.add_by_key(single)),
            Ordering::Unordered => self.add_unordered(slice),
        }
    }

    fn queue_ready(&mut self) {
        self.end_batch();
        if !self.ready.is_empty() {
            self.shared.queue.put(&mut self.ready, &mut self.wake);
            self.shared.wake(&mut self.wake);
        }
    }

    /// Frees the queued messages of stopped assignments and returns their number.
    pub(crate) fn purge(&mut self) -> usize {
        self.shared.purge()
            + self.delayed.as_mut().map_or(0, Delayed::purge)
            + self.waiting.as_mut().map_or(0, WaitingBatches::purge)
    }

    /// Takes over the assignments of a closed client whose handlers are still running.
    pub(crate) fn adopt_running(&mut self, orphans: Vec<Arc<PartitionEpoch>>) {
        self.orphans.retain(|assignment| assignment.running() > 0);
        self.orphans.extend(orphans);
    }

    /// Returns `true` while handlers of earlier clients are running.
    pub(crate) fn is_running(&self) -> bool {
        self.orphans.iter().any(|assignment| assignment.running() > 0)
    }

    /// Waits until `deadline` for the handlers of earlier clients. Returns the number still running.
    pub(crate) fn drain(&self, deadline: Instant) -> usize {
        let late = self.orphans.iter().filter(|assignment| !assignment.drained_by(deadline));
        late.map(|assignment| assignment.running()).sum()
    }

    /// Cancels async handlers. Blocking handlers cannot be cancelled.
    pub(crate) fn abort(&self) {
        self.shared.abort();
    }

    fn add_by_key(&mut self, slice: BatchSlice) {
        let partition = if self.has_keys_across_partitions { 0 } else { slice.assignment().partition };
        let hash = slice.key().map(|key| Lane::key_id(partition, self.key_hasher.hash_one((partition, key))));
        match hash {
            Some(hash) => self.ready.extend(self.shared.lanes.append(hash, slice)),
            None => self.add_to_batch(slice),
        }
    }

    fn add_unordered(&mut self, slice: BatchSlice) {
        match self.batch_size {
            BatchSize::One => self.ready.extend(slice.singles().map(Entry::One)),
            BatchSize::UpTo(_) => self.add_to_batch(slice),
        }
    }

    /// Adds unordered messages to the batch being assembled.
    fn add_to_batch(&mut self, mut slice: BatchSlice) {
        let BatchSize::UpTo(limit) = self.batch_size else {
            self.ready.push(Entry::One(slice));
            return;
        };
        if self.unordered.first().is_some_and(|first| !Arc::ptr_eq(first.assignment(), slice.assignment())) {
            self.end_batch();
        }
        loop {
            let capacity = limit.get() - self.unordered.iter().map(BatchSlice::len).sum::<usize>();
            let part = slice.split(capacity);
            let full = part.is_some() || slice.len() == capacity;
            let more = part.is_some();
            self.unordered.push(part.unwrap_or_else(|| slice.clone()));
            if full {
                self.end_batch();
            }
            if !more {
                return;
            }
        }
    }

    fn end_batch(&mut self) {
        if !self.unordered.is_empty() {
            self.ready.push(Entry::Many(std::mem::take(&mut self.unordered)));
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
