//! Blocks of records. A client gets a whole block in one call, and reports on its records together.

use std::{any::Any, sync::Arc};

use super::producer::Outcome;
use crate::message::{HeaderList, MAX_HEADERS, Message, MessageRef};

/// Records of one topic, and the receiver of their outcomes.
pub trait RecordBlock: Any + Send + Sync {
    /// Returns the records, which are always the same.
    fn records(&self) -> &BlockRecords;

    /// Returns whether the records have been taken back. A client should not send them any more, and need
    /// not report them.
    fn is_recalled(&self) -> bool;

    /// Reports the outcomes of some records, by index. Each accepted record is reported once. Must not block.
    fn complete(self: Arc<Self>, outcomes: &[(usize, Outcome)]);

    /// Reports a record that is certainly not stored, and that a client with smaller batches may deliver.
    fn complete_oversized(self: Arc<Self>, report: (usize, Outcome), batch: OversizedBatch);
}

/// A batch of several records that a broker has rejected for its size.
#[derive(Debug, Clone, Copy)]
pub struct OversizedBatch {
    /// The size of its records, or `None` for a record that has only waited behind it.
    pub(crate) bytes: Option<usize>,
    /// The record's partition, if the client keeps its order. Negative if none was chosen yet.
    pub(crate) partition: Option<i32>,
}

impl OversizedBatch {
    /// A client with batches of at most this size reports none as oversized.
    pub(crate) const MIN_SIZE: usize = 1 << 10;
}

/// A block that is still being filled.
pub trait StagedBlock: Send + Sync {
    /// Sends the records that the block has so far.
    fn send_staged(self: Arc<Self>);
}

/// The records of a block.
#[derive(Debug)]
pub enum BlockRecords {
    /// A message that is sent by itself, and is not copied.
    One(Message),
    /// Copies of small messages.
    Packed(PackedRecords),
}

impl BlockRecords {
    /// The most records in a block.
    pub(crate) const MAX: usize = 256;

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Packed(packed) => packed.len(),
        }
    }

    /// Returns the bytes of all payloads, keys and headers.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::One(message) => message.size(),
            Self::Packed(packed) => packed.bytes.len(),
        }
    }

    pub(crate) fn get(&self, index: usize) -> MessageRef<'_> {
        match self {
            Self::One(message) => message.into(),
            Self::Packed(packed) => packed.get(index),
        }
    }

    pub(crate) fn payload_len(&self, index: usize) -> usize {
        match self {
            Self::One(message) => MessageRef::from(message).payload_len(),
            Self::Packed(packed) => usize::try_from(packed.entries[index].payload).unwrap_or(0),
        }
    }

    pub(crate) fn message(&self, index: usize) -> Message {
        match self {
            Self::One(message) => message.clone(),
            Self::Packed(packed) => packed.get(index).into(),
        }
    }
}

/// Messages in one allocation: the payload, key and headers of each in turn.
#[derive(Debug, Default)]
pub struct PackedRecords {
    pub(crate) bytes: Vec<u8>,
    entries: Vec<Entry>,
}

/// The position of a message's parts. Its headers end where the next message starts.
#[derive(Debug)]
struct Entry {
    start: u32,
    /// The length, or [`ABSENT`].
    payload: i32,
    /// The length, or [`ABSENT`].
    key: i32,
    /// May be [`ABSENT`].
    partition: i32,
    /// 0 if the message has none.
    timestamp_ms: i64,
}

const ABSENT: i32 = -1;

impl PackedRecords {
    /// Stores up to about `count` messages in `memory`, which must be smaller than 2 GiB.
    pub(crate) fn new(memory: Vec<u8>, count: usize) -> Self {
        Self { bytes: memory, entries: Vec::with_capacity(count) }
    }

    /// Returns whether `message` can be stored. One with a delay, with too many headers, or with an invalid
    /// timestamp, partition or header name, cannot.
    #[inline]
    pub(crate) fn accepts(message: &MessageRef<'_>) -> bool {
        !message.delay.is_set()
            && message.timestamp_ms.is_none_or(|it| it > 0)
            && message.partition.is_none_or(|it| it >= 0)
            && message.headers.count() <= MAX_HEADERS
            && !message.headers.into_iter().any(|(name, _)| name.contains(&0))
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        reason = "the memory is below 2 GiB"
    )]
    #[inline]
    pub(crate) fn push(&mut self, message: &MessageRef<'_>) {
        let start = self.bytes.len() as u32;
        let [payload, key] = [message.payload, message.key].map(|part| {
            part.inspect(|part| self.bytes.extend_from_slice(part)).map_or(ABSENT, |part| part.len() as i32)
        });
        message.headers.encode(&mut self.bytes);
        let (partition, timestamp_ms) =
            (message.partition.unwrap_or(ABSENT), message.timestamp_ms.unwrap_or(0));
        self.entries.push(Entry { start, payload, key, partition, timestamp_ms });
    }

    /// Frees the space that was reserved for further entries.
    pub(crate) fn shrink_entries(&mut self) {
        self.entries.shrink_to_fit();
    }

    fn get(&self, index: usize) -> MessageRef<'_> {
        let entry = &self.entries[index];
        let end = self.entries.get(index + 1).map_or(self.bytes.len(), |next| next.start as usize);
        let mut rest = &self.bytes[entry.start as usize..end];
        let [payload, key] =
            [entry.payload, entry.key].map(|length| rest.split_off(..usize::try_from(length).ok()?));
        MessageRef {
            payload,
            key,
            headers: HeaderList::Encoded(rest),
            timestamp_ms: Some(entry.timestamp_ms).filter(|it| *it != 0),
            partition: Some(entry.partition).filter(|it| *it != ABSENT),
            delay: crate::message::Delay::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packing_preserves_every_field() {
        let messages = [
            Message::new("x").key("k").partition(3),
            Message::new(""),
            Message::tombstone("k").null_header("n").header("", ""),
            Message::tombstone(""),
            Message::default().partition(0),
            Message::new(vec![255; 300]).header("ü", vec![255; 4]).header("ü", "2").null_header("last"),
            Message::new("x").timestamp_ms(5),
            Message::default(),
        ];
        let mut packed = PackedRecords::default();
        for message in &messages {
            packed.push(&message.into());
        }
        let records = BlockRecords::Packed(packed);
        assert_eq!((0..records.len()).map(|index| records.message(index)).collect::<Vec<_>>(), messages);
    }

    #[test]
    fn values_that_mark_an_absent_field_are_not_packed() {
        for message in [MessageRef::default().timestamp_ms(0), MessageRef::default().partition(ABSENT)] {
            assert!(!PackedRecords::accepts(&message), "{message:?}");
        }
    }
}
