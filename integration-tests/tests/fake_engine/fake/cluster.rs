//! The handle through which a test fills and controls a fake cluster.

use std::{
    sync::{Arc, Condvar, Mutex, MutexGuard},
    task::Waker,
};

use zms_sdk_client::engine::{ConsumerSpec, Membership, OpenError};

use super::{
    log::{Log, StoredRecord},
    state::{Event, Member, State},
};

#[derive(Debug)]
pub(crate) struct FakeCluster {
    name: String,
    state: Mutex<State>,
    pub(super) changed: Condvar,
    pub(super) wakers: Mutex<Vec<Waker>>,
}

impl FakeCluster {
    pub(super) fn new(name: &str, partitions: i32) -> Self {
        let logs = (0..partitions).map(|_| Log::default()).collect();
        let state = State { logs, auto_assigns: true, ..State::default() };
        Self {
            name: name.to_owned(),
            state: Mutex::new(state),
            changed: Condvar::new(),
            wakers: Mutex::default(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Tells all members that a poll may have something to do.
    pub(super) fn notify(&self) {
        self.changed.notify_all();
        self.wakers.lock().unwrap().iter().for_each(Waker::wake_by_ref);
    }

    /// Disables automatic assignment, so that only [`FakeCluster::push_event`] assigns and revokes.
    pub(crate) fn manual_assignment(self: Arc<Self>) -> Arc<Self> {
        self.state().auto_assigns = false;
        self
    }

    pub(crate) fn push_event(&self, member: usize, event: Event) {
        self.state().members[member].events.push_back(event);
        self.notify();
    }

    /// Appends `count` messages whose payload is their offset.
    pub(crate) fn fill(&self, partition: i32, count: i64) {
        self.append(partition, count, 1, 0);
    }

    /// Appends `count` messages, `step` offsets apart, with `padding` more bytes each.
    pub(crate) fn append(&self, partition: i32, count: i64, step: i64, padding: usize) {
        let mut state = self.state();
        let log = state.log_mut(partition);
        for _ in 0..count {
            let mut payload = log.high.to_string();
            payload.extend(std::iter::repeat_n(' ', padding));
            log.records.push(StoredRecord::new(log.high, payload));
            log.high += step;
        }
        drop(state);
        self.notify();
    }

    /// Appends a message for each key, whose payload is its offset.
    pub(crate) fn fill_keys(&self, partition: i32, keys: impl IntoIterator<Item = String>) {
        let mut state = self.state();
        let log = state.log_mut(partition);
        for key in keys {
            let payload = log.high.to_string();
            log.records.push(StoredRecord { key: Some(key), ..StoredRecord::new(log.high, payload) });
            log.high += 1;
        }
        drop(state);
        self.notify();
    }

    /// Deletes the records below `low`, and moves the log start there.
    pub(crate) fn truncate(&self, partition: i32, low: i64) {
        let mut state = self.state();
        let log = state.log_mut(partition);
        log.records.retain(|record| record.offset >= low);
        log.low = low;
        log.high = log.high.max(low);
    }

    /// Removes the records from `end` on and moves members back there, as after an unclean leader election.
    pub(crate) fn truncate_end(&self, partition: i32, end: i64) {
        let mut state = self.state();
        let log = state.log_mut(partition);
        log.records.retain(|record| record.offset < end);
        log.high = end;
        for member in &mut state.members {
            member.held.entry(partition).and_modify(|position| *position = end.min(*position));
        }
    }

    /// Replaces the log with an empty one, and resets the members to offset 0.
    pub(crate) fn recreate(&self, partition: i32) {
        let mut state = self.state();
        *state.log_mut(partition) = Log::default();
        for member in &mut state.members {
            member.held.entry(partition).and_modify(|position| *position = 0);
        }
    }

    /// Appends one message per tag, untagged for `None`. Call it before any member fetches.
    pub(crate) fn tagged(&self, partition: i32, tags: &[Option<&'static str>]) {
        let first = self.state().log(partition).records.len();
        self.fill(partition, i64::try_from(tags.len()).unwrap());
        let mut state = self.state();
        let log = state.log_mut(partition);
        for (record, tag) in log.records[first..].iter_mut().zip(tags) {
            record.tag = *tag;
        }
    }

    /// Removes the records from `offset` on, as compaction does, so that the log's end stays.
    pub(crate) fn compact_from(&self, partition: i32, offset: i64) {
        self.state().log_mut(partition).records.retain(|record| record.offset < offset);
    }

    pub(crate) fn committed(&self, partition: i32) -> Option<i64> {
        self.state().committed.get(&partition).copied()
    }

    pub(super) fn join(&self, spec: &ConsumerSpec) -> Result<usize, OpenError> {
        let mut state = self.state();
        if state.open_failures > 0 {
            state.open_failures -= 1;
            let reason = "no such property".to_owned();
            return Err(OpenError::Config { cluster: self.name.clone(), reason });
        }
        state.members.push(Member {
            bootstrap: spec.cluster.bootstrap.clone(),
            group: spec.group.to_string(),
            properties: spec.properties.iter().cloned().collect(),
            alone: spec.membership == Membership::Alone,
            ..Member::default()
        });
        let member = state.members.len() - 1;
        state.rebalance();
        drop(state);
        self.notify();
        Ok(member)
    }
}
