//! Converts librdkafka's delivery reports to outcomes and completes their tickets.

use std::{
    collections::BTreeMap,
    error::Error,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    vec,
};

use rdkafka::{ClientContext, client::OAuthToken, config::RDKafkaLogLevel};

use super::{
    record_slot::{RecordSlot, RecordSlots},
    rejected_batch::retryable_records,
};
use crate::{
    engine::{Batch, EngineError, FailureKind, Outcome, Partitioner, Ticket},
    kafka::{
        connection::ConnectionMonitor,
        error::{failure, from_code},
        ffi::{DeliveryReport, ErrorCode, PartitionerContext, Persistence},
        logging::ClientLog,
        tokens::ClusterTokenSource,
    },
    util::prefetch::prefetch_line,
};

#[derive(Debug, Default)]
pub(super) struct Counters {
    /// Records that are enqueued, or about to be, and whose completion has not returned.
    pub(super) outstanding: AtomicUsize,
    /// Records that a close has purged.
    pub(super) purged: AtomicUsize,
}

/// Receives librdkafka's log lines and token requests.
pub(super) struct ProducerContext {
    pub(super) log: Arc<ClientLog>,
    pub(super) token_source: ClusterTokenSource,
    /// Boxed because librdkafka keeps its address.
    pub(super) partitioner: Option<Box<Partitioner>>,
}

impl PartitionerContext for ProducerContext {
    fn partitioner(&self) -> Option<&Partitioner> {
        self.partitioner.as_deref()
    }
}

impl ClientContext for ProducerContext {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.log.line(level, facility, text);
    }

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        self.token_source.token()
    }
}

/// Completes the tickets of reported records.
pub(super) struct DeliveryReportHandler {
    pub(super) counters: Arc<Counters>,
    pub(super) log: Arc<ClientLog>,
    pub(super) monitor: Arc<ConnectionMonitor>,
    /// The reason for the last purge, unless that was a close.
    pub(super) purge_cause: Option<EngineError>,
    pub(super) batch: Batch,
    pub(super) slots: Arc<RecordSlots>,
    /// Cleared slots, to be returned to the pool together.
    pub(super) free_slots: Vec<Arc<RecordSlot>>,
}

/// The number of records completed together: enough that shared state is rarely touched, and few enough that their own
/// stays in the CPU cache.
const BATCH_SIZE: usize = 128;
/// How many reports ahead a slot is prefetched.
const PREFETCH_DISTANCE: usize = 4;

impl DeliveryReportHandler {
    pub(super) fn complete(&mut self, reports: &mut Vec<(DeliveryReport, Arc<RecordSlot>)>) {
        let retryable = retryable_records(reports);
        let total = reports.len();
        let mut rest = reports.drain(..);
        while rest.len() > 0 {
            let first = total - rest.len();
            self.complete_part(&mut rest, first, &retryable);
        }
    }

    /// `first` is the index that the next report has in `retryable`.
    fn complete_part(
        &mut self,
        reports: &mut vec::Drain<'_, (DeliveryReport, Arc<RecordSlot>)>,
        first: usize,
        retryable: &BTreeMap<usize, &str>,
    ) {
        let mut count = 0;
        while count < BATCH_SIZE
            && let Some((report, slot)) = reports.next()
        {
            let retry_reason = retryable.get(&(first + count));
            count += 1;
            if let Some((_, later)) = reports.as_slice().get(PREFETCH_DISTANCE) {
                prefetch_line(&**later);
            }
            // The message is freed first, because completing the ticket releases its share of the send buffer.
            let (mut outcome, ticket) = release_slot(self.outcome(&report), &slot);
            if let (Some(reason), Outcome::NotSent(error) | Outcome::Returned(error, _)) =
                (retry_reason, &mut outcome)
            {
                *error = failure(FailureKind::Other, format!("{reason}, so a retry may succeed: {error}"));
            }
            if let Outcome::NotSent(error) = &mut outcome
                && let Some(cause) = slot.take_partitioner_error()
            {
                *error = cause;
            }
            if let Some(ticket) = ticket {
                // A panic must not keep the other reports from being served.
                self.catch_panic(|handler| ticket.complete_in(outcome, &mut handler.batch));
            }
            self.free_slots.push(slot);
        }
        self.slots.recycle(&mut self.free_slots);
        self.catch_panic(|handler| handler.batch.settle());
        self.counters.outstanding.fetch_sub(count, Ordering::SeqCst);
    }

    fn catch_panic(&mut self, act: impl FnOnce(&mut Self)) {
        if catch_unwind(AssertUnwindSafe(|| act(self))).is_err() {
            self.log.warn("completion panicked", "a delivery callback panicked");
        }
    }

    fn outcome(&self, report: &DeliveryReport) -> Outcome {
        let Some(code) = report.error else {
            return Outcome::Delivered {
                partition: report.partition,
                offset: Some(report.offset).filter(|offset| *offset >= 0),
                timestamp_ms: report.timestamp_ms,
            };
        };
        let error = if matches!(code, ErrorCode::PURGE_QUEUE | ErrorCode::PURGE_INFLIGHT) {
            self.purge_cause.clone().unwrap_or_else(|| {
                self.counters.purged.fetch_add(1, Ordering::SeqCst);
                from_code(code)
            })
        } else {
            self.monitor.explain(from_code(code))
        };
        match report.persistence {
            Persistence::Never => Outcome::NotSent(error),
            Persistence::Possible | Persistence::Certain => Outcome::Unknown(error),
        }
    }
}

/// Clears a slot. A record that the topic rejects is returned to its owner, because the topic may be fenced here and live
/// on another cluster.
fn release_slot(outcome: Outcome, slot: &RecordSlot) -> (Outcome, Option<Ticket>) {
    match outcome {
        Outcome::NotSent(error) if matches!(error.kind, FailureKind::TooLarge | FailureKind::Denied) => {
            let (message, ticket) = slot.take_message();
            (Outcome::Returned(error, Box::new(message)), ticket)
        }
        outcome => (outcome, slot.clear()),
    }
}
