//! The kinds of handlers.

use std::{
    future::Future,
    num::NonZeroUsize,
    panic::{AssertUnwindSafe, catch_unwind},
    slice::from_ref,
};

use futures_util::FutureExt;

use super::{
    outcome_processor::HandlerResult,
    run::{Ended, WorkerRun},
};
use crate::{
    consumer::handler::{
        batch::{Batch, IntoOutcomes, Outcomes},
        delivery::Delivery,
        outcome::{IntoOutcome, Outcome},
    },
    trace::{ConsumedRecord, ProcessSpan},
};

/// A handler that a thread calls.
pub(crate) trait Blocking: Send + Sync + 'static {
    /// Works a turn off.
    fn handle(&self, turn: &mut WorkerRun);
}

/// A handler that is a future.
pub(crate) trait Waiting: Send + Sync + 'static {
    /// Works a turn off.
    fn handle(&self, turn: &mut WorkerRun) -> impl Future<Output = ()> + Send;
}

/// Calls for one message each.
pub(crate) struct Each<H>(pub(crate) H);

/// Calls for several messages, so many at most.
pub(crate) struct Batches<H>(pub(crate) H);

/// How many messages a handler takes at once.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BatchSize {
    One,
    UpTo(NonZeroUsize),
}

/// The `error.type` and status description for the span of a failed call.
fn failure<T>(ended: &Ended<T>, said: impl FnOnce(&T) -> HandlerResult) -> Option<(&'static str, String)> {
    let Ok((outcome, reason)) = ended.as_ref().map(said) else {
        return Some(("panic", "the handler panicked".to_owned()));
    };
    let error_type = match outcome {
        Outcome::Done => return None,
        Outcome::Retry | Outcome::RetryAfter(_) => "retry",
        Outcome::DeadLetter(_) => "dead_letter",
    };
    Some((error_type, reason.unwrap_or_else(|| format!("{outcome:?}"))))
}

impl<H, O> Blocking for Each<H>
where
    H: Fn(Delivery) -> O + Send + Sync + 'static,
    O: IntoOutcome + 'static,
{
    fn handle(&self, turn: &mut WorkerRun) {
        while let Some(delivery) = turn.next() {
            let trace = ProcessSpan::begin(from_ref(&delivery), traced);
            let ended = catch_unwind(AssertUnwindSafe(|| {
                trace.call(|| (self.0)(delivery).into_outcome_with_causes())
            }));
            trace.end(|| failure(&ended, HandlerResult::clone));
            turn.end(ended);
        }
    }
}

impl<H, O> Blocking for Batches<H>
where
    H: Fn(Batch) -> O + Send + Sync + 'static,
    O: IntoOutcomes + 'static,
{
    fn handle(&self, turn: &mut WorkerRun) {
        if let Some(batch) = turn.batch() {
            let trace = ProcessSpan::begin(batch.as_slice(), traced);
            let ended =
                catch_unwind(AssertUnwindSafe(|| trace.call(|| (self.0)(batch).into_outcomes_with_causes())));
            trace.end(|| failure(&ended, Outcomes::worst));
            turn.end_batch(ended);
        }
    }
}

impl<H, F, O> Waiting for Each<H>
where
    H: Fn(Delivery) -> F + Send + Sync + 'static,
    F: Future<Output = O> + Send,
    O: IntoOutcome + 'static,
{
    async fn handle(&self, turn: &mut WorkerRun) {
        while let Some(delivery) = turn.next() {
            // The call itself may panic too, so that it belongs inside.
            let trace = ProcessSpan::begin(from_ref(&delivery), traced);
            let call = async { (self.0)(delivery).await.into_outcome_with_causes() };
            let ended = AssertUnwindSafe(trace.wait(call)).catch_unwind().await;
            trace.end(|| failure(&ended, HandlerResult::clone));
            turn.end(ended);
        }
    }
}

impl<H, F, O> Waiting for Batches<H>
where
    H: Fn(Batch) -> F + Send + Sync + 'static,
    F: Future<Output = O> + Send,
    O: IntoOutcomes + 'static,
{
    async fn handle(&self, turn: &mut WorkerRun) {
        if let Some(batch) = turn.batch() {
            let trace = ProcessSpan::begin(batch.as_slice(), traced);
            let call = async { (self.0)(batch).await.into_outcomes_with_causes() };
            let ended = AssertUnwindSafe(trace.wait(call)).catch_unwind().await;
            trace.end(|| failure(&ended, Outcomes::worst));
            turn.end_batch(ended);
        }
    }
}

fn traced(delivery: &Delivery) -> ConsumedRecord<'_> {
    ConsumedRecord {
        cluster: delivery.cluster().as_str(),
        topic: delivery.topic().as_str(),
        group: delivery.group().as_str(),
        partition: delivery.partition(),
        offset: delivery.offset(),
        headers: delivery.headers(),
    }
}
