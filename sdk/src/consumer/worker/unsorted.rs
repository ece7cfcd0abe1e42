//! A partition's messages that have not been sorted into key lanes, because handlers are fast.
//!
//! Offset order satisfies key order, so one worker at a time handles such messages a batch per run. A message gets a
//! lane only when it would delay other keys: when it fails, when its call is slow, or when its key already has a lane.
//! The run is then *detached*: it keeps that one message, and any worker can continue with the rest.
//!
//! Key order holds because a key's messages in a lane are always older than those here, and a run contains no key that
//! has a lane. No lane of the partition is created during a run, since that happens only under this queue's lock.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;

use super::{
    batch_slice::{BatchSlice, Entry, Lane},
    shared::PoolState,
};

/// A run is detached at this check since the queue's last progress, which is the first after a whole interval.
const DETACH_AT_CHECK: u32 = 2;
/// The queue is sorted into lanes at this check. Either many calls are slow, or no worker is free to take the queue.
const SORT_AT_CHECK: u32 = 5;

/// The unsorted messages of one partition, from any number of its assignments.
#[derive(Default)]
pub(super) struct UnsortedQueue(Mutex<State>);

#[derive(Default)]
struct State {
    /// The messages that no run has taken. None of them has been attempted.
    slices: VecDeque<BatchSlice>,
    /// The ticket of the attached run, and its messages from the current one on.
    run: Option<(u64, BatchSlice)>,
    /// The tickets of the detached runs that have not ended, with the lane that each of them holds.
    detached: Vec<(u64, Option<Lane>)>,
    tickets: u64,
    /// The run queue has an entry for this queue. Never set while a run is attached.
    is_queued: bool,
    /// The checks since an attached run last ended.
    checks: u32,
}

/// A worker's run on an [`UnsortedQueue`]. The worker owns only its current message, and asks for each further one.
pub(super) struct UnsortedRun {
    queue: Arc<UnsortedQueue>,
    ticket: u64,
}

impl UnsortedQueue {
    /// Appends messages. Returns an entry for the run queue if the queue needs a worker.
    pub(super) fn push(self: &Arc<Self>, slice: BatchSlice) -> Option<Entry> {
        let mut state = self.0.lock();
        state.slices.push_back(slice);
        state.entry(self)
    }

    /// Starts a run and returns its first message. Adds the entries of new lanes to `ready`.
    pub(super) fn start_run(
        self: Arc<Self>,
        pool: &PoolState,
        ready: &mut Vec<Entry>,
    ) -> Option<(UnsortedRun, BatchSlice)> {
        let mut state = self.0.lock();
        state.is_queued = false;
        if !pool.speed.is_fast() {
            state.sort(pool, ready);
        }
        let slice = state.take_without_lanes(pool, ready)?;
        state.tickets += 1;
        let (ticket, first) = (state.tickets, slice.nth(0));
        state.run = Some((ticket, slice));
        drop(state);
        Some((UnsortedRun { queue: self, ticket }, first))
    }

    /// Moves all messages to their lanes.
    pub(super) fn sort(&self, pool: &PoolState, ready: &mut Vec<Entry>) {
        self.0.lock().sort(pool, ready);
    }

    /// Frees the messages that wait behind a slow call. Must be called at regular intervals until it returns `false`,
    /// which means that the queue is empty and no run is attached.
    pub(super) fn check(self: &Arc<Self>, pool: &PoolState, ready: &mut Vec<Entry>) -> bool {
        let mut state = self.0.lock();
        state.checks += 1;
        if state.checks >= SORT_AT_CHECK || !pool.speed.is_fast() {
            state.sort(pool, ready);
        } else if state.checks >= DETACH_AT_CHECK {
            state.detach(pool);
            ready.extend(state.entry(self));
        }
        state.run.is_some() || !state.slices.is_empty()
    }

    /// Drops the waiting messages of stopped assignments and returns their number.
    pub(super) fn purge(&self) -> usize {
        let state = &mut *self.0.lock();
        let mut purged = 0;
        if let Some((_, slice)) = state.run.as_mut().filter(|(_, slice)| slice.assignment().is_stopped()) {
            purged += slice.len() - 1;
            *slice = slice.nth(0);
        }
        state.slices.retain(|slice| {
            let is_stopped = slice.assignment().is_stopped();
            purged += if is_stopped { slice.len() } else { 0 };
            !is_stopped
        });
        purged
    }
}

impl UnsortedRun {
    /// Takes the message after the current one, which is done. Returns `false` if the run has no more.
    pub(super) fn advance(&self) -> bool {
        match &mut self.queue.0.lock().run {
            Some((ticket, slice)) if *ticket == self.ticket && slice.len() > 1 => slice.advance(),
            _ => false,
        }
    }

    /// Ends the run. Returns the lane that the worker now holds, which it does if the run was detached or its current
    /// message is unfinished. Also returns an entry for the run queue if the queue needs a worker.
    pub(super) fn end(self, pool: &PoolState, is_unfinished: bool) -> (Option<Lane>, Option<Entry>) {
        let mut state = self.queue.0.lock();
        if state.run.as_ref().is_some_and(|(ticket, _)| *ticket == self.ticket) {
            state.checks = 0;
            if is_unfinished {
                state.detach(pool);
            } else if let Some((_, slice)) = state.run.take() {
                state.put_back_rest(slice);
            }
        }
        let detached = state.detached.iter().position(|(ticket, _)| *ticket == self.ticket);
        let lane = detached.and_then(|index| state.detached.swap_remove(index).1);
        (lane, state.entry(&self.queue))
    }
}

impl State {
    /// Returns an entry for the run queue if there are messages and no worker is due to handle them.
    fn entry(&mut self, queue: &Arc<UnsortedQueue>) -> Option<Entry> {
        if self.is_queued || self.run.is_some() || self.slices.is_empty() {
            return None;
        }
        self.is_queued = true;
        Some(Entry::Unsorted(Arc::clone(queue)))
    }

    /// Takes the first consecutive messages whose keys have no lane, and appends those before them to their lanes.
    fn take_without_lanes(&mut self, pool: &PoolState, ready: &mut Vec<Entry>) -> Option<BatchSlice> {
        loop {
            let front = self.slices.front_mut()?;
            if front.assignment().is_stopped() {
                pool.processor.stats.dropped.add(front.len());
                self.slices.pop_front();
                continue;
            }
            let count = if pool.lanes.is_empty() {
                front.len()
            } else {
                let hashes = front.messages().map(|message| pool.key_hash(message));
                hashes.take_while(|hash| !hash.is_some_and(|hash| pool.lanes.contains(hash))).count()
            };
            let slice = front.split(count.max(1)).or_else(|| self.slices.pop_front())?;
            if count > 0 {
                return Some(slice);
            }
            pool.sort(&slice, ready);
        }
    }

    /// Gives the attached run the lane of its current message, and takes its other messages back.
    fn detach(&mut self, pool: &PoolState) {
        let Some((ticket, slice)) = self.run.take() else { return };
        let lane = pool.key_hash(slice.first()).map(|hash| pool.lanes.occupy(hash));
        self.detached.push((ticket, lane));
        self.put_back_rest(slice);
    }

    /// Returns all but the first message of a run to the queue.
    fn put_back_rest(&mut self, mut slice: BatchSlice) {
        if slice.advance() {
            self.slices.push_front(slice);
        }
    }

    fn sort(&mut self, pool: &PoolState, ready: &mut Vec<Entry>) {
        self.detach(pool);
        for slice in self.slices.drain(..) {
            pool.sort(&slice, ready);
        }
    }
}
