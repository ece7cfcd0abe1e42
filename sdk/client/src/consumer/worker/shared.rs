//! Pool state that the workers and the poll thread share.

use std::{io, num::NonZeroUsize, sync::Arc, time::Instant};

use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tracing::{debug, warn};
use zms_core::{
    consumer::run_queue::{RunQueue, WorkerHandle},
    text::escaped,
};

use super::{
    batch_slice::{BatchSlice, Entry},
    lanes::{BatchSize, Lanes},
    outcome_processor::OutcomeProcessor,
    paused_entries::PausedEntries,
    run::WorkerRun,
    runner::{Runner, Worker, WorkerWaker},
    worker_status::{ActiveCall, Running, WorkerStatus},
};
use crate::{consumer::partition::pauses::Pauses, util::log_throttle::LogThrottle};

pub(crate) struct PoolState {
    pub(super) queue: RunQueue<Entry>,
    pub(super) lanes: Lanes,
    pub(super) paused: PausedEntries,
    pauses: Arc<Pauses>,
    pub(super) batch_size: BatchSize,
    runner: Arc<dyn Runner>,
    pub(super) processor: Arc<OutcomeProcessor>,
    // Locked briefly, to wake or inspect a worker.
    slots: Mutex<Vec<WorkerSlot>>,
    /// The last target of [`adapt`](Self::adapt), even if the resize failed. Locked during the resize.
    adapted: Mutex<Option<NonZeroUsize>>,
    spawn_failure_log: LogThrottle,
}

/// Per-worker state. A new worker takes over the slot of an exited one with the same index.
#[derive(Default)]
struct WorkerSlot {
    waker: Option<WorkerWaker>,
    status: Arc<WorkerStatus>,
    abort: Option<AbortHandle>,
    last_sample: Option<ActiveCall>,
}

impl PoolState {
    pub(super) fn new(
        runner: Arc<dyn Runner>,
        processor: Arc<OutcomeProcessor>,
        queue: RunQueue<Entry>,
        lanes: Lanes,
        pauses: Arc<Pauses>,
        batch_size: BatchSize,
    ) -> Arc<Self> {
        Arc::new(Self {
            queue,
            lanes,
            paused: PausedEntries::new(Arc::clone(&pauses)),
            pauses,
            batch_size,
            runner,
            processor,
            slots: Mutex::default(),
            adapted: Mutex::default(),
            spawn_failure_log: LogThrottle::default(),
        })
    }

    /// Runs an operation on the run queue and wakes the workers that it asks for.
    pub(super) fn schedule(&self, operation: impl FnOnce(&RunQueue<Entry>, &mut Vec<usize>)) {
        let mut wake = Vec::new();
        operation(&self.queue, &mut wake);
        self.wake(&mut wake);
    }

    /// Must be called before the worker first polls the queue, so that no wake-up is lost.
    pub(super) fn set_waker(&self, worker: usize, waker: WorkerWaker) {
        self.slots.lock()[worker].waker = Some(waker);
    }

    /// Wakes the listed workers and clears the list.
    pub(super) fn wake(&self, wake: &mut Vec<usize>) {
        if wake.is_empty() {
            return;
        }
        let slots = self.slots.lock();
        for worker in wake.drain(..) {
            if let Some(waker) = slots.get(worker).and_then(|slot| slot.waker.as_ref()) {
                waker.wake();
            }
        }
    }

    /// Sets the number of workers. If one cannot be started, the previous number is restored.
    pub(super) fn resize(self: &Arc<Self>, workers: NonZeroUsize) -> io::Result<()> {
        let before = NonZeroUsize::new(self.queue.workers());
        let mut wake = Vec::new();
        let handles = self.queue.resize(workers, &mut wake);
        let mut failure = None;
        for handle in handles {
            if failure.is_some() {
                self.queue.vacate(handle, &mut wake);
                continue;
            }
            failure = self.start_worker(handle, &mut wake).err();
        }
        if let (Some(_), Some(before)) = (&failure, before) {
            // Every handle below the previous number already has a worker.
            drop(self.queue.resize(before, &mut wake));
        }
        self.wake(&mut wake);
        failure.map_or(Ok(()), Err)
    }

    /// Resizes the pool to the adaptive target. Called after every run, because another pool may have changed the
    /// target, even before this one started.
    pub(super) fn adapt(self: &Arc<Self>) {
        if self.processor.limiter.workers().is_none_or(|workers| workers.get() == self.queue.workers()) {
            return;
        }
        // The worker that holds the lock checks again after its next run.
        let Some(mut adapted) = self.adapted.try_lock() else { return };
        let Some(workers) = self.processor.limiter.workers().filter(|workers| Some(*workers) != *adapted)
        else {
            return;
        };
        *adapted = Some(workers);
        match self.resize(workers) {
            Ok(()) => debug!(workers, "adapted the number of workers to handler latency"),
            Err(error) => {
                if let Some(not_logged) = self.spawn_failure_log.pass() {
                    warn!(workers, error = %escaped(&error), not_logged,
                        "cannot start another worker thread");
                }
            }
        }
    }

    fn start_worker(self: &Arc<Self>, handle: WorkerHandle<Entry>, wake: &mut Vec<usize>) -> io::Result<()> {
        let index = handle.index();
        let status = {
            let mut slots = self.slots.lock();
            if slots.len() <= index {
                slots.resize_with(index + 1, WorkerSlot::default);
            }
            Arc::clone(&slots[index].status)
        };
        let run = WorkerRun::new(Arc::clone(&self.processor), Arc::clone(&self.pauses), status, index);
        let worker = Worker { shared: Arc::clone(self), handle, run, wake: Vec::new(), unsent_outputs: None };
        match self.runner.start(Box::new(worker)) {
            Ok(abort) => {
                self.slots.lock()[index].abort = abort;
                Ok(())
            }
            Err((worker, error)) => {
                self.queue.vacate(worker.handle, wake);
                Err(error)
            }
        }
    }

    /// Drops the queued messages of stopped assignments and returns their number.
    pub(super) fn purge(&self) -> usize {
        // Workers take the entries that are still paused out of the queue again.
        self.schedule(|queue, wake| queue.put(&mut self.paused.take_all(), wake));
        let mut ready = Vec::new();
        let from_lanes = self.lanes.purge(&mut ready);
        let mut unordered = 0;
        let mut keep = |slices: &[BatchSlice]| {
            // All slices of an entry belong to one assignment.
            let stopped = slices.first().is_some_and(|slice| slice.assignment().is_stopped());
            unordered += if stopped { slices.iter().map(BatchSlice::len).sum() } else { 0 };
            !stopped
        };
        self.queue.retain(|entry| match entry {
            Entry::Lane(lane, ticket) => self.lanes.is_waiting(*lane, *ticket),
            Entry::One(slice) => keep(std::slice::from_ref(slice)),
            Entry::Many(slices) => keep(slices),
        });
        self.schedule(|queue, wake| queue.put(&mut ready, wake));
        from_lanes + unordered
    }

    /// Finds the worker that is handling a message.
    pub(crate) fn running(&self, epoch: u64, offset: i64) -> Option<(usize, Running)> {
        let slots = self.slots.lock();
        let mut workers = slots.iter().enumerate();
        workers.find_map(|(worker, slot)| Some((worker, slot.status.running(epoch, offset)?)))
    }

    /// Samples the handler calls in progress.
    pub(super) fn active_calls(&self, now: Instant) -> Vec<ActiveCall> {
        let sample = |slot: &mut WorkerSlot| {
            slot.last_sample = slot.status.sample(slot.last_sample, now);
            slot.last_sample
        };
        let unacknowledged = self.runner.oldest_unacknowledged(self);
        self.slots.lock().iter_mut().filter_map(sample).chain(unacknowledged).collect()
    }

    /// Cancels async handlers. Blocking handlers cannot be cancelled.
    pub(super) fn abort(&self) {
        for slot in self.slots.lock().iter() {
            if let Some(task) = &slot.abort {
                task.abort();
            }
        }
    }

    /// Tells all workers to exit.
    pub(super) fn close(&self) {
        self.schedule(RunQueue::close);
    }
}
