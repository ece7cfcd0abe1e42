//! The poll thread's choice between sorting a batch into key lanes and queuing it whole.

use std::{
    collections::{BTreeMap, btree_map},
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    batch_slice::{BatchSlice, Entry},
    shared::PoolState,
    unsorted::UnsortedQueue,
};

/// How often the poll thread looks for slow calls while there are unsorted messages.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Sorting a smaller batch costs less than waking the poll thread for a check.
const MIN_MESSAGES: usize = 16;

/// The partitions that have an [`UnsortedQueue`]. A partition's messages bypass its queue only after it was emptied.
#[derive(Default)]
pub(super) struct UnsortedPartitions {
    queues: BTreeMap<i32, Arc<UnsortedQueue>>,
    /// `None` while there are no queues.
    next_check: Option<Instant>,
}

impl UnsortedPartitions {
    /// Queues the messages of a batch, and adds the new entries for the run queue to `ready`.
    pub(super) fn add(&mut self, pool: &PoolState, slice: BatchSlice, ready: &mut Vec<Entry>) {
        let is_fast = pool.speed.is_fast();
        match self.queues.entry(slice.assignment().partition) {
            btree_map::Entry::Occupied(queue) if is_fast => ready.extend(queue.get().push(slice)),
            btree_map::Entry::Occupied(queue) => {
                queue.remove().sort(pool, ready);
                pool.sort(&slice, ready);
            }
            btree_map::Entry::Vacant(queue) if is_fast && slice.len() >= MIN_MESSAGES => {
                ready.extend(queue.insert(Arc::default()).push(slice));
            }
            btree_map::Entry::Vacant(_) => pool.sort(&slice, ready),
        }
    }

    /// Checks the queues if that is due. Returns the time of the next check.
    pub(super) fn check(
        &mut self,
        pool: &PoolState,
        clock: impl FnOnce() -> Instant,
        ready: &mut Vec<Entry>,
    ) -> Option<Instant> {
        if !self.queues.is_empty() {
            let now = clock();
            if self.next_check.is_none_or(|due| due <= now) {
                self.queues.retain(|_, queue| queue.check(pool, ready));
                self.next_check = Some(now + CHECK_INTERVAL);
            }
        }
        self.next_check.take_if(|_| self.queues.is_empty());
        self.next_check
    }

    /// Drops the waiting messages of stopped assignments and returns their number.
    pub(super) fn purge(&self) -> usize {
        self.queues.values().map(|queue| queue.purge()).sum()
    }
}
