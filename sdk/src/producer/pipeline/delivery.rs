//! Records in flight, and the handling of their delivery reports.
//!
//! Reports arrive in batches. Each batch takes the buffer pool's lock and updates the in-flight counts once, because the
//! sending threads contend for both. A record releases everything it holds before its caller gets the result.

use std::{
    any::Any,
    cell::Cell,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::Instant;
use zms_core::routing::route::TopicRoute;

use super::{
    record::{PendingRecord, PreviousAttempt, SendContext},
    reply::{Callback, Reply},
    route::{ActiveRoute, ClientBinding},
    topic::{CompletionGuard, TopicPipeline},
};
use crate::{
    engine::{Batch, Completion, DeferredWork, EngineError, FailureKind, Outcome, Ticket},
    message::{Message, Receipt},
    producer::{
        buffer::BufferPermit,
        options::ClientLimits,
        status::{DeliveryRecorder, SendError, SendOutcome, SizeBucket, TopicRecorder},
    },
    util::{object_pool::ObjectPool, panic::panic_message, prefetch::prefetch},
};

/// A record that a client has and has not reported yet.
pub(super) struct InFlightRecord {
    guard: InFlightGuard,
    context: SendContext,
    partition: Option<i32>,
}

impl InFlightRecord {
    /// Prepares a record that the gate has counted for the client of `active`.
    #[inline]
    pub(super) fn start(record: PendingRecord, active: &Arc<ActiveRoute>) -> (Message, Ticket) {
        let PendingRecord { message, context, .. } = record;
        let guard = InFlightGuard::new(active.clone(), context.produced_at(), SizeBucket::of(&message));
        let mut completion = active.completions.take(|| Box::new(PooledCompletion(None)));
        completion.0 = Some(Self { guard, context, partition: message.partition });
        (message, Ticket::new(completion))
    }

    /// Recovers the record from a ticket that [`start`](Self::start) made.
    pub(super) fn from_ticket(ticket: Ticket) -> Option<Self> {
        let completion: Box<dyn Any> = ticket.into_completion()?;
        completion.downcast::<PooledCompletion>().ok()?.0
    }

    /// Ends the in-flight count of a record that was certainly not sent.
    pub(super) fn into_context(self) -> SendContext {
        self.context
    }

    /// Marks a recalled record as possibly persisted. It counts as in flight until the guard is dropped.
    pub(super) fn into_doubtful_context(self) -> (SendContext, InFlightGuard) {
        let Self { guard, mut context, .. } = self;
        let reason = "no response before the record was recalled".to_owned();
        let error = EngineError { kind: FailureKind::Unreachable, reason };
        let cluster = guard.active.cluster().clone();
        context.previous =
            Some(Box::new(PreviousAttempt { cluster, error, is_in_doubt: true, is_refreshed: false }));
        (context, guard)
    }

    /// Fails a record that the client did not accept. A denied record is kept, because the route may be out of date.
    pub(super) fn reject(self, error: EngineError, mut message: Message) {
        let failed = if error.kind == FailureKind::Denied {
            self.try_requeue(&error, &mut message)
        } else {
            Some(self)
        };
        let Some(Self { guard, context: SendContext { permit, reply, .. }, partition }) = failed else {
            return;
        };
        let active = guard.active.clone();
        drop((permit, guard));
        let error = if error.kind == FailureKind::TooLarge {
            SendError::TooLarge {
                topic: active.topic.clone(),
                cluster: Some(active.cluster().clone()),
                size: message.size(),
                limit: active.limits.max_message,
                limited_by: ClientLimits::MAX_MESSAGE_SOURCE,
                message: message.into(),
            }
        } else {
            active.not_sent(partition, error, Some(message))
        };
        active.meter.record_failure();
        reply.complete(Err(error), &active.counters);
    }

    /// Queues a rejected record for another attempt, and only then ends its in-flight count. Returns the record if it has
    /// to fail.
    fn try_requeue(self, error: &EngineError, message: &mut Message) -> Option<Self> {
        let Self { guard, mut context, partition } = self;
        // A record that another cluster may have persisted stays in doubt, whatever this cluster says.
        if context.previous.as_ref().is_none_or(|attempt| !attempt.is_in_doubt) {
            let (cluster, error) = (guard.active.cluster().clone(), error.clone());
            let is_refreshed =
                context.previous.is_some_and(|attempt| attempt.is_refreshed && attempt.cluster == cluster);
            context.previous =
                Some(Box::new(PreviousAttempt { cluster, error, is_in_doubt: false, is_refreshed }));
        } else if error.kind == FailureKind::Denied {
            return Some(Self { guard, context, partition });
        }
        let mut record = PendingRecord::new(mem::take(message), context);
        if let Some(pipeline) = guard.active.pipeline.upgrade() {
            record = pipeline.requeue_rejected(record)?;
        }
        *message = record.message;
        Some(Self { guard, context: record.context, partition })
    }

    /// Passes the result to the caller. Returns the emptied box of a callback, for reuse.
    fn complete(&mut self, outcome: Outcome) -> Option<Box<dyn Callback>> {
        let Self { guard, context, partition } = self;
        let (active, accepted_at, partition) = (&guard.active, context.accepted_at, *partition);
        let is_in_doubt = context.previous.as_ref().is_some_and(|attempt| attempt.is_in_doubt);
        let outcome = match outcome {
            Outcome::NotSent(error) | Outcome::Returned(error, _) if is_in_doubt => Outcome::Unknown(error),
            outcome => outcome,
        };
        let result = match outcome {
            Outcome::Delivered { partition, offset, timestamp_ms } => Ok(Receipt {
                cluster: active.cluster().clone(),
                topic: active.topic.clone(),
                partition,
                offset,
                timestamp_ms,
            }),
            Outcome::NotSent(error) => {
                active.on_error(&error);
                Err(active.not_sent(partition, with_age(error, accepted_at), None))
            }
            Outcome::Returned(error, message) => {
                let error = with_age(explain_rejection(&active.route, &error, message.size()), accepted_at);
                Err(active.not_sent(partition, error, Some(*message)))
            }
            Outcome::Unknown(error) => {
                active.on_error(&error);
                Err(active.unknown(partition, with_age(error, accepted_at)))
            }
        };
        if result.is_err() {
            active.meter.record_failure();
        }
        context.trace.end(&result, |error| error.outcome() == SendOutcome::Unknown);
        mem::replace(&mut context.reply, Reply::OneWay).complete(result, &active.counters)
    }
}

/// Counts a record in its topic's gate and on its client until it is dropped.
pub(super) struct InFlightGuard {
    active: Arc<ActiveRoute>,
    is_counted: bool,
    /// Whether the client had the topic's metadata when it got the record.
    had_metadata: bool,
    size: SizeBucket,
}

impl InFlightGuard {
    /// Takes over a count of the gate, and counts the record on the client as well.
    fn new(active: Arc<ActiveRoute>, now: Instant, size: SizeBucket) -> Self {
        if active.binding.in_flight.fetch_add(1, Ordering::AcqRel) == 0 {
            active.binding.activity.mark_busy(&active.counters.waits, now);
        }
        Self { had_metadata: active.binding.has_metadata(), active, is_counted: true, size }
    }

    /// Ends many counts, with one update for each run of records on the same route.
    fn end_all<'a>(guards: impl IntoIterator<Item = &'a mut Self>) {
        let mut run: Option<(&Arc<ActiveRoute>, usize)> = None;
        for Self { active, is_counted, .. } in guards {
            let count = usize::from(mem::take(is_counted));
            match &mut run {
                Some((route, sum)) if Arc::ptr_eq(route, active) => *sum += count,
                _ => {
                    if let Some((route, sum)) = run.replace((active, count)) {
                        route.end_in_flight(sum);
                    }
                }
            }
        }
        if let Some((route, sum)) = run {
            route.end_in_flight(sum);
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.active.end_in_flight(usize::from(self.is_counted));
    }
}

/// The reusable box in which a client keeps an [`InFlightRecord`]. Aligned to span as few cache lines as possible.
#[repr(align(64))]
pub(crate) struct PooledCompletion(Option<InFlightRecord>);

pub(crate) type CompletionPool = ObjectPool<Box<PooledCompletion>>;

impl PooledCompletion {
    pub(super) fn is_on(&self, binding: &Arc<ClientBinding>) -> bool {
        self.0.as_ref().is_some_and(|record| Arc::ptr_eq(&record.guard.active.binding, binding))
    }
}

impl Completion for PooledCompletion {
    fn complete(self: Box<Self>, outcome: Outcome) {
        self.complete_in(outcome, &mut Batch::default());
    }

    fn complete_in(self: Box<Self>, outcome: Outcome, batch: &mut Batch) {
        prefetch(&*self);
        batch.put_off::<ReportBatch>().reports.push((self, outcome));
    }
}

/// The delivery reports of one poll of a client.
#[derive(Default)]
struct ReportBatch {
    reports: Vec<(Box<PooledCompletion>, Outcome)>,
    #[expect(clippy::vec_box, reason = "the boxes are reused")]
    used_completions: Vec<Box<PooledCompletion>>,
    used_callbacks: Vec<Box<dyn Callback>>,
}

impl DeferredWork for ReportBatch {
    fn settle(&mut self) {
        let _scope = ReportScope::enter();
        let _completing = self.guard_topics();
        self.record_outcomes();
        BufferPermit::release_all(self.records().map(|record| &mut record.context.permit));
        InFlightGuard::end_all(self.records().map(|record| &mut record.guard));
        self.record_latencies();
        self.complete_all();
        self.recycle();
    }
}

impl ReportBatch {
    fn records(&mut self) -> impl Iterator<Item = &mut InFlightRecord> {
        self.reports.iter_mut().filter_map(|(completion, _)| completion.0.as_mut())
    }

    /// Returns one guard for each run of records of the same topic.
    fn guard_topics(&mut self) -> Vec<CompletionGuard<Arc<TopicPipeline>>> {
        let mut previous = None;
        self.records()
            .map(|record| &record.guard.active)
            .filter(|active| previous.replace(Arc::as_ptr(active)) != Some(Arc::as_ptr(active)))
            .filter_map(|active| active.pipeline.upgrade().map(CompletionGuard::new))
            .collect()
    }

    /// Records acknowledged offsets and requeues rejected records. This comes before the in-flight counts fall, so that a
    /// task that sees the topic idle sees both.
    fn record_outcomes(&mut self) {
        for (completion, outcome) in &mut self.reports {
            let Some(record) = completion.0.as_ref() else { continue };
            if let Reply::Callback(callback) = &record.context.reply {
                prefetch(&**callback);
            }
            match outcome {
                Outcome::Delivered { partition, offset: Some(offset), .. } => {
                    record.guard.active.binding.acked.record(*partition, *offset);
                }
                Outcome::Returned(error, message) => {
                    completion.0 = completion.0.take().and_then(|record| record.try_requeue(error, message));
                }
                _ => {}
            }
        }
    }

    fn record_latencies(&self) {
        let now = Instant::now();
        let mut run: Option<(&Arc<ActiveRoute>, DeliveryRecorder<'_>, TopicRecorder<'_>)> = None;
        for (completion, outcome) in &self.reports {
            let Some(InFlightRecord { guard, context, .. }) = &completion.0 else { continue };
            let active = &guard.active;
            if run.as_ref().is_none_or(|(route, ..)| !Arc::ptr_eq(route, active)) {
                let ClientBinding { lease, activity, .. } = &*active.binding;
                let waits = DeliveryRecorder::new(now, &active.counters.waits, lease.meter(), activity);
                run = Some((active, waits, active.meter.recorder()));
            }
            let Some((_, waits, topic)) = &mut run else { continue };
            waits.record(context.produced_at(), guard.had_metadata);
            topic.record(now.saturating_duration_since(context.accepted_at), guard.size);
            if matches!(outcome, Outcome::Delivered { .. }) {
                topic.record_delivered();
                if !guard.had_metadata {
                    active.on_metadata();
                }
            }
        }
    }

    fn complete_all(&mut self) {
        for (mut completion, outcome) in self.reports.drain(..) {
            // `Reply` catches the panics of callbacks. Any other panic must not lose the remaining results either.
            let complete = || completion.0.as_mut().and_then(|record| record.complete(outcome));
            match catch_unwind(AssertUnwindSafe(complete)) {
                Ok(callback) => self.used_callbacks.extend(callback),
                Err(panic) => drop(panic_message(panic)),
            }
            self.used_completions.push(completion);
        }
    }

    /// Returns the boxes to their pools.
    fn recycle(&mut self) {
        let completions = &mut self.used_completions;
        let active =
            completions.iter().find_map(|completion| Some(completion.0.as_ref()?.guard.active.clone()));
        // The records are dropped back to back. Sending threads update the same reference counts, and moving that cache
        // line between threads once costs as much as all of these decrements.
        for completion in completions.iter_mut() {
            completion.0 = None;
        }
        if let Some(active) = active {
            active.completions.recycle(completions);
            active.callbacks.recycle(&mut self.used_callbacks);
        }
    }
}

thread_local! {
    static IN_DELIVERY_REPORT: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether this thread is handling delivery reports. Blocking it on a send would deadlock.
pub(crate) fn in_delivery_report() -> bool {
    IN_DELIVERY_REPORT.get()
}

/// Sets [`in_delivery_report`] until it is dropped.
struct ReportScope {
    previous: bool,
}

impl ReportScope {
    fn enter() -> Self {
        Self { previous: IN_DELIVERY_REPORT.replace(true) }
    }
}

impl Drop for ReportScope {
    fn drop(&mut self) {
        IN_DELIVERY_REPORT.set(self.previous);
    }
}

/// Adds the likely causes to a rejection by the cluster that the topic is routed to.
pub(super) fn explain_rejection(route: &TopicRoute, error: &EngineError, size: usize) -> EngineError {
    if matches!(error.kind, FailureKind::Other | FailureKind::Denied) {
        // The size of this record is not the cause.
        return error.clone();
    }
    let (topic, cluster) = (&route.topic, &route.cluster.name);
    let reason = format!(
        "{}; the topic is routed to {cluster}, so either the message of {size} bytes exceeds the topic's \
         max.message.bytes there, or the topic is fenced by mistake: check with `zmsctl doctor` and `zmsctl topic show \
         {topic}`",
        error.reason
    );
    EngineError { kind: error.kind, reason }
}

fn with_age(mut error: EngineError, accepted_at: Instant) -> EngineError {
    let age = Duration::from_millis(u64::try_from(accepted_at.elapsed().as_millis()).unwrap_or(u64::MAX));
    error.reason = format!("{} (after {age:?})", error.reason);
    error
}
