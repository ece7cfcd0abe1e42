//! Pooled allocations that hold a record from the produce call until its delivery report.

use std::{
    mem,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;

use crate::{
    engine::{COPIED, Completion, EngineError, Ticket},
    kafka::ffi::{DeliveryOpaque, RecordView},
    message::Message,
    util::object_pool::ObjectPool,
};

/// One in-flight record, aligned to occupy as few cache lines as possible.
///
/// The lock is rarely contended: the sending thread fills the slot, the poll thread clears it, and only a recall reads it
/// in between.
#[derive(Default)]
#[repr(align(64))]
pub(super) struct RecordSlot(Mutex<SlotState>);

/// The fields that a delivery report needs come first, in one cache line.
#[derive(Default)]
#[repr(C)]
struct SlotState {
    /// `None` if the slot is free or the record was recalled.
    ticket: Option<Ticket>,
    /// The sequence number of the produce call.
    number: u64,
    message: StoredMessage,
    /// Set only for a record that is about to fail.
    partitioner_error: Option<Box<EngineError>>,
}

/// A message, kept until its delivery report.
#[repr(u8)]
enum StoredMessage {
    /// librdkafka reads the payload in place.
    Original(Message),
    /// The payload followed by the key. librdkafka has its own copy. The original is freed at once on the sending thread,
    /// which usually allocated it: a cross-thread free costs more than the copies.
    Copied { payload: Option<u8>, key: Option<u8>, partition: Option<i32>, bytes: [u8; COPIED] },
}

impl Default for StoredMessage {
    fn default() -> Self {
        Self::Original(Message::default())
    }
}

impl StoredMessage {
    /// Stores a message, writing only the bytes that it needs.
    fn store(&mut self, message: Message) {
        let length = |part: &Option<Bytes>| part.as_ref().map(Bytes::len);
        let (payload, key) = (length(&message.payload), length(&message.key));
        // Headers and timestamps are rare, so such messages are not copied.
        let is_plain = message.headers.is_empty() && message.timestamp_ms.is_none();
        if !is_plain || payload.unwrap_or(0) + key.unwrap_or(0) > COPIED {
            *self = Self::Original(message);
            return;
        }
        if let Self::Original(_) = self {
            *self = Self::Copied { payload: None, key: None, partition: None, bytes: [0; COPIED] };
        }
        if let Self::Copied { payload: payload_length, key: key_length, partition, bytes } = self {
            let mut rest = &mut bytes[..];
            rest.put_slice(message.payload.as_deref().unwrap_or_default());
            rest.put_slice(message.key.as_deref().unwrap_or_default());
            *payload_length = payload.and_then(|length| u8::try_from(length).ok());
            *key_length = key.and_then(|length| u8::try_from(length).ok());
            *partition = message.partition;
        }
    }

    fn view(&self) -> RecordView<'_> {
        match self {
            Self::Original(message) => RecordView {
                payload: message.payload.as_deref(),
                key: message.key.as_deref(),
                headers: &message.headers,
                partition: message.partition.unwrap_or(-1),
                timestamp_ms: message.timestamp_ms.unwrap_or(0),
                is_small: false,
            },
            Self::Copied { payload, key, partition, bytes } => {
                let (first, second) = bytes.split_at(payload.map_or(0, usize::from));
                RecordView {
                    payload: payload.map(|_| first),
                    key: key.map(|length| &second[..usize::from(length)]),
                    headers: &[],
                    partition: partition.unwrap_or(-1),
                    timestamp_ms: 0,
                    is_small: true,
                }
            }
        }
    }

    /// Reconstructs the message.
    fn message(&self) -> Message {
        if let Self::Original(message) = self {
            return message.clone();
        }
        let RecordView { payload, key, partition, .. } = self.view();
        Message {
            payload: payload.map(Bytes::copy_from_slice),
            key: key.map(Bytes::copy_from_slice),
            partition: Some(partition).filter(|it| *it >= 0),
            ..Message::default()
        }
    }

    /// Takes the message if it owns heap memory.
    fn clear(&mut self) -> Option<Message> {
        match self {
            Self::Original(message) => Some(mem::take(message)),
            Self::Copied { .. } => None,
        }
    }
}

/// The slot pool of one client.
pub(super) struct RecordSlots {
    pool: ObjectPool<Arc<RecordSlot>>,
    last_number: AtomicU64,
    /// Every slot, for recalls. Grows only when the pool is empty.
    all: Mutex<Vec<Weak<RecordSlot>>>,
}

impl RecordSlots {
    /// Creates a pool that keeps up to `pool` free slots.
    pub(super) fn new(pool: usize) -> Self {
        Self { pool: ObjectPool::new(pool), last_number: AtomicU64::new(0), all: Mutex::default() }
    }

    pub(super) fn fill(&self, message: Message, ticket: Ticket) -> Arc<RecordSlot> {
        let slot = self.pool.take(|| self.allocate());
        let mut state = slot.0.lock();
        state.number = self.last_number.fetch_add(1, Ordering::Relaxed);
        state.message.store(message);
        state.ticket = Some(ticket);
        drop(state);
        slot
    }

    /// Returns cleared slots to the pool.
    pub(super) fn recycle(&self, empty: &mut Vec<Arc<RecordSlot>>) {
        self.pool.recycle(empty);
    }

    /// Frees the pooled slots.
    pub(super) fn shrink(&self) {
        self.pool.clear();
        // A weak reference keeps the allocation alive.
        let mut all = self.all.lock();
        all.retain(|slot| slot.strong_count() > 0);
        all.shrink_to_fit();
    }

    /// Takes back the in-flight records that match `wanted`, in produce order. librdkafka still sends them, but their
    /// results are discarded.
    pub(super) fn recall(&self, wanted: &dyn Fn(&dyn Completion) -> bool) -> Vec<(Message, Ticket)> {
        let slots: Vec<_> = self.all.lock().iter().filter_map(Weak::upgrade).collect();
        let mut recalled: Vec<_> = slots.iter().filter_map(|slot| slot.0.lock().recalled(wanted)).collect();
        recalled.sort_unstable_by_key(|(number, _, _)| *number);
        recalled.into_iter().map(|(_, message, ticket)| (message, ticket)).collect()
    }

    fn allocate(&self) -> Arc<RecordSlot> {
        let slot = Arc::new(RecordSlot::default());
        let mut all = self.all.lock();
        if all.len() == all.capacity() {
            all.retain(|slot| slot.strong_count() > 0);
        }
        all.push(Arc::downgrade(&slot));
        slot
    }
}

impl RecordSlot {
    /// Drops the message and returns the ticket, or `None` if the record was recalled.
    pub(super) fn clear(&self) -> Option<Ticket> {
        let mut state = self.0.lock();
        let message = state.message.clear();
        let ticket = state.ticket.take();
        drop(state);
        drop(message);
        ticket
    }

    /// Like [`clear`](Self::clear), and also returns the message.
    pub(super) fn take_message(&self) -> (Message, Option<Ticket>) {
        let message = self.0.lock().message.message();
        (message, self.clear())
    }

    pub(super) fn take_partitioner_error(&self) -> Option<EngineError> {
        self.0.lock().partitioner_error.take().map(|error| *error)
    }
}

impl SlotState {
    fn recalled(&mut self, wanted: &dyn Fn(&dyn Completion) -> bool) -> Option<(u64, Message, Ticket)> {
        let ticket = self.ticket.take_if(|ticket| ticket.completion().is_some_and(wanted))?;
        Some((self.number, self.message.message(), ticket))
    }
}

impl DeliveryOpaque for RecordSlot {
    fn with_record<R>(&self, read: impl FnOnce(&RecordView<'_>) -> R) -> R {
        let state = self.0.lock();
        read(&state.message.view())
    }

    fn set_partitioner_error(&self, error: EngineError) {
        self.0.lock().partitioner_error = Some(Box::new(error));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{engine::Outcome, util::object_pool::FRONT};

    struct Noop;

    impl Completion for Noop {
        fn complete(self: Box<Self>, _: Outcome) {}
    }

    #[test]
    fn a_slot_occupies_three_cache_lines() {
        assert!(size_of::<RecordSlot>() <= 3 * 64);
    }

    #[test]
    fn a_message_is_restored_whether_or_not_it_was_copied() {
        let slots = RecordSlots::new(2);
        for (message, is_copied) in [
            (Message::new("x").key("k").partition(3), true),
            (Message::new(""), true),
            (Message::tombstone("k"), true),
            (Message::tombstone(""), true),
            (Message::default().partition(0), true),
            (Message::new(vec![7; COPIED]), true),
            (Message::new(vec![7; COPIED]).key("k"), false),
            (Message::new("x").header("h", "v"), false),
            (Message::new("x").timestamp_ms(5), false),
        ] {
            let slot = slots.fill(message.clone(), Ticket::new(Box::new(Noop)));
            assert_eq!(
                matches!(slot.0.lock().message, StoredMessage::Copied { .. }),
                is_copied,
                "{message:?}"
            );
            slot.with_record(|record| {
                assert_eq!(
                    (record.payload, record.key),
                    (message.payload.as_deref(), message.key.as_deref())
                );
            });
            assert_eq!(slots.recall(&|_| false).len(), 0);
            let recalled = slots.recall(&|_| true);
            assert_eq!(recalled.iter().map(|(message, _)| message).collect::<Vec<_>>(), [&message]);
            let (taken, ticket) = slot.take_message();
            assert_eq!((taken, ticket.is_none()), (message, true), "it was taken back");
            slots.recycle(&mut vec![slot]);
        }
        assert_eq!(slots.all.lock().len(), FRONT, "the same are used again and again");
        slots.shrink();
        assert!(slots.all.lock().is_empty());
    }
}
