//! Records that wait for others: to hand many over by one call of the library costs a fraction of as many calls.
//!
//! They wait where records linger anyway, and only while so many are reported that the thread of the reports is awake all
//! the time: it looks after them every millisecond, so no sender has to wake it. Whoever sends much fills a call by
//! itself before that.

use std::{
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use zms_core::metadata::name::TopicName;

use super::{Native, load::Load};
use crate::kafka::ffi::Rejected;

/// What waits to be handed over. Records of one topic leave it in the order in which they came.
#[derive(Default)]
pub(super) struct Outbox {
    /// Whether somebody looks after it. Changes under the lock, and from yes to no only when it is empty.
    attended: AtomicBool,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// Few; each is kept for the next records of its topic.
    topics: Vec<(TopicName, Vec<Arc<Load>>)>,
    /// Whether any came since the last look.
    used: bool,
    /// What the library did not take.
    rejected: Vec<Rejected<Load>>,
}

/// As many go together.
const TOGETHER: usize = 128;
/// Of so many topics records wait at a time.
const TOPICS: usize = 16;

impl Outbox {
    /// From now on somebody looks after it.
    pub(super) fn attend(&self) {
        let _waiting = self.waiting();
        self.attended.store(true, Ordering::Release);
    }

    pub(super) fn is_attended(&self) -> bool {
        self.attended.load(Ordering::Acquire)
    }

    /// Lets a record wait. It comes back when nobody looks after it: all that came before it were handed over then.
    pub(super) fn put(&self, native: &Native, topic: &TopicName, load: Arc<Load>) -> Result<(), Arc<Load>> {
        if !self.is_attended() {
            return Err(load);
        }
        let mut waiting = self.waiting();
        if !self.is_attended() {
            return Err(load);
        }
        waiting.put(native, topic, load);
        Ok(())
    }

    /// Hands over what waits, so that nothing that comes now passes it by.
    pub(super) fn empty(&self, native: &Native) {
        if self.is_attended() {
            self.waiting().hand_over(native);
        }
    }

    /// The same for the one who looks after it: what the library did not take since the last time.
    pub(super) fn hand_over(&self, native: &Native) -> Vec<Rejected<Load>> {
        let mut waiting = self.waiting();
        waiting.hand_over(native);
        mem::take(&mut waiting.rejected)
    }

    /// Whether any came since the last time.
    pub(super) fn was_used(&self) -> bool {
        mem::take(&mut self.waiting().used)
    }

    /// Hands over what waits, and takes no more.
    pub(super) fn leave(&self, native: &Native) {
        let mut waiting = self.waiting();
        waiting.hand_over(native);
        waiting.topics = Vec::new();
        self.attended.store(false, Ordering::Release);
    }

    /// Held while records are handed over, so that those of one topic keep their order: some microseconds.
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Mostly told without a look at the texts, beside which references are counted all the time.
fn is_same(one: &TopicName, other: &TopicName) -> bool {
    Arc::ptr_eq(one.as_arc(), other.as_arc()) || one == other
}

impl Waiting {
    fn put(&mut self, native: &Native, topic: &TopicName, load: Arc<Load>) {
        self.used = true;
        let Some((topic, loads)) = self.topics.iter_mut().find(|(name, _)| is_same(name, topic)) else {
            if self.topics.len() == TOPICS {
                self.hand_over(native);
                self.topics.clear();
            }
            self.topics.push((topic.clone(), vec![load]));
            return;
        };
        loads.push(load);
        if loads.len() >= TOGETHER {
            native.produce_all(topic, loads, &mut self.rejected);
        }
    }

    fn hand_over(&mut self, native: &Native) {
        for (topic, loads) in &mut self.topics {
            if !loads.is_empty() {
                native.produce_all(topic, loads, &mut self.rejected);
            }
        }
    }
}
