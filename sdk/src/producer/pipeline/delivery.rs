//! Blocks in flight, and the handling of their delivery reports.
//!
//! Acknowledged records of a block complete together. A record that fails leaves its block and is handled by itself. A
//! record releases its memory and its in-flight count before its caller gets the result.

use std::{cell::Cell, mem, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use zms_core::routing::route::TopicRoute;

use super::{
    block::{Block, BlockSends},
    record::{Attempt, PendingRecord, PreviousAttempt, SendContext},
    route::{ActiveRoute, ClientBinding},
    topic::CompletionGuard,
};
use crate::{
    engine::{BlockRecords, EngineError, FailureKind, Outcome, RecordBlock},
    message::Receipt,
    producer::{buffer::BufferPermit, options::ClientLimits, status::SendError},
};

/// A block that a client has.
pub(super) struct InFlightBlock {
    records: BlockRecords,
    /// Whether the client had the topic's metadata when it got the block.
    had_metadata: bool,
    /// `None` once every record has been reported. Never locked while a callback runs.
    ///
    /// A recalled block has no route. It keeps its whole permit, for itself and for what its client has of it.
    unreported: Mutex<Option<(Option<Arc<ActiveRoute>>, BlockSends)>>,
    /// An empty permit, through which the block's memory returns to the pool.
    recycler: Option<BufferPermit>,
}

impl InFlightBlock {
    /// Prepares a block whose records the gate has counted for the client of `active`.
    pub(super) fn start(block: Block, active: &Arc<ActiveRoute>) -> Arc<Self> {
        let Block { records, mut sends } = block;
        active.begin_in_flight(sends.count, sends.attempt.produced_at());
        Arc::new(Self {
            recycler: matches!(records, BlockRecords::Packed(_)).then(|| sends.permit.split(0)),
            records,
            had_metadata: active.binding.has_metadata(),
            unreported: Mutex::new(Some((Some(active.clone()), sends))),
        })
    }

    pub(super) fn is_on(&self, binding: &Arc<ClientBinding>) -> bool {
        matches!(&*self.unreported.lock(), Some((Some(active), _)) if Arc::ptr_eq(&active.binding, binding))
    }

    /// Takes a record out of the block, unless it has been reported or taken before. Its report is then ignored.
    pub(super) fn take(&self, index: usize) -> Option<InFlightRecord> {
        let (active, record) = self.update(|sends| sends.take_record(&self.records, index))?;
        Some(InFlightRecord { record: record?, count: InFlightCount(active, 1) })
    }

    /// Takes all records back that have not been reported. Their reports are then ignored.
    pub(super) fn recall(&self) -> Option<(Attempt, InFlightCount)> {
        let mut unreported = self.unreported.lock();
        let (active, sends) = unreported.as_mut()?;
        Some((Attempt { previous: None, ..sends.attempt }, InFlightCount(active.take()?, sends.count)))
    }

    pub(super) fn accepted_at(&self) -> Option<Instant> {
        self.unreported.lock().as_ref().map(|(_, sends)| sends.attempt.accepted_at)
    }

    /// Copies a record out of a recalled block, with an empty permit.
    pub(super) fn take_recalled(&self, index: usize) -> Option<PendingRecord> {
        self.unreported.lock().as_mut()?.1.copy_record(&self.records, index)
    }

    fn update<T>(&self, change: impl FnOnce(&mut BlockSends) -> T) -> Option<(Arc<ActiveRoute>, T)> {
        let mut unreported = self.unreported.lock();
        let (Some(active), sends) = unreported.as_mut()? else { return None };
        let result = change(sends);
        let active = if sends.count > 0 { active.clone() } else { unreported.take()?.0? };
        Some((active, result))
    }

    fn acknowledge(self: Arc<Self>, delivered: &[(usize, Outcome)]) {
        let indices = &mut delivered.iter().map(|(index, _)| *index);
        let take = |sends: &mut BlockSends| {
            (sends.take_callers(indices), Attempt { previous: None, ..sends.attempt })
        };
        let Some((active, ((callers, count, permit), attempt))) = self.update(take) else { return };
        let _completing = active.pipeline.upgrade().map(CompletionGuard::new);
        // Before the in-flight count falls, so that a task that sees the topic idle sees the offsets too.
        for (_, outcome) in delivered {
            if let Outcome::Delivered { partition, offset: Some(offset), .. } = outcome {
                active.binding.acked.record(*partition, *offset);
            }
        }
        self.record_report(&active, &attempt, delivered, count);
        if !self.had_metadata {
            active.on_metadata();
        }
        drop((self, permit));
        active.end_in_flight(count);
        active.counters.delivered.add(count);
        let mut receipts = delivered.iter().filter_map(|(_, outcome)| match *outcome {
            Outcome::Delivered { partition, offset, timestamp_ms } => {
                let (cluster, topic) = (active.cluster().clone(), active.topic.clone());
                Some(Receipt { cluster, topic, partition, offset, timestamp_ms })
            }
            _ => None,
        });
        callers.acknowledge(&mut receipts, &active.counters);
    }

    fn fail(&self, report: &(usize, Outcome)) {
        let Some(mut failed) = self.take(report.0) else { return };
        let active = failed.count.0.clone();
        let _completing = active.pipeline.upgrade().map(CompletionGuard::new);
        if let Outcome::Returned(error, _) = &report.1 {
            let Some(unqueued) = failed.try_requeue(error) else { return };
            failed = unqueued;
        }
        let PendingRecord { message, context: SendContext { permit, caller, attempt }, .. } = failed.record;
        self.record_report(&active, &attempt, std::slice::from_ref(report), 0);
        drop((permit, failed.count));
        let is_in_doubt = attempt.previous.is_some_and(|previous| previous.is_in_doubt);
        let (partition, aged) =
            (message.partition, |error: &EngineError| with_age(error, attempt.accepted_at));
        let error = match &report.1 {
            Outcome::Returned(error, _) if !is_in_doubt => {
                let error = explain_rejection(&active.route, error, message.size());
                active.not_sent(partition, aged(&error), Some(message))
            }
            Outcome::NotSent(error) if !is_in_doubt => {
                active.on_error(error);
                active.not_sent(partition, aged(error), None)
            }
            Outcome::NotSent(error) | Outcome::Returned(error, _) | Outcome::Unknown(error) => {
                active.on_error(error);
                active.unknown(partition, aged(error))
            }
            Outcome::Delivered { .. } => unreachable!("`complete` passes only failures"),
        };
        active.meter.record_failure();
        caller.fail(error, &active.counters);
    }

    /// Records the latency and the sizes of reported records, of which `delivered` were acknowledged.
    fn record_report(
        &self,
        active: &ActiveRoute,
        attempt: &Attempt,
        reports: &[(usize, Outcome)],
        delivered: usize,
    ) {
        let (now, ClientBinding { lease, activity, .. }) = (Instant::now(), &*active.binding);
        let waited = attempt.produced_at()..now;
        active.counters.waits.record_reports(
            lease.meter(),
            activity,
            waited,
            self.had_metadata,
            reports.len(),
        );
        let sizes = reports.iter().map(|(index, _)| self.records.payload_len(*index));
        active.meter.record_reports(now.saturating_duration_since(attempt.accepted_at), sizes, delivered);
    }
}

impl RecordBlock for InFlightBlock {
    fn records(&self) -> &BlockRecords {
        &self.records
    }

    fn is_recalled(&self) -> bool {
        matches!(*self.unreported.lock(), Some((None, _)))
    }

    fn complete(self: Arc<Self>, outcomes: &[(usize, Outcome)]) {
        let _scope = ReportScope::enter();
        let is_delivered = |(_, outcome): &(usize, Outcome)| matches!(outcome, Outcome::Delivered { .. });
        if outcomes.iter().all(is_delivered) {
            return self.acknowledge(outcomes);
        }
        for run in outcomes.chunk_by(|one, next| is_delivered(one) && is_delivered(next)) {
            if is_delivered(&run[0]) { self.clone().acknowledge(run) } else { self.fail(&run[0]) }
        }
    }
}

impl Drop for InFlightBlock {
    fn drop(&mut self) {
        if let (BlockRecords::Packed(records), Some(recycler)) = (&mut self.records, &mut self.recycler) {
            recycler.recycle(mem::take(&mut records.bytes));
        }
    }
}

/// A record that has left its block without an acknowledgement.
pub(super) struct InFlightRecord {
    pub(super) record: PendingRecord,
    pub(super) count: InFlightCount,
}

/// Counts records in their topic's gate and on their client until it is dropped.
pub(super) struct InFlightCount(Arc<ActiveRoute>, usize);

impl InFlightCount {
    pub(super) fn records(&self) -> usize {
        self.1
    }
}

impl Drop for InFlightCount {
    fn drop(&mut self) {
        self.0.end_in_flight(self.1);
    }
}

impl InFlightRecord {
    /// Returns the error for a record that the client did not accept. A denied record is queued instead, because the route
    /// may be out of date.
    pub(super) fn reject(self, error: EngineError) -> Option<(SendContext, SendError)> {
        let failed = if error.kind == FailureKind::Denied { self.try_requeue(&error)? } else { self };
        let (PendingRecord { message, context, .. }, active) = (failed.record, &failed.count.0);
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
            active.not_sent(message.partition, error, Some(message))
        };
        Some((context, error))
    }

    /// Queues a rejected record for another attempt, and only then ends its in-flight count. Returns the record if it has
    /// to fail.
    fn try_requeue(mut self, error: &EngineError) -> Option<Self> {
        let previous = &mut self.record.context.attempt.previous;
        // A record that another cluster may have persisted stays in doubt, whatever this cluster says.
        if previous.as_ref().is_none_or(|attempt| !attempt.is_in_doubt) {
            let (cluster, error) = (self.count.0.cluster().clone(), error.clone());
            let is_refreshed =
                previous.take().is_some_and(|attempt| attempt.is_refreshed && attempt.cluster == cluster);
            *previous = Some(Box::new(PreviousAttempt { cluster, error, is_in_doubt: false, is_refreshed }));
        } else if error.kind == FailureKind::Denied {
            return Some(self);
        }
        if let Some(pipeline) = self.count.0.pipeline.upgrade() {
            self.record = pipeline.requeue_rejected(self.record)?;
        }
        Some(self)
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
pub(super) struct ReportScope {
    previous: bool,
}

impl ReportScope {
    pub(super) fn enter() -> Self {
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
    if matches!(error.kind, FailureKind::Other | FailureKind::Denied | FailureKind::Unsupported) {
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

fn with_age(error: &EngineError, accepted_at: Instant) -> EngineError {
    let age = Duration::from_millis(u64::try_from(accepted_at.elapsed().as_millis()).unwrap_or(u64::MAX));
    EngineError { kind: error.kind, reason: format!("{} (after {age:?})", error.reason) }
}
