//! Writes a subscription's retries to its retry topic.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use zms_core::{
    consumer::retry_topic::{Layout, PARTITIONS},
    metadata::name::TopicName,
};

use crate::{
    consumer::handler::{
        dead_letter::{DeadLetter, DeadLetterCallback, DeadLetterSink},
        delivery::Delivery,
        stored_retry::{self, NextAttempt},
    },
    util::clock::unix_ms,
};

/// Shared by all poll loops and workers of a subscription.
pub(crate) struct RetryStore {
    pub(crate) topic: TopicName,
    /// The handle's sender. An application's own sink gets only dead letters.
    sender: Arc<dyn DeadLetterSink>,
    partitions: AtomicUsize,
    turn: AtomicUsize,
}

impl RetryStore {
    pub(crate) fn new(topic: TopicName, sender: Arc<dyn DeadLetterSink>) -> Self {
        // Members that start together must not all begin with the same partition.
        let turn = AtomicUsize::new(fastrand::usize(..PARTITIONS));
        Self { topic, sender, partitions: AtomicUsize::new(PARTITIONS), turn }
    }

    pub(super) fn layout(&self) -> Layout {
        Layout { partitions: self.partitions.load(Relaxed) }
    }

    pub(crate) fn set_partitions(&self, partitions: usize) {
        self.partitions.store(partitions, Relaxed);
    }

    /// Sends a retry without blocking. Calls `done` exactly once, on any thread, possibly before returning.
    pub(super) fn store(self: &Arc<Self>, delivery: &Delivery, next: NextAttempt, done: DeadLetterCallback) {
        let now_ms = unix_ms();
        // The due time was rounded up by a millisecond, which must not select another partition.
        let remaining_ms = next.due_ms.saturating_sub(now_ms + 1);
        let turn = self.turn.fetch_add(usize::from(remaining_ms <= Layout::HORIZON_MS), Relaxed);
        let partition = self.layout().partition_for(remaining_ms, turn);
        let message = stored_retry::record_for(delivery, next, now_ms).partition(partition);
        self.sender.bury(DeadLetter { topic: self.topic.clone(), message }, done);
    }
}
