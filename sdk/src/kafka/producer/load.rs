//! A record with all that belongs to it, in one allocation that is librdkafka's from the hand-over to the report, and the
//! list of those that are on their way, by which they can be taken back.

use std::{
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::{BufMut, Bytes};

use crate::{
    engine::{COPIED, Completion, Ticket},
    kafka::ffi::{Freight, Outline},
    message::Message,
    util::object_pool::ObjectPool,
};

/// Used again when it comes back. Locked for moments: it is filled and emptied once for each record, by one thread each, and
/// looked at by whoever takes records back. It lies in as few lines of a CPU's cache as it can.
#[derive(Default)]
#[repr(align(64))]
pub(super) struct Load(Mutex<Content>);

/// What reports need comes first, in one line of a CPU's cache.
#[derive(Default)]
#[repr(C)]
struct Content {
    /// None when it is empty, or was taken back.
    ticket: Option<Ticket>,
    /// Grows in the order of the hand-overs.
    number: u64,
    message: Kept,
}

/// A message, as it is kept until its report.
#[repr(u8)]
enum Kept {
    /// Its payload is where the library reads it.
    Itself(Message),
    /// Payload, then key. The library has a copy of its own, and the message's own memory was given back at once on the
    /// thread that sends, which mostly made it: what one thread frees for another costs the allocator more than copies do.
    Copied { payload: Option<u8>, key: Option<u8>, partition: Option<i32>, bytes: [u8; COPIED] },
}

impl Default for Kept {
    fn default() -> Self {
        Self::Itself(Message::default())
    }
}

impl Kept {
    /// Puts a message in the place of what is here, and leaves the rest of the place as it is: no byte is written in vain.
    fn keep(&mut self, message: Message) {
        let length = |part: &Option<Bytes>| part.as_ref().map(Bytes::len);
        let (payload, key) = (length(&message.payload), length(&message.key));
        // Headers and a time are rare, and left to the other way.
        let is_plain = message.headers.is_empty() && message.timestamp_ms.is_none();
        if !is_plain || payload.unwrap_or(0) + key.unwrap_or(0) > COPIED {
            *self = Self::Itself(message);
            return;
        }
        if let Self::Itself(_) = self {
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

    fn outline(&self) -> Outline<'_> {
        match self {
            Self::Itself(message) => Outline {
                payload: message.payload.as_deref(),
                key: message.key.as_deref(),
                headers: &message.headers,
                partition: message.partition.unwrap_or(-1),
                timestamp_ms: message.timestamp_ms.unwrap_or(0),
                is_small: false,
            },
            Self::Copied { payload, key, partition, bytes } => {
                let (first, second) = bytes.split_at(payload.map_or(0, usize::from));
                Outline {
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

    /// Once more, whole.
    fn message(&self) -> Message {
        if let Self::Itself(message) = self {
            return message.clone();
        }
        let Outline { payload, key, partition, .. } = self.outline();
        Message {
            payload: payload.map(Bytes::copy_from_slice),
            key: key.map(Bytes::copy_from_slice),
            partition: Some(partition).filter(|it| *it >= 0),
            ..Message::default()
        }
    }

    /// Lets go of a message whose memory is its own.
    fn emptied(&mut self) -> Option<Message> {
        match self {
            Self::Itself(message) => Some(mem::take(message)),
            Self::Copied { .. } => None,
        }
    }
}

/// The loads of one client.
pub(super) struct Loads {
    spares: ObjectPool<Arc<Load>>,
    last_number: AtomicU64,
    /// All that there are. Grows only when there is none to be used again.
    all: Mutex<Vec<Weak<Load>>>,
}

impl Loads {
    /// Keeps this many for the next records.
    pub(super) fn new(spares: usize) -> Self {
        Self { spares: ObjectPool::new(spares), last_number: AtomicU64::new(0), all: Mutex::default() }
    }

    pub(super) fn load(&self, message: Message, ticket: Ticket) -> Arc<Load> {
        let load = self.spares.take(|| self.another());
        let mut content = load.content();
        content.number = self.last_number.fetch_add(1, Ordering::Relaxed);
        content.message.keep(message);
        content.ticket = Some(ticket);
        drop(content);
        load
    }

    /// Takes empty ones back.
    pub(super) fn take_back(&self, empty: &mut Vec<Arc<Load>>) {
        self.spares.recycle(empty);
    }

    /// Gives the memory back that waits for the next records.
    pub(super) fn let_go(&self) {
        self.spares.clear();
        // As long as it is listed an allocation is not given back.
        let mut all = self.all();
        all.retain(|load| load.strong_count() > 0);
        all.shrink_to_fit();
    }

    /// The records on their way whose completions are wanted, in the order of their hand-overs. The library goes on
    /// with them, and nobody learns what becomes of that.
    pub(super) fn recall(&self, wanted: &dyn Fn(&dyn Completion) -> bool) -> Vec<(Message, Ticket)> {
        let loads: Vec<_> = self.all().iter().filter_map(Weak::upgrade).collect();
        let mut recalled: Vec<_> = loads.iter().filter_map(|load| load.content().recalled(wanted)).collect();
        recalled.sort_unstable_by_key(|(number, _, _)| *number);
        recalled.into_iter().map(|(_, message, ticket)| (message, ticket)).collect()
    }

    fn another(&self) -> Arc<Load> {
        let load = Arc::new(Load::default());
        let mut all = self.all();
        if all.len() == all.capacity() {
            all.retain(|load| load.strong_count() > 0);
        }
        all.push(Arc::downgrade(&load));
        load
    }

    /// Held for as long as a list is copied.
    fn all(&self) -> MutexGuard<'_, Vec<Weak<Load>>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Load {
    /// Empties it of a record that is over; without a ticket it was taken back.
    pub(super) fn emptied(&self) -> Option<Ticket> {
        let mut content = self.content();
        let message = content.message.emptied();
        let ticket = content.ticket.take();
        drop(content);
        drop(message);
        ticket
    }

    /// The same of a record that goes on.
    pub(super) fn unpacked(&self) -> (Message, Option<Ticket>) {
        let message = self.content().message.message();
        (message, self.emptied())
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Content {
    fn recalled(&mut self, wanted: &dyn Fn(&dyn Completion) -> bool) -> Option<(u64, Message, Ticket)> {
        let completion = self.ticket.as_ref().and_then(Ticket::completion);
        let ticket = completion.is_some_and(wanted).then(|| self.ticket.take()).flatten()?;
        Some((self.number, self.message.message(), ticket))
    }
}

impl Freight for Load {
    fn with_record<R>(&self, look: impl FnOnce(&Outline<'_>) -> R) -> R {
        let content = self.content();
        look(&content.message.outline())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{engine::Outcome, util::object_pool::FRONT};

    struct Nobody;

    impl Completion for Nobody {
        fn complete(self: Box<Self>, _: Outcome) {}
    }

    #[test]
    fn a_message_is_whole_again_whether_or_not_it_was_copied() {
        let loads = Loads::new(2);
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
            let load = loads.load(message.clone(), Ticket::new(Box::new(Nobody)));
            assert_eq!(matches!(load.content().message, Kept::Copied { .. }), is_copied, "{message:?}");
            load.with_record(|record| {
                assert_eq!(
                    (record.payload, record.key),
                    (message.payload.as_deref(), message.key.as_deref())
                );
            });
            assert_eq!(loads.recall(&|_| false).len(), 0);
            let recalled = loads.recall(&|_| true);
            assert_eq!(recalled.iter().map(|(message, _)| message).collect::<Vec<_>>(), [&message]);
            let (unpacked, ticket) = load.unpacked();
            assert_eq!((unpacked, ticket.is_none()), (message, true), "it was taken back");
            loads.take_back(&mut vec![load]);
        }
        assert_eq!(loads.all().len(), FRONT, "the same are used again and again");
        loads.let_go();
        assert!(loads.all().is_empty());
    }
}
