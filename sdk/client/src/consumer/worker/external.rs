//! Workers that the caller drives. The bindings run them on Python's threads and tasks, and on goroutines.

use std::{
    fmt, io,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, MaybeDone, maybe_done},
    task::AtomicWaker,
};
use tokio::{sync::mpsc, task::AbortHandle};

use super::{
    admission::Admission,
    lanes::BatchSize,
    runner::{Runner, Step, Worker, WorkerWaker},
};
use crate::consumer::handler::{
    batch::{Batch, Outcomes},
    delivery::Delivery,
    outcome::Outcome,
};

/// Passes each new worker to a function that starts it.
pub(crate) struct External<F> {
    pub(crate) start_worker: F,
    /// Gets the reason for which the first worker was lost.
    pub(crate) losses: mpsc::Sender<String>,
}

impl<F: Fn(ExternalWorker) + Send + Sync> Runner for External<F> {
    fn start(&self, worker: Box<Worker>) -> Result<Option<AbortHandle>, (Box<Worker>, io::Error)> {
        let waker = Arc::new(AtomicWaker::new());
        worker.shared.set_waker(worker.handle.index(), WorkerWaker::Stream(Arc::clone(&waker)));
        let losses = self.losses.clone();
        (self.start_worker)(ExternalWorker {
            worker,
            waker,
            state: State::Idle,
            call_began: None,
            abort: None,
            losses,
        });
        Ok(None)
    }
}

/// One worker of a subscription. Its owner calls [`next`](Self::next) until that returns [`Work::End`].
///
/// Dropping it earlier leaves its messages uncommitted, and ends a running subscription with a fault.
pub struct ExternalWorker {
    worker: Box<Worker>,
    waker: Arc<AtomicWaker>,
    state: State,
    /// When the current call began, if calls have a time limit.
    call_began: Option<Instant>,
    /// Completes when the current call must be cancelled. It exists once the caller has asked for that.
    abort: Option<MaybeDone<BoxFuture<'static, ()>>>,
    losses: mpsc::Sender<String>,
}

enum State {
    Idle,
    Acquiring(BoxFuture<'static, Admission>),
    /// A run is open, and holds its admission.
    Running {
        _admission: Option<Admission>,
        is_in_call: bool,
    },
    Ended,
}

/// The next step of an [`ExternalWorker`].
#[derive(Debug)]
pub enum Work {
    /// Call the handler with this message.
    One(Delivery),
    /// Call the handler with this batch.
    Batch(Batch),
    /// Wait for the waker, or until this time.
    Wait(Option<Instant>),
    /// Drop the worker.
    End,
}

impl ExternalWorker {
    /// Ends the handler call that the previous step began, if any, with its outcome and the reason of a
    /// failure. Then returns the next step, without blocking.
    pub fn next(&mut self, mut result: (Outcome, Option<String>), waker: &Waker) -> Work {
        let takes_batches = matches!(self.worker.shared.batch_size, BatchSize::UpTo(_));
        if matches!(self.state, State::Running { is_in_call: true, .. }) {
            self.abort = None;
            if let Some(began) = self.call_began.take() {
                result = self.worker.run.check_timeout(began.elapsed(), result);
            }
            let (outcome, reason) = result;
            if takes_batches {
                self.worker.run.end_batch(Ok(Outcomes::Same(outcome, reason)));
                self.finish_run();
            } else if matches!(outcome, Outcome::Done) {
                self.worker.run.end_done();
            } else {
                self.worker.run.end(Ok((outcome, reason)));
            }
        }
        loop {
            match &mut self.state {
                State::Idle => {
                    self.waker.register(waker);
                    self.state = match self.worker.step(Instant::now) {
                        Step::Handle { .. } => match self.worker.admission() {
                            Some(admission) => State::Acquiring(admission.boxed()),
                            None => State::Running { _admission: None, is_in_call: false },
                        },
                        Step::Wait(until) => return Work::Wait(until),
                        Step::End => State::Ended,
                    };
                }
                State::Acquiring(admission) => match admission.poll_unpin(&mut Context::from_waker(waker)) {
                    Poll::Ready(admission) => {
                        self.state = State::Running { _admission: Some(admission), is_in_call: false };
                    }
                    Poll::Pending => return Work::Wait(None),
                },
                State::Running { is_in_call, .. } => {
                    let run = &mut self.worker.run;
                    let work =
                        if takes_batches { run.batch().map(Work::Batch) } else { run.next().map(Work::One) };
                    if let Some(work) = work {
                        *is_in_call = true;
                        self.call_began = self.timeout().map(|_| Instant::now());
                        return work;
                    }
                    self.finish_run();
                }
                State::Ended => return Work::End,
            }
        }
    }

    /// Returns `true` if the caller must cancel the current call, because the member cannot keep its partition
    /// any longer. The call's result is then ignored. Otherwise `waker` is woken when that changes.
    pub fn poll_cancelled(&mut self, waker: &Waker) -> bool {
        let is_in_call = matches!(self.state, State::Running { is_in_call: true, .. });
        let Some(message) = self.worker.run.current().filter(|_| is_in_call) else { return false };
        let abort = self.abort.get_or_insert_with(|| {
            let (epoch, offset) = (Arc::clone(message.assignment()), message.offset());
            maybe_done(async move { epoch.aborted(offset).await }.boxed())
        });
        abort.poll_unpin(&mut Context::from_waker(waker)).is_ready()
    }

    /// Returns the time limit of a call. The caller interrupts the handler if it can, and the worker counts
    /// the calls that have exceeded the limit.
    pub fn timeout(&self) -> Option<Duration> {
        self.worker.run.processor().timeout
    }

    /// Drops the worker before its end, and names the reason in the subscription's fault.
    pub fn abandon(self, reason: String) {
        self.report_loss(reason);
    }

    fn report_loss(&self, reason: String) {
        if !matches!(self.state, State::Ended) {
            // This fails only if a loss was reported already, or the subscription is stopping.
            drop(self.losses.try_send(reason));
        }
    }

    fn finish_run(&mut self) {
        self.worker.finish_run(Instant::now);
        self.state = State::Idle;
    }
}

impl Drop for ExternalWorker {
    fn drop(&mut self) {
        self.report_loss("its task was cancelled, or its thread has ended".to_owned());
    }
}

impl fmt::Debug for ExternalWorker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExternalWorker").field("index", &self.worker.handle.index()).finish_non_exhaustive()
    }
}
