//! One assignment of one partition, as the poll thread and the workers share it.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Instant,
};

use zms_core::{
    consumer::{
        backpressure::Load,
        tracker::{Completed, Epoch, Tracker},
    },
    producer::gate::TopicGate,
};

use crate::consumer::{
    handler::delivery::Origin,
    status::{counts::Gauge, inspection::FailingRecord},
};

/// Work items hold the assignment that they were delivered under, so that a partition that is taken and given back is
/// never confused with itself: its earlier work completes into the earlier book, which is closed.
pub(crate) struct PartitionEpoch {
    pub(crate) origin: Arc<Origin>,
    pub(crate) partition: i32,
    pub(crate) epoch: Epoch,
    /// Of all assignments, and of this one: what is in memory, whatever is done of it.
    gauge: Arc<Gauge>,
    held: Gauge,
    // A plain lock: held for a few instructions by the poll thread once per batch and by a worker once per message.
    book: Mutex<Progress>,
    /// Counts the runs, and holds new ones back for good once the assignment is stopped. A run enters the gate before it
    /// calls a handler, so that whoever stops the assignment and then sees no run knows that none will begin.
    runs: TopicGate,
    /// Signalled from the stop on by each run that ends.
    changed: Condvar,
    /// The end of the log as far as it is known; negative while it is not.
    end: AtomicI64,
}

pub(crate) struct Progress {
    pub(crate) tracker: Tracker,
    pub(crate) trouble: Option<FailingRecord>,
    /// Messages that have used up their attempts and are tried on.
    pub(crate) blocked: BTreeSet<i64>,
}

impl PartitionEpoch {
    pub(crate) fn new(origin: Arc<Origin>, partition: i32, gauge: Arc<Gauge>, tracker: Tracker) -> Self {
        let runs = TopicGate::held();
        runs.open();
        Self {
            origin,
            partition,
            epoch: tracker.epoch(),
            gauge,
            held: Gauge::default(),
            book: Mutex::new(Progress { tracker, trouble: None, blocked: BTreeSet::new() }),
            runs,
            changed: Condvar::new(),
            end: AtomicI64::new(-1),
        }
    }

    /// Messages were taken into memory.
    pub(crate) fn take(&self, load: Load) {
        self.gauge.take(load);
        self.held.take(load);
    }

    pub(crate) fn give_back(&self, load: Load) {
        self.gauge.give_back(load);
        self.held.give_back(load);
    }

    /// What it has in memory: also what is done of messages that were fetched together with one that is not.
    pub(crate) fn held(&self) -> Load {
        self.held.load()
    }

    /// How far the log reaches.
    pub(crate) fn note_end(&self, end: i64) {
        self.end.store(end, Relaxed);
    }

    pub(crate) fn known_end(&self) -> Option<i64> {
        Some(self.end.load(Relaxed)).filter(|end| *end >= 0)
    }

    pub(crate) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a run, unless the assignment is stopped.
    pub(crate) fn begin(self: &Arc<Self>) -> Option<Run> {
        self.runs.enter().then(|| Run(Arc::clone(self)))
    }

    /// Runs that have begun and not ended.
    pub(crate) fn running(&self) -> usize {
        self.runs.in_flight()
    }

    pub(crate) fn note_trouble(&self, trouble: FailingRecord) {
        self.progress().trouble = Some(trouble);
    }

    /// This message is tried on although it has used up its attempts.
    pub(crate) fn note_blocked(&self, offset: i64) {
        self.progress().blocked.insert(offset);
    }

    /// Queued work is skipped from now on, running handlers go on.
    pub(crate) fn stop(&self) {
        self.progress().tracker.stop();
        self.runs.hold();
    }

    /// Waits until no handler runs; whether that came true before `deadline`. Only after [`stop`](Self::stop).
    pub(crate) fn drained_by(&self, deadline: Instant) -> bool {
        let mut book = self.progress();
        while self.running() > 0 {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            book = self.changed.wait_timeout(book, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        true
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.runs.is_held()
    }

    fn complete(&self, offset: i64) -> Completed {
        let mut book = self.progress();
        if book.trouble.as_ref().is_some_and(|trouble| trouble.offset == offset) {
            book.trouble = None;
        }
        if !book.blocked.is_empty() {
            book.blocked.remove(&offset);
        }
        book.tracker.complete(offset)
    }

    fn end_run(&self) {
        if self.runs.leave() {
            // Whoever waits looks at the count under this lock; without it the signal could come between the look and
            // the wait.
            drop(self.progress());
            self.changed.notify_all();
        }
    }
}

/// Some messages of one assignment being handled, one after the other or in one call. While it lives they count as
/// running; dropped, those not completed end without an outcome, also when their task is cancelled.
pub(crate) struct Run(Arc<PartitionEpoch>);

impl Run {
    /// A message is done.
    pub(crate) fn complete(&self, offset: i64) -> Completed {
        self.0.complete(offset)
    }

    /// Whether nothing more may begin in this run.
    pub(crate) fn is_stopped(&self) -> bool {
        self.0.is_stopped()
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.0.end_run();
    }
}
