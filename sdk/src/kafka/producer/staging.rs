//! Records that wait for others: to hand many over by one call of the library costs a fraction of as many calls.
//!
//! They wait where records linger anyway, and only while so many are reported that the thread of the reports is awake all
//! the time: it looks after them every millisecond, so no sender has to wake it. Whoever sends much fills a call by
//! itself before that.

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

/// What waits to be handed over. Records of one topic leave it in the order in which they came.
#[derive(Default)]
pub(super) struct StagingBuffer {
    /// Whether somebody looks after it. Changes under the lock, and from yes to no only when it is empty.
    is_enabled: AtomicBool,
    staged: Mutex<StagedRecords>,
}

#[derive(Default)]
struct StagedRecords {
    /// Few; each is kept for the next records of its topic.
    topics: Vec<(TopicName, Vec<Arc<RecordSlot>>)>,
    /// Whether any came since the last look.
    used: bool,
    /// What the library did not take.
    rejected: Vec<Rejected<RecordSlot>>,
}

/// As many go together.
const BATCH_SIZE: usize = 128;
/// Of so many topics records wait at a time.
const MAX_TOPICS: usize = 16;

impl StagingBuffer {
    /// From now on somebody looks after it.
    pub(super) fn enable(&self) {
        let _waiting = self.staged.lock();
        self.is_enabled.store(true, Ordering::Release);
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    /// Lets a record wait. It comes back when nobody looks after it: all that came before it were handed over then.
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

    /// Hands over what waits, so that nothing that comes now passes it by.
    pub(super) fn flush(&self, native: &Native) {
        if self.is_enabled() {
            self.staged.lock().submit(native);
        }
    }

    /// The same for the one who looks after it: what the library did not take since the last time.
    pub(super) fn submit(&self, native: &Native) -> Vec<Rejected<RecordSlot>> {
        let mut staged = self.staged.lock();
        staged.submit(native);
        mem::take(&mut staged.rejected)
    }

    /// Whether any came since the last time.
    pub(super) fn was_used(&self) -> bool {
        mem::take(&mut self.staged.lock().used)
    }

    /// Hands over what waits, and takes no more.
    pub(super) fn disable(&self, native: &Native) {
        let mut staged = self.staged.lock();
        staged.submit(native);
        staged.topics = Vec::new();
        self.is_enabled.store(false, Ordering::Release);
    }
}

/// Mostly told without a look at the texts, beside which references are counted all the time.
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
