//! Stages records so that one librdkafka call enqueues many, at a fraction of the cost of separate calls.
//!
//! Staging is enabled only if records linger anyway, and only while delivery reports keep the poll thread busy. That thread
//! submits the staged records every millisecond, so a sending thread never has to wake it. A sending thread that fills a
//! batch submits it itself.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use zms_core::metadata::name::TopicName;

use super::{Native, record_slot::RecordSlot};
use crate::kafka::ffi::Rejected;

/// Records not yet passed to librdkafka. Each topic's records keep their order.
#[derive(Default)]
pub(super) struct StagingBuffer {
    /// Whether the poll thread is draining the buffer. Changes under the lock, and is cleared only when the buffer is
    /// empty.
    ///
    /// The lock is held during the librdkafka call, a few microseconds, to keep each topic's records in order.
    is_enabled: AtomicBool,
    staged: Mutex<StagedRecords>,
}

#[derive(Default)]
struct StagedRecords {
    /// A short list. Each `Vec` is reused for the topic's next records.
    topics: Vec<(TopicName, Vec<Arc<RecordSlot>>)>,
    /// A record was staged since the last check.
    used: bool,
    /// Records that librdkafka did not accept.
    rejected: Vec<Rejected<RecordSlot>>,
}

/// The number of records at which a topic's batch is submitted.
const BATCH_SIZE: usize = 128;
const MAX_TOPICS: usize = 16;

impl StagingBuffer {
    pub(super) fn enable(&self) {
        let _waiting = self.staged.lock();
        self.is_enabled.store(true, Ordering::Release);
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    /// Stages a record. Returns it if staging is disabled, in which case all earlier records have been submitted.
    pub(super) fn put(
        &self,
        native: &Native,
        topic: &TopicName,
        slot: Arc<RecordSlot>,
    ) -> Result<(), Arc<RecordSlot>> {
        if !self.is_enabled() {
            return Err(slot);
        }
        let mut staged = self.staged.lock();
        if !self.is_enabled() {
            return Err(slot);
        }
        staged.put(native, topic, slot);
        Ok(())
    }

    /// Submits the staged records, so that a record produced directly cannot overtake them.
    pub(super) fn flush(&self, native: &Native) {
        if self.is_enabled() {
            self.staged.lock().submit(native);
        }
    }

    /// Submits the staged records, and returns those that librdkafka has rejected since the last call. For the poll thread.
    pub(super) fn submit(&self, native: &Native) -> Vec<Rejected<RecordSlot>> {
        let mut staged = self.staged.lock();
        staged.submit(native);
        mem::take(&mut staged.rejected)
    }

    /// Returns whether a record was staged since the last call.
    pub(super) fn was_used(&self) -> bool {
        mem::take(&mut self.staged.lock().used)
    }

    /// Submits the staged records and stops staging.
    pub(super) fn disable(&self, native: &Native) {
        let mut staged = self.staged.lock();
        staged.submit(native);
        staged.topics = Vec::new();
        self.is_enabled.store(false, Ordering::Release);
    }
}

/// Compares pointers first. The text shares a cache line with a contended reference count.
fn is_same(one: &TopicName, other: &TopicName) -> bool {
    Arc::ptr_eq(one.as_arc(), other.as_arc()) || one == other
}

impl StagedRecords {
    fn put(&mut self, native: &Native, topic: &TopicName, slot: Arc<RecordSlot>) {
        self.used = true;
        let Some((topic, slots)) = self.topics.iter_mut().find(|(name, _)| is_same(name, topic)) else {
            if self.topics.len() == MAX_TOPICS {
                self.submit(native);
                self.topics.clear();
            }
            self.topics.push((topic.clone(), vec![slot]));
            return;
        };
        slots.push(slot);
        if slots.len() >= BATCH_SIZE {
            native.produce_all(topic, slots, &mut self.rejected);
        }
    }

    fn submit(&mut self, native: &Native) {
        for (topic, slots) in &mut self.topics {
            if !slots.is_empty() {
                native.produce_all(topic, slots, &mut self.rejected);
            }
        }
    }
}
