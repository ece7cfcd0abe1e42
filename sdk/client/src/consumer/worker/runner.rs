//! The worker loop, on a thread or on a Tokio task.

use std::{io, sync::Arc, time::Instant};

use crossbeam_utils::sync::{Parker, Unparker};
use futures_util::task::AtomicWaker;
use tokio::{
    sync::{Notify, oneshot},
    task::AbortHandle,
};
use zms_core::consumer::run_queue::{Next, WorkerHandle};

use super::{
    admission::wait_blocking,
    batch_slice::Entry,
    handlers::{AsyncHandler, BlockingHandler},
    retry_scheduler,
    run::WorkerRun,
    shared::PoolState,
    worker_status::ActiveCall,
};
use crate::util::thread::spawn_detached;

/// A task yields to the runtime after this many handler calls, in case none of them awaited.
const YIELD_AFTER: usize = 64;

/// Starts workers. Erases the handler's type.
pub(crate) trait Runner: Send + Sync {
    /// Starts a worker and returns its abort handle, if it has one. On failure, returns the worker.
    fn start(&self, worker: Box<Worker>) -> Result<Option<AbortHandle>, (Box<Worker>, io::Error)>;

    /// Returns the oldest message of `pool` that the application holds outside a worker, as it does with a stream.
    fn oldest_unacknowledged(&self, _pool: &PoolState) -> Option<ActiveCall> {
        None
    }
}

/// Runs a blocking handler, with one thread per worker.
pub(crate) struct Threads<H> {
    pub(crate) name: String,
    pub(crate) handler: Arc<H>,
}

/// Runs an async handler, with one task per worker.
pub(crate) struct Tasks<H> {
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) handler: Arc<H>,
}

/// The state that one worker owns.
pub(crate) struct Worker {
    pub(super) shared: Arc<PoolState>,
    pub(super) handle: WorkerHandle<Entry>,
    pub(super) run: WorkerRun,
    /// Workers to wake; empty between calls.
    pub(super) wake: Vec<usize>,
    /// Ends when the outputs of the last run are in the send buffer, if they were not at its end.
    pub(super) unsent_outputs: Option<oneshot::Receiver<()>>,
}

/// Wakes one worker. If the worker is not waiting, its next wait returns immediately.
pub(super) enum WorkerWaker {
    Thread(Unparker),
    Task(Arc<Notify>),
    Stream(Arc<AtomicWaker>),
}

impl WorkerWaker {
    pub(super) fn wake(&self) {
        match self {
            Self::Thread(thread) => thread.unpark(),
            Self::Task(task) => task.notify_one(),
            Self::Stream(stream) => stream.wake(),
        }
    }
}

pub(super) enum Step {
    /// A run has started. `woke_others` is set if other workers were woken for the remaining work.
    Handle {
        woke_others: bool,
    },
    Wait(Option<Instant>),
    End,
}

impl Worker {
    pub(super) fn step(&mut self, clock: impl Fn() -> Instant) -> Step {
        loop {
            let next = self.shared.queue.next(&mut self.handle, &clock, &mut self.wake);
            let woke_others = !self.wake.is_empty();
            self.shared.wake(&mut self.wake);
            match next {
                Next::Run(entry) => {
                    if let Some(entry) = self.shared.paused.admit(entry, &self.shared.lanes)
                        && self.run.open(entry, &self.shared.lanes, self.shared.batch_size)
                    {
                        return Step::Handle { woke_others };
                    }
                }
                Next::Sleep(until) => return Step::Wait(until),
                Next::End => return Step::End,
            }
        }
    }

    pub(super) fn finish_run(&mut self, clock: impl Fn() -> Instant) {
        if let Some(pending) = self.run.take_pending() {
            self.unsent_outputs = pending.settle_later(&self.shared, self.run.close());
        } else if let Some(entry) = retry_scheduler::reschedule(&self.shared, self.run.close(), clock) {
            self.shared.queue.put_back(&self.handle, entry, &mut self.wake);
            self.shared.wake(&mut self.wake);
        }
        if let Some(until) = self.run.take_throttled_until() {
            self.shared.queue.hold(&mut self.handle, until, &mut self.wake);
            self.shared.wake(&mut self.wake);
        }
        self.shared.adapt();
    }
}

impl<H: BlockingHandler> Runner for Threads<H> {
    fn start(&self, worker: Box<Worker>) -> Result<Option<AbortHandle>, (Box<Worker>, io::Error)> {
        let handler = Arc::clone(&self.handler);
        let parker = Parker::new();
        worker.shared.set_waker(worker.handle.index(), WorkerWaker::Thread(parker.unparker().clone()));
        // A failed spawn drops its closure, so the worker is handed over only afterwards.
        let (sender, receiver) = crossbeam_channel::bounded::<Box<Worker>>(1);
        let name = format!("{}-{}", self.name, worker.handle.index());
        let started = spawn_detached(name, move || {
            if let Ok(worker) = receiver.recv() {
                run_thread(worker, &parker, &*handler);
            }
        });
        match started {
            Ok(_) => {
                // Cannot fail or block: the thread holds the receiver and the channel is empty.
                drop(sender.send(worker));
                Ok(None)
            }
            Err(error) => Err((worker, error)),
        }
    }
}

fn run_thread(mut worker: Box<Worker>, parker: &Parker, handler: &impl BlockingHandler) {
    loop {
        match worker.step(Instant::now) {
            Step::Handle { .. } => {
                let _admission = worker.admission().map(wait_blocking);
                handler.handle(&mut worker.run);
                worker.finish_run(Instant::now);
            }
            Step::Wait(Some(until)) => parker.park_deadline(until),
            Step::Wait(None) => parker.park(),
            Step::End => return,
        }
    }
}

impl<H: AsyncHandler> Runner for Tasks<H> {
    fn start(&self, worker: Box<Worker>) -> Result<Option<AbortHandle>, (Box<Worker>, io::Error)> {
        let handler = Arc::clone(&self.handler);
        let notify = Arc::new(Notify::new());
        worker.shared.set_waker(worker.handle.index(), WorkerWaker::Task(Arc::clone(&notify)));
        let task = self.runtime.spawn(async move { run_task(worker, &notify, &*handler).await });
        Ok(Some(task.abort_handle()))
    }
}

async fn run_task(mut worker: Box<Worker>, notify: &Notify, handler: &impl AsyncHandler) {
    // Use the runtime's clock, which tests can pause.
    let clock = || tokio::time::Instant::now().into_std();
    let mut calls = 0;
    loop {
        match worker.step(clock) {
            Step::Handle { woke_others } => {
                if woke_others {
                    // Tokio may keep a task that this one woke on this thread until it yields.
                    tokio::task::yield_now().await;
                }
                let admission = match worker.admission() {
                    Some(admission) => Some(admission.await),
                    None => None,
                };
                handler.handle(&mut worker.run).await;
                drop(admission);
                worker.finish_run(clock);
                calls += worker.run.take_calls();
                if calls >= YIELD_AFTER {
                    calls = 0;
                    tokio::task::yield_now().await;
                }
            }
            Step::Wait(until) => {
                calls = 0;
                match until {
                    Some(until) => drop(tokio::time::timeout_at(until.into(), notify.notified()).await),
                    None => notify.notified().await,
                }
            }
            Step::End => return,
        }
    }
}
