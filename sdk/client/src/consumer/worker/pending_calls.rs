//! The calls of a run that have returned, and whose outputs await their acknowledgement.
//!
//! A run goes on calling the handler while those outputs are in flight. When it ends, its lane stays running
//! without a worker until they have their results. If one has failed, its call fails, and the later calls of
//! the run return to the lane as if they had not been made.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use tokio::{runtime::Handle, sync::oneshot};

use super::{
    batch_slice::{BatchSlice, Lane},
    ended_batch::EndedBatch,
    outcome_processor::{HandlerResult, NextAction},
    retry_scheduler::reschedule,
    run::Unfinished,
    shared::PoolState,
};
use crate::{
    consumer::{
        handler::{
            batch::Outcomes,
            outcome::IntoOutcome,
            outputs::{Output, OutputFailure, OutputSequence, OutputSink, assign_ids},
            permanent::PermanentError,
        },
        partition::epoch::RunGuard,
    },
    util::runtime::background,
};

/// Where the outputs of a subscription go.
pub(crate) struct Outputs {
    sink: Arc<dyn OutputSink>,
    /// See [`assign_ids`].
    scope: String,
    is_used: AtomicBool,
}

impl Outputs {
    pub(crate) fn new(sink: Arc<dyn OutputSink>, scope: String) -> Self {
        Self { sink, scope, is_used: AtomicBool::new(false) }
    }

    /// Fails every call that has an output.
    pub(crate) fn refused(reason: &'static str) -> Self {
        Self::new(Arc::new(Refusal(reason)), String::new())
    }

    /// Returns `true` once a call has had an output.
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }
}

pub(super) struct PendingCalls {
    sequence: Box<dyn OutputSequence>,
    calls: Calls,
}

struct Calls {
    /// The message of each call that has succeeded, and the number of outputs up to and including its own.
    succeeded: Vec<(BatchSlice, usize)>,
    /// The failure of the call after those, whose message is the first that the run has left.
    failure: Option<HandlerResult>,
    /// The messages had one call with one result, so an output may stand for several of them.
    is_one_call: bool,
    guard: RunGuard,
    worker: usize,
}

/// The messages that the run has not handled, which return to its lane.
struct Remainder {
    lane: Option<Lane>,
    slices: VecDeque<BatchSlice>,
    retry_delay: Option<Duration>,
}

impl PendingCalls {
    pub(super) fn new(outputs: &Outputs, mut guard: RunGuard, worker: usize) -> Self {
        if !outputs.is_used() {
            outputs.is_used.store(true, Relaxed);
        }
        guard.begin_publishing();
        Self {
            sequence: outputs.sink.open(),
            calls: Calls { succeeded: Vec::new(), failure: None, is_one_call: false, guard, worker },
        }
    }

    /// Adds a call that has succeeded. `message` has only its message.
    pub(super) fn push(&mut self, destination: &Outputs, message: BatchSlice, mut outputs: Vec<Output>) {
        assign_ids(&destination.scope, &message.first().delivery(), &mut outputs);
        let before = self.calls.succeeded.last().map_or(0, |(_, outputs)| *outputs);
        self.calls.succeeded.push((message, before + outputs.len()));
        for output in outputs {
            self.sequence.push(output);
        }
    }

    /// Adds a call that has failed. That counts only if the earlier calls succeed.
    pub(super) fn push_failure(&mut self, result: HandlerResult) {
        self.calls.failure = Some(result);
    }

    /// Makes a failed output fail all messages, like an error of their batch's handler.
    pub(super) fn fail_together(&mut self) {
        self.calls.is_one_call = true;
    }

    /// Returns `true` if the run must not begin another call.
    pub(super) fn is_full(&self) -> bool {
        self.calls.failure.is_some() || self.sequence.has_unsent()
    }

    /// Takes over what the run has left, and settles the calls in the background. If outputs are still
    /// outside the send buffer, this returns a signal that the worker must await, so that it does not make
    /// more.
    pub(super) fn settle_later(
        self,
        pool: &Arc<PoolState>,
        unfinished: Unfinished<'_>,
    ) -> Option<oneshot::Receiver<()>> {
        let Self { sequence, calls } = self;
        let Unfinished { lane, slices, retry_delay, .. } = unfinished;
        let remainder = Remainder { lane, slices: std::mem::take(slices), retry_delay };
        let (unsent, signal) = sequence.has_unsent().then(oneshot::channel).unzip();
        let (expired, pool) = (calls.guard.expired(), Arc::clone(pool));
        pool.processor.outputs.sink.runtime().spawn(async move {
            let result = tokio::select! {
                biased;
                result = sequence.finish(unsent) => result,
                () = expired => Err(OutputFailure { position: 0, error: "the partition is released".into() }),
            };
            calls.settle(&pool, result, remainder);
        });
        signal
    }
}

impl Calls {
    fn settle(self, pool: &Arc<PoolState>, result: Result<(), OutputFailure>, remainder: Remainder) {
        let Self { mut succeeded, mut failure, is_one_call, guard, worker } = self;
        let Remainder { lane, mut slices, mut retry_delay } = remainder;
        if let Err(OutputFailure { position, error }) = result {
            let done = succeeded.partition_point(|(_, outputs)| !is_one_call && *outputs <= position);
            succeeded.drain(done..).rev().for_each(|(message, _)| slices.push_front(message));
            // The end of the assignment may be the cause, and the next owner repeats the call anyway.
            failure = (!guard.is_stopped()).then(|| Err::<(), _>(error).into_outcome());
        }
        for (message, _) in succeeded {
            pool.processor.complete(message.first(), &guard, worker);
        }
        if let Some((outcome, reason)) = failure.take_if(|_| is_one_call) {
            let batch =
                EndedBatch { processor: &pool.processor, guard: &guard, worker, is_ordered: lane.is_some() };
            retry_delay = retry_delay.max(batch.settle(&mut slices, &Outcomes::Same(outcome, reason)));
        }
        if let Some((result, first)) = failure.zip(slices.front_mut()) {
            match pool.processor.process(first.first(), &guard, worker, result) {
                NextAction::Done if first.advance() => {}
                NextAction::Done => drop(slices.pop_front()),
                NextAction::Retry(delay) => {
                    retry_delay = retry_delay.max(Some(delay));
                    first.fail();
                }
                NextAction::Publish(pending) => first.set_dead_letter(pending),
            }
        }
        let unfinished = Unfinished { lane, slices: &mut slices, guard: Some(guard), retry_delay };
        if let Some(entry) = reschedule(pool, unfinished, Instant::now) {
            pool.schedule(|queue, wake| queue.put(&mut vec![entry], wake));
        }
    }
}

/// The sink of a subscription that cannot have outputs, with the reason.
#[derive(Clone, Copy)]
struct Refusal(&'static str);

impl OutputSink for Refusal {
    fn open(&self) -> Box<dyn OutputSequence> {
        Box::new(*self)
    }

    fn runtime(&self) -> Handle {
        background()
    }
}

impl OutputSequence for Refusal {
    fn push(&mut self, _: Output) {}

    fn has_unsent(&self) -> bool {
        true
    }

    fn finish(
        self: Box<Self>,
        _: Option<oneshot::Sender<()>>,
    ) -> BoxFuture<'static, Result<(), OutputFailure>> {
        Box::pin(async move { Err(OutputFailure { position: 0, error: PermanentError::new(self.0).into() }) })
    }
}
