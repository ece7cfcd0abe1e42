//! Calls the four kinds of handler: blocking or async, per message or per batch.

use std::{
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    slice::from_ref,
    time::Duration,
};

use futures_util::FutureExt;

use super::{
    outcome_processor::HandlerResult,
    run::{CallResult, WorkerRun},
};
use crate::{
    consumer::handler::{
        batch::{Batch, IntoOutcomes, Outcomes},
        delivery::Delivery,
        outcome::{IntoOutcome, Outcome},
    },
    trace::{ConsumedRecord, ProcessSpan},
};

/// A handler that runs on a worker thread.
pub(crate) trait BlockingHandler: Send + Sync + 'static {
    /// Handles the messages of a run.
    fn handle(&self, run: &mut WorkerRun);
}

/// A handler that runs on a Tokio task.
pub(crate) trait AsyncHandler: Send + Sync + 'static {
    /// Handles the messages of a run.
    fn handle(&self, run: &mut WorkerRun) -> impl Future<Output = ()> + Send;
}

/// A handler that takes one message.
pub(crate) struct PerMessage<H>(pub(crate) H);

/// A handler that takes a batch.
pub(crate) struct PerBatch<H>(pub(crate) H);

/// The `error.type` and status description for the span of a failed call.
pub(super) fn failure<T>(
    ended: &CallResult<T>,
    said: impl FnOnce(&T) -> HandlerResult,
) -> Option<(&'static str, String)> {
    let Ok((outcome, reason)) = ended.as_ref().map(said) else {
        return Some(("panic", "the handler panicked".to_owned()));
    };
    let error_type = match outcome {
        Outcome::Done => return None,
        Outcome::Retry | Outcome::RetryAfter(_) => "retry",
        Outcome::DeadLetter(_) => "dead_letter",
        Outcome::Permanent(_) => "permanent",
    };
    Some((error_type, reason.unwrap_or_else(|| format!("{outcome:?}"))))
}

/// Boxes a failure, so that the usual result is passed in a register through the layers around a call.
#[inline]
fn unless_done(result: HandlerResult) -> Option<Box<HandlerResult>> {
    (!matches!(result.0, Outcome::Done)).then(|| Box::new(result))
}

/// Ends a call with one message.
#[inline]
fn end_call(run: &mut WorkerRun, trace: ProcessSpan, ended: CallResult<Option<Box<HandlerResult>>>) {
    if let Some(ended) = ended.transpose() {
        let ended = ended.map(|result| *result);
        trace.end(|| failure(&ended, HandlerResult::clone));
        run.end(ended);
    } else {
        trace.end(|| None);
        run.end_done();
    }
}

impl<H, O> BlockingHandler for PerMessage<H>
where
    H: Fn(Delivery) -> O + Send + Sync + 'static,
    O: IntoOutcome + 'static,
{
    fn handle(&self, run: &mut WorkerRun) {
        while let Some(delivery) = run.next() {
            let trace = ProcessSpan::begin(from_ref(&delivery), traced);
            let ended = catch_unwind(AssertUnwindSafe(|| {
                run.call_blocking(|| {
                    trace.call(|| unless_done((self.0)(delivery).into_outcome_with_causes()))
                })
            }));
            end_call(run, trace, ended);
        }
    }
}

impl<H, O> BlockingHandler for PerBatch<H>
where
    H: Fn(Batch) -> O + Send + Sync + 'static,
    O: IntoOutcomes + 'static,
{
    fn handle(&self, run: &mut WorkerRun) {
        if let Some(batch) = run.batch() {
            let trace = ProcessSpan::begin(batch.as_slice(), traced);
            let ended = catch_unwind(AssertUnwindSafe(|| {
                run.call_blocking(|| trace.call(|| (self.0)(batch).into_outcomes_with_causes()))
            }));
            trace.end(|| failure(&ended, Outcomes::worst));
            run.end_batch(ended);
        }
    }
}

impl<H, F, O> AsyncHandler for PerMessage<H>
where
    H: Fn(Delivery) -> F + Send + Sync + 'static,
    F: Future<Output = O> + Send,
    O: IntoOutcome + 'static,
{
    async fn handle(&self, run: &mut WorkerRun) {
        while let Some(delivery) = run.next() {
            call_async(run, delivery, &self.0).await;
        }
    }
}

/// Calls an async handler with the run's current message, and ends the call.
pub(super) async fn call_async<F>(
    run: &mut WorkerRun,
    delivery: Delivery,
    handler: impl FnOnce(Delivery) -> F,
) where
    F: Future<Output: IntoOutcome + 'static>,
{
    let trace = ProcessSpan::begin(from_ref(&delivery), traced);
    let processor = run.processor();
    // The handler can panic before it returns a future, so it is called inside the async block.
    let call = async {
        let call = pin!(handler(delivery));
        match processor.timeout {
            None => unless_done(call.await.into_outcome_with_causes()),
            // Boxed, or the timer would enlarge the future that every call moves.
            Some(timeout) => unless_done(match Box::pin(tokio::time::timeout(timeout, call)).await {
                Ok(outcome) => outcome.into_outcome_with_causes(),
                Err(_) => processor.timed_out(),
            }),
        }
    };
    let ended = AssertUnwindSafe(trace.wait(call)).catch_unwind().await;
    end_call(run, trace, ended);
}

/// Returns `None` if `timeout` passes first.
async fn within<F: Future>(timeout: Option<Duration>, call: Pin<&mut F>) -> Option<F::Output> {
    match timeout {
        None => Some(call.await),
        Some(timeout) => tokio::time::timeout(timeout, call).await.ok(),
    }
}

impl<H, F, O> AsyncHandler for PerBatch<H>
where
    H: Fn(Batch) -> F + Send + Sync + 'static,
    F: Future<Output = O> + Send,
    O: IntoOutcomes + 'static,
{
    async fn handle(&self, run: &mut WorkerRun) {
        if let Some(batch) = run.batch() {
            let trace = ProcessSpan::begin(batch.as_slice(), traced);
            let processor = run.processor();
            let call = async {
                let call = pin!((self.0)(batch));
                if let Some(outcomes) = within(processor.timeout, call).await {
                    return outcomes.into_outcomes_with_causes();
                }
                let (outcome, reason) = processor.timed_out();
                Outcomes::Same(outcome, reason)
            };
            let ended = AssertUnwindSafe(trace.wait(call)).catch_unwind().await;
            trace.end(|| failure(&ended, Outcomes::worst));
            run.end_batch(ended);
        }
    }
}

pub(super) fn traced(delivery: &Delivery) -> ConsumedRecord<'_> {
    ConsumedRecord {
        cluster: delivery.cluster().as_str(),
        topic: delivery.topic().as_str(),
        group: delivery.group().as_str(),
        partition: delivery.partition(),
        offset: delivery.offset(),
        headers: delivery.headers(),
    }
}
