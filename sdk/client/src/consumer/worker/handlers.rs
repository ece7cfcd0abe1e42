//! Calls the four kinds of handler: blocking or async, per message or per batch.

use std::{
    future::{Future, pending},
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    slice::from_ref,
};

use futures_util::FutureExt;

use super::{
    batch_slice::QueuedMessage,
    outcome_processor::{HandlerResult, OutcomeProcessor},
    run::{CallResult, WorkerRun},
};
use crate::{
    consumer::handler::{
        batch::{Batch, IntoOutcomes, Outcomes},
        delivery::Delivery,
        outcome::{IntoOutcome, Outcome},
    },
    trace::{CallSpan, ConsumedRecord},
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
fn end_call(run: &mut WorkerRun, trace: CallSpan, ended: CallResult<Option<Box<HandlerResult>>>) {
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
            let trace = CallSpan::begin(from_ref(&delivery), traced);
            let ended = catch_unwind(AssertUnwindSafe(|| {
                run.call_blocking(|| trace.call(|| unless_done((self.0)(delivery).into_outcome())))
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
            let trace = CallSpan::begin(batch.as_slice(), traced);
            let ended = catch_unwind(AssertUnwindSafe(|| {
                run.call_blocking(|| trace.call(|| (self.0)(batch).into_outcomes()))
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
pub(crate) async fn call_async<F>(
    run: &mut WorkerRun,
    delivery: Delivery,
    handler: impl FnOnce(Delivery) -> F,
) where
    F: Future<Output: IntoOutcome + 'static>,
{
    let trace = CallSpan::begin(from_ref(&delivery), traced);
    let (processor, message) = (run.processor(), run.current());
    // The handler can panic before it returns a future, so it is called inside the async block.
    let call = async {
        let call = pin!(handler(delivery));
        match until_interrupted(call, processor, message).await {
            Ok(outcome) => unless_done(outcome.into_outcome()),
            Err(interruption) => Some(interruption),
        }
    };
    let ended = {
        let call = pin!(call);
        AssertUnwindSafe(trace.wait(call)).catch_unwind().await
    };
    end_call(run, trace, ended);
}

/// Awaits a call until its timeout, or until the member must let go of the partition of `message`.
async fn until_interrupted<F: Future>(
    call: Pin<&mut F>,
    processor: &OutcomeProcessor,
    message: Option<QueuedMessage<'_>>,
) -> Result<F::Output, Box<HandlerResult>> {
    let deadline = processor.timeout.map(|timeout| tokio::time::Instant::now() + timeout);
    // These blocks do nothing until they are polled, so a call that ends at once pays for neither.
    let timed_out = async {
        let Some(deadline) = deadline else { return pending().await };
        // Boxed, or the timer would enlarge the future that every call moves.
        Box::pin(tokio::time::sleep_until(deadline)).await;
    };
    let aborted = async {
        let Some(message) = message else { return pending().await };
        message.assignment().aborted(message.offset()).await;
    };
    tokio::select! {
        biased;
        output = call => Ok(output),
        () = aborted => Err(Box::new((Outcome::Retry, Some("the call was cancelled".to_owned())))),
        () = timed_out => Err(Box::new(processor.timed_out())),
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
            let trace = CallSpan::begin(batch.as_slice(), traced);
            let (processor, message) = (run.processor(), run.current());
            let call = async {
                let call = pin!((self.0)(batch));
                match until_interrupted(call, processor, message).await {
                    Ok(outcomes) => outcomes.into_outcomes(),
                    Err(interruption) => Outcomes::Same(interruption.0, interruption.1),
                }
            };
            let ended = {
                let call = pin!(call);
                AssertUnwindSafe(trace.wait(call)).catch_unwind().await
            };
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
