//! The scheduler's queues, and its rule for the number of threads.
//!
//! At most `parallelism` threads run tasks, not counting those that are *occupied*: they have run one task for
//! [`OCCUPIED_AFTER`], because it blocks or has much to do. If tasks have been ready for that long as well, they may all be
//! about to block, so one more thread is allowed for each occupied one. The number then doubles at each step, and a task
//! behind `n` blocking ones waits for about log2(`n`) steps.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Condvar;
use slab::Slab;

use super::task::{Runnable, SleepKey};

/// Longer than an operating system's time slice, so that a thread that was only preempted rarely counts as occupied.
pub(super) const OCCUPIED_AFTER: Duration = Duration::from_millis(5);

/// Each task is in one queue or on one thread, so the number of tasks bounds the queues.
#[derive(Default)]
pub(super) struct State {
    /// The number of tasks that have not ended.
    pub(super) tasks: usize,
    pub(super) sleeping: BTreeMap<SleepKey, Runnable>,
    /// The tasks that wait for a thread, and since when.
    pub(super) ready: VecDeque<(Runnable, Instant)>,
    /// When each running task got its thread.
    pub(super) running: Slab<Instant>,
    /// The threads that wait for a task. The last is woken first, so that surplus threads stay idle and end.
    pub(super) idle: Vec<Arc<Condvar>>,
    /// The number of threads that were woken or started and have not looked for a task yet.
    pub(super) starting: usize,
    /// When the timer thread next wakes up. `None` if there is no such thread.
    pub(super) timer_due: Option<Instant>,
}

impl State {
    /// Makes the tasks ready whose deadline has passed. Returns the next deadline.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Instant> {
        loop {
            let first = self.sleeping.first_entry()?;
            let (deadline, _) = *first.key();
            if deadline > now {
                return Some(deadline);
            }
            self.ready.push_back((first.remove(), now));
        }
    }

    /// Whether a task is ready for which no thread is starting.
    pub(super) fn has_backlog(&self) -> bool {
        self.ready.len() > self.starting
    }

    /// Wakes idle threads for the ready tasks. Returns the number of threads that must be started as well.
    pub(super) fn wake_threads(&mut self, parallelism: usize, now: Instant) -> usize {
        let Some((_, ready_since)) = self.ready.front() else { return 0 };
        let is_long_ago = |since: &Instant| now.saturating_duration_since(*since) >= OCCUPIED_AFTER;
        let occupied = self.running.iter().filter(|(_, since)| is_long_ago(since)).count();
        let allowed = parallelism + if is_long_ago(ready_since) { occupied } else { 0 };
        let available = self.running.len() - occupied + self.starting;
        let wanted = allowed.saturating_sub(available).min(self.ready.len().saturating_sub(self.starting));
        wanted - self.wake_idle(wanted)
    }

    /// Wakes up to `count` idle threads, and returns their number.
    pub(super) fn wake_idle(&mut self, count: usize) -> usize {
        let count = count.min(self.idle.len());
        for thread in self.idle.drain(self.idle.len() - count..) {
            thread.notify_one();
        }
        self.starting += count;
        count
    }
}
