//! The state that a producer's callers share with its sender task.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::{Condvar, Mutex};
use tokio::{sync::Notify, time::Instant};
use zms_core::metadata::name::TopicName;

use crate::{
    engine::{RecordBlock, staging::Staging},
    rocketmq::route::Route,
    util::timeout::bounded,
};

/// The send buffer bounds the blocks in it.
#[derive(Default)]
pub(super) struct Inbox {
    state: Mutex<State>,
    /// Signalled when no record is outstanding, and when the task has ended.
    settled: Condvar,
    pub(super) changed: Notify,
    pub(super) staging: Staging,
}

#[derive(Default)]
struct State {
    new: Vec<(TopicName, Arc<dyn RecordBlock>)>,
    /// The accepted blocks, in order. Those that have been reported are removed when the list is full.
    accepted: Vec<Weak<dyn RecordBlock>>,
    /// The routes that callers have looked up. They apply to the blocks that follow.
    routes: HashMap<TopicName, Route>,
    outstanding: usize,
    /// The number of callers that wait for a flush.
    flushes: usize,
    adapts_linger: bool,
    close_by: Option<Instant>,
    /// The number of purged records, once the task has ended.
    purged: Option<usize>,
}

/// The callers' current requests.
pub(super) struct Requests {
    pub(super) is_flushing: bool,
    pub(super) adapts_linger: bool,
    /// The records in flight, including the new ones.
    pub(super) outstanding: usize,
    pub(super) close_by: Option<Instant>,
    pub(super) routes: HashMap<TopicName, Route>,
}

impl Inbox {
    /// Returns `false` if the producer is closing.
    pub(super) fn push(&self, topic: &TopicName, block: &Arc<dyn RecordBlock>) -> bool {
        let mut state = self.state.lock();
        if state.close_by.is_some() || state.purged.is_some() {
            return false;
        }
        if state.accepted.len() == state.accepted.capacity() {
            state.accepted.retain(|block| block.strong_count() > 0);
            let room = state.accepted.len();
            state.accepted.reserve(room);
        }
        state.accepted.push(Arc::downgrade(block));
        state.outstanding += block.records().len();
        state.new.push((topic.clone(), Arc::clone(block)));
        let is_first = state.new.len() == 1;
        drop(state);
        if is_first {
            self.changed.notify_one();
        }
        true
    }

    pub(super) fn push_route(&self, topic: &TopicName, route: Route) {
        let mut state = self.state.lock();
        if state.routes.get(topic).is_none_or(|known| known.read_at < route.read_at) {
            state.routes.insert(topic.clone(), route);
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Swaps the new blocks with `into`, which must be empty.
    pub(super) fn take(&self, into: &mut Vec<(TopicName, Arc<dyn RecordBlock>)>) -> Requests {
        let mut state = self.state.lock();
        mem::swap(&mut state.new, into);
        let routes = mem::take(&mut state.routes);
        Requests {
            is_flushing: state.flushes > 0 || state.close_by.is_some(),
            adapts_linger: state.adapts_linger,
            outstanding: state.outstanding,
            close_by: state.close_by,
            routes,
        }
    }

    /// Returns the blocks that have unreported records.
    pub(super) fn blocks(&self) -> Vec<Arc<dyn RecordBlock>> {
        self.state.lock().accepted.iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn outstanding(&self) -> usize {
        self.state.lock().outstanding
    }

    pub(super) fn count_reported(&self, records: usize) {
        let mut state = self.state.lock();
        state.outstanding -= records;
        if state.outstanding == 0 {
            state.accepted = Vec::new();
            self.settled.notify_all();
        }
    }

    pub(super) fn adapt_linger(&self) {
        self.state.lock().adapts_linger = true;
    }

    pub(super) fn flush(&self, timeout: Duration) {
        let mut state = self.state.lock();
        state.flushes += 1;
        self.changed.notify_one();
        self.settled.wait_while_for(
            &mut state,
            |state| state.outstanding > 0 && state.purged.is_none(),
            timeout,
        );
        state.flushes -= 1;
    }

    /// The earliest deadline applies, so that no caller waits longer than it asked.
    pub(super) fn begin_close(&self, timeout: Duration) {
        let mut state = self.state.lock();
        let requested = Instant::now() + bounded(timeout);
        state.close_by = Some(state.close_by.map_or(requested, |earlier| earlier.min(requested)));
        self.changed.notify_one();
    }

    /// Refuses further blocks. Returns those that the task has not taken.
    pub(super) fn stop_accepting(&self) -> Vec<(TopicName, Arc<dyn RecordBlock>)> {
        let mut state = self.state.lock();
        state.close_by.get_or_insert_with(Instant::now);
        mem::take(&mut state.new)
    }

    pub(super) fn set_ended(&self, purged: usize, has_crashed: bool) {
        let mut state = self.state.lock();
        state.purged = Some(purged);
        state.close_by.take_if(|_| has_crashed);
        self.settled.notify_all();
    }

    pub(super) fn has_crashed(&self) -> bool {
        let state = self.state.lock();
        state.purged.is_some() && state.close_by.is_none()
    }

    /// Waits until the task has ended, and returns the number of records that it has purged.
    pub(super) fn await_close(&self) -> usize {
        let mut state = self.state.lock();
        self.settled.wait_while(&mut state, |state| state.purged.is_none());
        state.purged.unwrap_or(0)
    }
}
