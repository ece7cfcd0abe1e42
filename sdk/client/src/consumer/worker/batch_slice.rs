//! Fetched batches, and the slices of them that are queued for workers.

use std::sync::Arc;

use zms_core::consumer::{backpressure::Load, run_queue::Homed};

use crate::{
    consumer::{
        handler::{
            delivery::{Delivery, RecordBatch},
            outputs::Output,
            stored_retry::NextAttempt,
        },
        partition::epoch::PartitionEpoch,
    },
    engine::Record,
};

/// Messages fetched together from one partition. They share one allocation, so they count against the buffer limits
/// until the whole batch is dropped.
pub(crate) struct BufferedBatch {
    pub(crate) assignment: Arc<PartitionEpoch>,
    pub(crate) records: RecordBatch,
    pub(crate) load: Load,
}

impl Drop for BufferedBatch {
    fn drop(&mut self) {
        self.assignment.give_back(self.load);
    }
}

/// Consecutive messages of a batch. The batch lives until its last slice is dropped.
#[derive(Clone)]
pub(crate) struct BatchSlice {
    batch: Arc<BufferedBatch>,
    from: u32,
    to: u32,
    /// The next attempt number of the first message. The others have not been attempted.
    attempt: u32,
    /// Set if the first message must be dead-lettered.
    dead_letter: Option<Box<PendingDeadLetter>>,
    /// The slice has one message, which a batch handler must get by itself.
    is_isolated: bool,
}

/// Why a message is dead-lettered, and how often publishing it has failed.
#[derive(Debug, Clone)]
pub(crate) struct PendingDeadLetter {
    pub(super) reason: String,
    pub(super) failures: u32,
    /// Set if the message goes to the retry topic instead, which takes the same path.
    pub(super) retry: Option<NextAttempt>,
}

/// A message in a slice, with its attempt number.
#[derive(Clone, Copy)]
pub(crate) struct QueuedMessage<'a> {
    batch: &'a BufferedBatch,
    index: u32,
    /// Counted from the fetch.
    attempt: u32,
}

impl<'a> QueuedMessage<'a> {
    pub(crate) fn assignment(self) -> &'a Arc<PartitionEpoch> {
        &self.batch.assignment
    }

    #[inline]
    pub(crate) fn offset(self) -> i64 {
        self.batch.records.offset(self.index as usize)
    }

    pub(super) fn record(self) -> Record<'a> {
        self.batch.records.record(self.index as usize)
    }

    /// Returns what the retry topic has stored about the message.
    #[inline]
    pub(super) fn stored(self) -> NextAttempt {
        self.batch.records.next_attempt(self.index as usize)
    }

    /// Returns the attempt number, which includes the attempts before the message went to the retry topic.
    #[inline]
    pub(crate) fn attempt(self) -> u32 {
        self.attempt.saturating_add(self.stored().failed)
    }

    /// Takes the outputs of the call that has just ended.
    #[inline]
    pub(super) fn take_outputs(self) -> Vec<Output> {
        self.batch.records.take_outputs(self.index as usize, self.attempt())
    }

    #[inline]
    pub(crate) fn delivery(self) -> Delivery {
        self.batch.records.delivery(self.index as usize, self.attempt())
    }
}

impl BatchSlice {
    /// Returns a slice of the whole batch.
    pub(super) fn whole(batch: BufferedBatch) -> Self {
        // A batch has a few dozen messages.
        let to = u32::try_from(batch.records.len()).unwrap_or(u32::MAX);
        Self { batch: Arc::new(batch), from: 0, to, attempt: 1, dead_letter: None, is_isolated: false }
    }

    /// Returns one slice per message.
    pub(super) fn singles(&self) -> impl Iterator<Item = Self> {
        (0..self.len()).map(|nth| self.nth(nth))
    }

    /// Like [`singles`](Self::singles), but the messages are never batched again.
    pub(super) fn isolate(&self) -> impl Iterator<Item = Self> {
        self.singles().map(|single| Self { is_isolated: true, ..single })
    }

    pub(super) fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    pub(super) fn assignment(&self) -> &Arc<PartitionEpoch> {
        &self.batch.assignment
    }

    /// Returns the key of the first message.
    pub(super) fn key(&self) -> Option<&[u8]> {
        self.key_of(0)
    }

    pub(super) fn key_of(&self, nth: usize) -> Option<&[u8]> {
        self.batch.records.key(self.from as usize + nth)
    }

    pub(super) fn len(&self) -> usize {
        (self.to - self.from) as usize
    }

    /// Returns `true` if the first message has failed before.
    pub(super) fn is_retry(&self) -> bool {
        self.attempt > 1
    }

    /// Returns `true` if the first message is waiting to be dead-lettered.
    pub(super) fn has_dead_letter(&self) -> bool {
        self.dead_letter.is_some()
    }

    /// Returns `true` if the first message is waiting to be sent to the retry topic.
    pub(super) fn has_retry_to_store(&self) -> bool {
        self.dead_letter.as_ref().is_some_and(|pending| pending.retry.is_some())
    }

    /// Marks the first message for the dead-letter topic.
    pub(super) fn set_dead_letter(&mut self, dead_letter: PendingDeadLetter) {
        self.dead_letter = Some(Box::new(dead_letter));
    }

    /// Splits into the first message, its dead letter and the remainder. Fails if no dead letter is pending.
    pub(super) fn split_dead_letter(mut self) -> Result<(Self, Box<PendingDeadLetter>, Option<Self>), Self> {
        let Some(dead_letter) = self.dead_letter.take() else { return Err(self) };
        Ok(match self.split(1) {
            Some(first) => (first, dead_letter, Some(self)),
            None => (self, dead_letter, None),
        })
    }

    #[inline]
    pub(super) fn first(&self) -> QueuedMessage<'_> {
        QueuedMessage { batch: &self.batch, index: self.from, attempt: self.attempt }
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = QueuedMessage<'_>> {
        let attempt = |index| if index == self.from { self.attempt } else { 1 };
        (self.from..self.to).map(move |index| QueuedMessage {
            batch: &self.batch,
            index,
            attempt: attempt(index),
        })
    }

    /// Drops the first message. Returns `false` if the slice is now empty.
    pub(super) fn advance(&mut self) -> bool {
        self.from += 1;
        self.attempt = 1;
        self.from < self.to
    }

    /// Counts a failed attempt of the first message.
    pub(super) fn fail(&mut self) {
        self.attempt = self.attempt.saturating_add(1);
    }

    /// Returns a slice of only the `nth` message.
    pub(super) fn nth(&self, nth: usize) -> Self {
        let index = self.from + u32::try_from(nth).unwrap_or(0);
        let attempt = if nth == 0 { self.attempt } else { 1 };
        Self {
            batch: Arc::clone(&self.batch),
            from: index,
            to: index + 1,
            attempt,
            dead_letter: None,
            ..*self
        }
    }

    /// Splits off the first `count` messages, or returns `None` if that would leave nothing.
    pub(super) fn split(&mut self, count: usize) -> Option<Self> {
        let at = self.from + u32::try_from(count).ok()?;
        if at >= self.to {
            return None;
        }
        let first = Self { to: at, ..self.clone() };
        (self.from, self.attempt, self.dead_letter) = (at, 1, None);
        Some(first)
    }
}

/// An entry of the run queue.
pub(super) enum Entry {
    /// A lane that has messages to handle, and its ticket.
    Lane(Lane, u32),
    /// An unordered message.
    One(BatchSlice),
    /// Unordered messages of one assignment, for one call of a batch handler.
    Many(Vec<BatchSlice>),
}

/// Identifies a sequence of messages that are handled one at a time, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// A partition that is bound to one worker.
    Partition(u64),
    /// A partition that any worker may handle.
    StealablePartition(u64),
    /// The hash of a partition and a key, from [`Lane::key_id`].
    Key(u64),
}

/// The bits of a key's id that hold its partition. The lanes' tables use the bits above and below them.
const PARTITION_SHIFT: u32 = 16;
const PARTITION_MASK: u64 = 0xffff << PARTITION_SHIFT;

impl Lane {
    /// Puts the partition into a key's hash, so that a queue entry needs no room for it.
    pub(super) fn key_id(partition: i32, hash: u64) -> u64 {
        (hash & !PARTITION_MASK) | ((u64::from(partition.unsigned_abs()) << PARTITION_SHIFT) & PARTITION_MASK)
    }

    pub(super) fn id(self) -> u64 {
        match self {
            Self::Partition(id) | Self::StealablePartition(id) | Self::Key(id) => id,
        }
    }
}

impl Homed for Entry {
    fn home(&self) -> Option<usize> {
        match self {
            Self::Lane(Lane::Partition(partition), _) => Some(usize::try_from(*partition).unwrap_or(0)),
            Self::Lane(Lane::StealablePartition(_) | Lane::Key(_), _) | Self::One(_) | Self::Many(_) => None,
        }
    }

    fn source(&self) -> usize {
        let partition = |slice: &BatchSlice| slice.assignment().partition.unsigned_abs() as usize;
        match self {
            Self::Lane(Lane::Key(id), _) => {
                usize::try_from((id & PARTITION_MASK) >> PARTITION_SHIFT).unwrap_or(0)
            }
            // A partition has only one entry, so these take turns within one source.
            Self::Lane(Lane::Partition(_) | Lane::StealablePartition(_), _) => 0,
            Self::One(slice) => partition(slice),
            Self::Many(slices) => slices.first().map_or(0, partition),
        }
    }
}
