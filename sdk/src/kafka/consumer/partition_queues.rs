//! One prefetch queue for each assigned partition, separate from the consumer's event queue.
//!
//! Pausing a partition only stops reading its queue. librdkafka stops fetching when the queue is full, and the prefetched
//! records are kept. Its own pause would discard them and fetch them again.
//!
//! A partition that stays paused is *parked*: paused in librdkafka as well. Each queued record keeps its whole fetch
//! response in memory, including records of other partitions, so a slow trickle would retain one response per record.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use rdkafka::client::ClientContext;

use super::{fetch_error::FetchError, records::next_records};
use crate::{
    engine::{Records, Start},
    kafka::ffi::{Client, Messages, Wake, WatchedQueue},
};

/// How long a paused partition keeps its prefetched records. Fast handlers catch up sooner, and for slow ones the cost of a
/// refetch is negligible.
const PARK_AFTER: Duration = Duration::from_secs(2);
/// Most pauses for backpressure end sooner than this, and are not checked for records.
const EMPTY_CHECK_AFTER: Duration = Duration::from_millis(100);

/// Reports that a poll has something to do: to the poll that is waiting, and to the caller that is not polling.
#[derive(Default)]
pub(super) struct PollWaker {
    is_woken: Mutex<bool>,
    changed: Condvar,
    caller: Mutex<Option<Waker>>,
}

impl PollWaker {
    pub(super) fn set_caller(&self, waker: Waker) {
        *self.caller.lock() = Some(waker);
    }

    pub(super) fn waker(self: &Arc<Self>) -> Waker {
        Waker::from(Arc::clone(self))
    }

    /// Waits for a wake-up, or consumes one since the last wait. Returns `false` at the deadline.
    pub(super) fn wait(&self, deadline: Instant) -> bool {
        let mut is_woken = self.is_woken.lock();
        if Instant::now() < deadline {
            self.changed.wait_while_until(&mut is_woken, |is_woken| !*is_woken, deadline);
        }
        std::mem::take(&mut *is_woken)
    }

    pub(super) fn notify(&self) {
        *self.is_woken.lock() = true;
        self.changed.notify_one();
        if let Some(caller) = &*self.caller.lock() {
            caller.wake_by_ref();
        }
    }
}

impl Wake for PollWaker {
    fn wake(&self) {
        self.notify();
    }
}

impl std::task::Wake for PollWaker {
    fn wake(self: Arc<Self>) {
        self.notify();
    }
}

/// Marks one partition as ready, so that a poll reads only those queues.
struct PartitionWaker {
    /// The queue may have records. Set when it becomes non-empty.
    is_ready: AtomicBool,
    poll_waker: Arc<PollWaker>,
}

impl Wake for PartitionWaker {
    fn wake(&self) {
        self.is_ready.store(true, Ordering::Release);
        self.poll_waker.notify();
    }
}

struct PartitionQueue {
    queue: WatchedQueue<PartitionWaker>,
    waker: Arc<PartitionWaker>,
    state: QueueState,
    /// The next offset to deliver, or `None` while only librdkafka knows it.
    next: Cell<Option<i64>>,
    /// The last batch held an error, so librdkafka's position may be past records that were not delivered.
    failed: Cell<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum QueueState {
    Active,
    /// The queue is not read. Its records have waited since this time at most.
    Paused(Instant),
    /// Paused in librdkafka, which has discarded the prefetched records.
    Parked,
}

#[derive(Default)]
pub(super) struct PartitionQueues {
    pub(super) poll_waker: Arc<PollWaker>,
    // Only the poll loop locks this. The client's context must be `Sync`.
    partitions: Mutex<BTreeMap<i32, PartitionQueue>>,
}

impl PartitionQueues {
    /// Creates active queues. Must be called before the partitions are fetched.
    pub(super) fn add(&self, client: &Client<impl ClientContext>, topic: &str, partitions: &[i32]) {
        // An existing handle refers to the same librdkafka queue, so it is dropped first.
        self.remove(partitions);
        for &partition in partitions {
            let waker = Arc::new(PartitionWaker {
                is_ready: AtomicBool::new(true),
                poll_waker: Arc::clone(&self.poll_waker),
            });
            let queue = WatchedQueue::of_partition(client, topic, partition, Arc::clone(&waker));
            // Without its own queue, the partition is delivered through the consumer's.
            if let Some(queue) = queue {
                let opened = PartitionQueue {
                    queue,
                    waker,
                    state: QueueState::Active,
                    next: Cell::new(None),
                    failed: Cell::new(false),
                };
                self.partitions.lock().insert(partition, opened);
            }
        }
    }

    /// Releases the queues of revoked partitions.
    pub(super) fn remove(&self, partitions: &[i32]) {
        for partition in partitions {
            let removed = self.partitions.lock().remove(partition);
            if let Some(PartitionQueue { queue, .. }) = removed {
                // The prefetched records are outdated, and librdkafka drops them only when the queue is read.
                queue.discard();
            }
        }
    }

    /// Releases all queues. None may outlive the client.
    pub(super) fn clear(&self) {
        self.partitions.lock().clear();
    }

    /// Records a start offset or a seek.
    pub(super) fn set_position(&self, partition: i32, to: Start) {
        if let Some(partition) = self.partitions.lock().get_mut(&partition) {
            partition.next.set(if let Start::At(offset) = to { Some(offset) } else { None });
        }
    }

    /// Stops reading these partitions' queues.
    pub(super) fn pause(&self, partitions: &[i32]) {
        let mut assigned = self.partitions.lock();
        for partition in partitions {
            if let Some(partition @ PartitionQueue { state: QueueState::Active, .. }) =
                assigned.get_mut(partition)
            {
                partition.state = QueueState::Paused(Instant::now());
            }
        }
    }

    /// Resumes reading. Returns the parked partitions with their next offsets, which the caller must resume in librdkafka.
    #[must_use]
    pub(super) fn resume(&self, partitions: &[i32]) -> Vec<(i32, Option<i64>)> {
        let mut assigned = self.partitions.lock();
        let mut parked = Vec::new();
        for number in partitions {
            if let Some(partition) = assigned.get_mut(number) {
                if partition.state == QueueState::Parked {
                    parked.push((*number, partition.next.get()));
                }
                partition.state = QueueState::Active;
            }
        }
        // A queue that filled while it was paused does not report its records again.
        self.poll_waker.notify();
        parked
    }

    /// Parks and returns the paused partitions whose records have waited for too long. The caller must pause them in librdkafka.
    /// `log_end` returns the high watermark of a partition's last fetch.
    #[must_use]
    pub(super) fn park(&self, now: Instant, log_end: impl Fn(i32) -> Option<i64>) -> Vec<i32> {
        let mut parked = Vec::new();
        for (number, partition) in self.partitions.lock().iter_mut() {
            let QueueState::Paused(since) = partition.state else { continue };
            let waited = now.saturating_duration_since(since);
            // The next offset must be known, because librdkafka's position also advances over errors.
            let Some(next) = partition.next.get().filter(|_| waited >= EMPTY_CHECK_AFTER) else { continue };
            // A queue without records may still hold librdkafka's control operations.
            if partition.queue.len() == 0 || log_end(*number) == Some(next) {
                // The target of a migration is paused long before its first record, and resumed soon after it.
                partition.state = QueueState::Paused(now);
            } else if waited >= PARK_AFTER {
                partition.state = QueueState::Parked;
                parked.push(*number);
            }
        }
        parked
    }

    /// Records that these partitions are paused in librdkafka.
    pub(super) fn mark_parked(&self, partitions: &[i32]) {
        let mut assigned = self.partitions.lock();
        for partition in partitions {
            if let Some(partition) = assigned.get_mut(partition) {
                partition.state = QueueState::Parked;
            }
        }
    }

    /// Frees the outdated records of parked partitions. librdkafka drops them only when the queue is read.
    pub(super) fn discard(&self, partitions: &[i32]) {
        let assigned = self.partitions.lock();
        for parked in partitions.iter().filter_map(|partition| assigned.get(partition)) {
            parked.queue.discard();
        }
    }

    #[cfg(all(test, feature = "testing"))]
    pub(super) fn prefetched(&self, partition: i32) -> usize {
        self.partitions.lock()[&partition].queue.len()
    }

    /// The assigned partitions, and whether each is parked.
    pub(super) fn assigned(&self) -> Vec<(i32, bool)> {
        self.partitions
            .lock()
            .iter()
            .map(|(number, partition)| (*number, partition.state == QueueState::Parked))
            .collect()
    }

    /// Whether a partition is active and everything fetched for it was delivered without an error.
    pub(super) fn is_drained(&self, partition: i32) -> bool {
        self.partitions.lock().get(&partition).is_some_and(|assigned| {
            assigned.state == QueueState::Active && !assigned.failed.get() && assigned.queue.len() == 0
        })
    }

    /// Makes the next poll read every queue.
    pub(super) fn mark_all_ready(&self) {
        for partition in self.partitions.lock().values() {
            partition.waker.is_ready.store(true, Ordering::Release);
        }
    }

    /// Takes up to `max` records, round-robin from the partition after `last`. The records before an error are still
    /// appended. A partition's records stay queued while `admit` refuses it.
    pub(super) fn take(
        &self,
        max: usize,
        last: &mut i32,
        into: &mut Vec<Records>,
        mut admit: impl FnMut(i32) -> bool,
    ) -> Result<(), FetchError> {
        let assigned = self.partitions.lock();
        let after = last.saturating_add(1);
        let mut left = max;
        for (&partition, from) in assigned.range(after..).chain(assigned.range(..after)) {
            while from.state == QueueState::Active
                && left > 0
                && from.waker.is_ready.swap(false, Ordering::AcqRel)
            {
                // An empty queue is not read: a record that arrives meanwhile would bypass `admit`.
                if from.queue.len() == 0 {
                    break;
                }
                if !admit(partition) {
                    from.waker.is_ready.store(true, Ordering::Release);
                    break;
                }
                *last = partition;
                left -= from.take(left, into)?;
            }
        }
        Ok(())
    }
}

impl PartitionQueue {
    /// Returns the number of messages taken.
    fn take(&self, max: usize, into: &mut Vec<Records>) -> Result<usize, FetchError> {
        let wanted = max.min(Messages::MAX);
        let messages = self.queue.take(wanted);
        // Only a drained queue wakes us for its next message.
        if messages.len() == wanted {
            self.waker.is_ready.store(true, Ordering::Release);
        }
        let errors = messages.iter().enumerate().filter_map(|(index, it)| Some((index, FetchError::of(it)?)));
        // The first error that skips a batch, or else the first of any kind.
        let error = errors.min_by_key(|(_, error)| !error.skips_batch());
        // Delivering the messages after a skipped batch would commit past it.
        let end = error
            .as_ref()
            .filter(|(_, error)| error.skips_batch())
            .map_or(messages.len(), |(index, _)| *index);
        let mut records = messages.iter().take(end).filter(|message| message.error().is_none());
        if let Some(last) = records.clone().last() {
            self.next.set(Some(last.offset() + 1));
            self.failed.set(false);
        }
        into.extend(std::iter::from_fn(|| next_records(&mut records)));
        let Some((_, mut error)) = error else { return Ok(messages.len()) };
        self.failed.set(true);
        if error.skips_batch() {
            // Reading may have started inside the batch.
            error.offset = self.next.get().unwrap_or(error.offset);
        }
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[test]
    fn a_wake_before_the_wait_is_not_lost() {
        let poll_waker = PollWaker::default();
        poll_waker.wake();
        poll_waker.wake();
        assert!(poll_waker.wait(soon()));
        assert!(!poll_waker.wait(Instant::now()), "heard once");
    }

    #[test]
    fn a_wake_ends_a_wait() {
        let poll_waker = Arc::new(PollWaker::default());
        let is_ready = Arc::clone(&poll_waker);
        let waiter = thread::spawn(move || is_ready.wait(soon()));
        poll_waker.wake();
        assert!(waiter.join().unwrap());
    }
}
