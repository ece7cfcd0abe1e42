//! Where a consumer's messages wait: one queue for each partition held, apart from the consumer's events.
//!
//! A partition that must not flow is just not taken from. Its fetcher stops by itself when its queue is full, and what
//! was fetched ahead is kept; librdkafka's own pause throws it away, to be fetched once more.
//!
//! One that must not flow for long is paused after all: a message that waits keeps the broker's whole answer in memory,
//! other partitions' messages in it included, and trickling ones keep one answer each.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use rdkafka::client::{Client, ClientContext};

use super::{fetch_error::FetchError, records::next_records};
use crate::{
    engine::{Records, Start},
    kafka::ffi::{Messages, Wake, WatchedQueue},
};

/// How long a partition keeps what was fetched ahead although it must not flow. Longer than fast handlers need to make
/// room, and short against the time in which slow ones use up what is fetched again.
const PARK_AFTER: Duration = Duration::from_secs(2);

/// Rings when there is something for the poll thread to do.
#[derive(Default)]
pub(super) struct PollWaker {
    is_woken: Mutex<bool>,
    changed: Condvar,
}

impl PollWaker {
    /// Waits until it rings, also if it has done so since the last wait; `false` at the deadline.
    pub(super) fn wait(&self, deadline: Instant) -> bool {
        let mut is_woken = self.is_woken.lock();
        self.changed.wait_while_until(&mut is_woken, |is_woken| !*is_woken, deadline);
        std::mem::take(&mut *is_woken)
    }
}

impl Wake for PollWaker {
    fn wake(&self) {
        *self.is_woken.lock() = true;
        self.changed.notify_one();
    }
}

/// Remembers which partition rang, so that only those are looked at.
struct PartitionWaker {
    /// There may be messages. Set when one enters the empty queue.
    is_ready: AtomicBool,
    poll_waker: Arc<PollWaker>,
}

impl Wake for PartitionWaker {
    fn wake(&self) {
        self.is_ready.store(true, Ordering::Release);
        self.poll_waker.wake();
    }
}

struct PartitionQueue {
    queue: WatchedQueue<PartitionWaker>,
    waker: Arc<PartitionWaker>,
    state: QueueState,
    /// Where reading goes on; `None` while only the library knows.
    next: Cell<Option<i64>>,
    /// The last batch held an error, so librdkafka's position may be past records that were not delivered.
    failed: Cell<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum QueueState {
    Active,
    /// Not taken from since then.
    Paused(Instant),
    /// Paused in the library, which has thrown away what was fetched ahead.
    Parked,
}

/// A partition that is to be resumed in the library, and where reading goes on.
pub(super) type Unparked = (i32, Option<i64>);

#[derive(Default)]
pub(super) struct PartitionQueues {
    pub(super) poll_waker: Arc<PollWaker>,
    // Held by the poll thread alone; the lock only makes it fit into the client's shared context.
    partitions: Mutex<BTreeMap<i32, PartitionQueue>>,
}

impl PartitionQueues {
    /// Gives these partitions queues, open ones. To be called before they are fetched.
    pub(super) fn add<C: ClientContext>(&self, client: &Client<C>, topic: &str, partitions: &[i32]) {
        // One that is held already gives up its queue first: both are the same one below.
        self.remove(partitions);
        for &partition in partitions {
            let waker = Arc::new(PartitionWaker {
                is_ready: AtomicBool::new(true),
                poll_waker: Arc::clone(&self.poll_waker),
            });
            let queue = WatchedQueue::of_partition(client, topic, partition, Arc::clone(&waker));
            // Without a queue of its own it is delivered through the consumer's.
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

    /// Lets go of the queues of partitions that are held no longer.
    pub(super) fn remove(&self, partitions: &[i32]) {
        for partition in partitions {
            let removed = self.partitions.lock().remove(partition);
            if let Some(PartitionQueue { queue, .. }) = removed {
                // What was fetched ahead is outdated by now and falls away when it is asked for.
                queue.discard();
            }
        }
    }

    /// Lets go of all queues: none may outlive the client.
    pub(super) fn clear(&self) {
        self.partitions.lock().clear();
    }

    /// Where partitions that were just added start.
    pub(super) fn set_starts(&self, starts: &[(i32, Start)]) {
        for (partition, start) in starts {
            self.set_position(*partition, *start);
        }
    }

    /// Reading goes on elsewhere.
    pub(super) fn set_position(&self, partition: i32, to: Start) {
        if let Some(partition) = self.partitions.lock().get_mut(&partition) {
            partition.next.set(if let Start::At(offset) = to { Some(offset) } else { None });
        }
    }

    /// Keeps these partitions' messages where they are.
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

    /// Lets these partitions flow. Those that were parked have to be resumed.
    #[must_use]
    pub(super) fn resume(&self, partitions: &[i32]) -> Vec<Unparked> {
        let mut assigned = self.partitions.lock();
        let mut parked = Vec::new();
        for number in partitions {
            if let Some(partition) = assigned.get_mut(number) {
                parked.extend(
                    (partition.state == QueueState::Parked).then_some((*number, partition.next.get())),
                );
                partition.state = QueueState::Active;
            }
        }
        parked
    }

    /// Parks the partitions that have kept messages for too long. They have to be paused.
    #[must_use]
    pub(super) fn park(&self, now: Instant) -> Vec<i32> {
        let mut parked = Vec::new();
        for (number, partition) in self.partitions.lock().iter_mut() {
            if partition.is_overdue(now) {
                partition.state = QueueState::Parked;
                parked.push(*number);
            }
        }
        parked
    }

    /// These partitions are paused in the library.
    pub(super) fn mark_parked(&self, partitions: &[i32]) {
        let mut assigned = self.partitions.lock();
        for partition in partitions {
            if let Some(partition) = assigned.get_mut(partition) {
                partition.state = QueueState::Parked;
            }
        }
    }

    /// Lets go of what was fetched ahead of partitions that have been paused: it is outdated, but the library keeps it
    /// until it is asked for.
    pub(super) fn discard(&self, partitions: &[i32]) {
        let assigned = self.partitions.lock();
        partitions
            .iter()
            .filter_map(|partition| assigned.get(partition))
            .for_each(|assigned| assigned.queue.discard());
    }

    /// Messages fetched ahead of a partition.
    #[cfg(all(test, feature = "testing"))]
    pub(super) fn fetched_ahead(&self, partition: i32) -> usize {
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

    /// Whether a partition is open and everything fetched for it was delivered without an error.
    pub(super) fn is_drained(&self, partition: i32) -> bool {
        self.partitions.lock().get(&partition).is_some_and(|assigned| {
            assigned.state == QueueState::Active && !assigned.failed.get() && assigned.queue.len() == 0
        })
    }

    /// Has every queue looked at next time, whether it knocked or not.
    pub(super) fn mark_all_ready(&self) {
        for partition in self.partitions.lock().values() {
            partition.waker.is_ready.store(true, Ordering::Release);
        }
    }

    /// Takes what is there, up to `max`, beginning with the partitions after `last`, the one that came last the time
    /// before. An error comes alone, or with the records before it. Records stay queued while `admit` refuses their
    /// partition.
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
    /// Whether it is closed for long and holds something. Where reading goes on must be known: the library's own idea
    /// of it also moves with errors.
    fn is_overdue(&self, now: Instant) -> bool {
        let QueueState::Paused(since) = self.state else { return false };
        now.saturating_duration_since(since) >= PARK_AFTER
            && self.next.get().is_some()
            && self.queue.len() > 0
    }

    /// How many were taken.
    fn take(&self, max: usize, into: &mut Vec<Records>) -> Result<usize, FetchError> {
        let wanted = max.min(Messages::MAX);
        let messages = self.queue.take(wanted);
        // A queue that was emptied knocks at the next message; one that was not does not.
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
        let mut records = messages.iter().take(end).filter(|message| !message.is_error());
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
    use std::{thread, time::Duration};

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
