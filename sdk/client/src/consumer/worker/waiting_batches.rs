//! Holds fetched messages back until they fill a batch or have waited long enough.

use std::{
    collections::{BTreeMap, VecDeque},
    num::NonZeroUsize,
    time::{Duration, Instant},
};

use super::batch_slice::BatchSlice;

/// The messages that wait for a fuller batch. The poll thread owns them, so they occupy no worker, and nothing waits for
/// them when their assignment ends. They count against the buffer limits like queued messages.
pub(super) struct WaitingBatches {
    max: NonZeroUsize,
    wait: Duration,
    /// By epoch. No entry is empty.
    assignments: BTreeMap<u64, Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// Each slice with the end of its wait.
    slices: VecDeque<(BatchSlice, Instant)>,
    messages: usize,
}

impl WaitingBatches {
    pub(super) fn new(max: NonZeroUsize, wait: Duration) -> Self {
        Self { max, wait, assignments: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, slice: BatchSlice, now: Instant) {
        let waiting = self.assignments.entry(slice.assignment().epoch.0).or_default();
        waiting.messages += slice.len();
        waiting.slices.push_back((slice, now + self.wait));
    }

    /// Takes the full batches, and all messages of a partition whose wait has ended or for which `flush` returns `true`.
    pub(super) fn take_ready(&mut self, now: Instant, flush: impl Fn(i32) -> bool) -> Vec<BatchSlice> {
        let mut ready = Vec::new();
        self.assignments.retain(|_, waiting| {
            let is_due =
                |(first, due): &(BatchSlice, Instant)| *due <= now || flush(first.assignment().partition);
            waiting.take(waiting.messages - waiting.messages % self.max, &mut ready);
            if waiting.slices.front().is_some_and(is_due) {
                waiting.take(waiting.messages, &mut ready);
            }
            waiting.messages > 0
        });
        ready
    }

    /// Returns the time at which the first wait ends.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.assignments.values().filter_map(|waiting| Some(waiting.slices.front()?.1)).min()
    }

    /// Drops the messages of stopped assignments and returns their number.
    pub(super) fn purge(&mut self) -> usize {
        let mut purged = 0;
        self.assignments.retain(|_, waiting| {
            let is_stopped = waiting.slices.front().is_some_and(|(first, _)| first.assignment().is_stopped());
            purged += if is_stopped { waiting.messages } else { 0 };
            !is_stopped
        });
        purged
    }
}

impl Waiting {
    /// Moves the first `count` messages to `ready`.
    fn take(&mut self, mut count: usize, ready: &mut Vec<BatchSlice>) {
        self.messages -= count;
        while let Some((first, _)) = self.slices.front_mut().filter(|_| count > 0) {
            if let Some(part) = first.split(count) {
                ready.push(part);
                return;
            }
            count -= first.len();
            ready.extend(self.slices.pop_front().map(|(slice, _)| slice));
        }
    }
}
