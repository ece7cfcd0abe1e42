//! Converts librdkafka's delivery reports to outcomes and passes them to their blocks.

use std::{
    collections::HashSet,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use rdkafka::{ClientContext, config::RDKafkaLogLevel};
use zms_core::metadata::name::TopicName;

use super::{
    Native,
    inferred_acks::LastWrites,
    rejected_batch::{is_partition_gone, mark_retryable},
};
use crate::{
    engine::{EngineError, FailureKind, Outcome, RecordBlock},
    kafka::{
        connection::ConnectionMonitor,
        error::{failure, from_code},
        ffi::{
            BatchLimits, DeliveryReport, ErrorCode, Interceptor, NativePartitioner, PartitionerContext,
            Persistence, RecordId, ThrottleHandler,
        },
        logging::ClientLog,
    },
};

#[derive(Debug, Default)]
pub(super) struct Counters {
    /// Records that are enqueued, or about to be, and whose completion has not returned.
    pub(super) outstanding: AtomicUsize,
    /// Records that a close has purged.
    pub(super) purged: AtomicUsize,
    /// Locked from the release of reports until their completions have returned.
    pub(super) completing: Mutex<()>,
    oversized: Mutex<HashSet<TopicName>>,
}

impl Counters {
    /// Returns whether a batch of `topic` has been rejected as too large since the last call.
    pub(super) fn take_oversized(&self, topic: &TopicName) -> bool {
        self.oversized.lock().remove(topic)
    }
}

/// Receives librdkafka's log lines and throttle times.
pub(super) struct ProducerContext {
    pub(super) log: Arc<ClientLog>,
    /// Boxed because librdkafka keeps its address.
    pub(super) partitioner: Option<Box<NativePartitioner>>,
    pub(super) producer_expiration: OnceLock<std::time::Duration>,
    pub(super) rotation: Option<BatchLimits>,
    pub(super) observer: Arc<dyn Interceptor>,
}

impl ProducerContext {
    /// Returns the partitioner's error, if that is why `record` has failed.
    pub(super) fn partitioner_error(&self, record: RecordId) -> Option<EngineError> {
        self.partitioner.as_ref()?.take_error(record)
    }
}

impl PartitionerContext for ProducerContext {
    fn partitioner(&self) -> Option<&NativePartitioner> {
        self.partitioner.as_deref()
    }

    fn rotation(&self) -> Option<BatchLimits> {
        self.rotation
    }
}

impl ClientContext for ProducerContext {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.log.line(level, facility, text);
    }
}

impl ThrottleHandler for ProducerContext {
    fn throttled(&self, time: std::time::Duration) {
        self.log.throttled(time);
        self.observer.on_throttle();
    }
}

/// Completes reported records.
pub(super) struct DeliveryReportHandler {
    pub(super) counters: Arc<Counters>,
    pub(super) log: Arc<ClientLog>,
    pub(super) monitor: Arc<ConnectionMonitor>,
    /// The reason for the last purge, unless that was a close.
    pub(super) purge_cause: Option<EngineError>,
    /// `None` unless the producer is idempotent.
    pub(super) last_writes: Option<LastWrites>,
    /// Empty between calls.
    pub(super) outcomes: Vec<(usize, Outcome)>,
}

impl DeliveryReportHandler {
    pub(super) fn complete(&mut self, native: &Native, reports: &mut Vec<DeliveryReport>) {
        mark_retryable(native, reports);
        if let Some(last_writes) = &mut self.last_writes {
            last_writes.confirm_inferred(native, reports);
        }
        for report in reports.iter().filter(|it| it.oversized.is_some() && !it.continues_batch) {
            self.counters.oversized.lock().extend(native.topic_of(report.record()));
        }
        let mut outcomes = std::mem::take(&mut self.outcomes);
        let _completing = self.counters.completing.lock();
        native.release(reports, |block, reports| {
            let complete = || {
                for report in reports {
                    let outcome = (report.record().index(), self.outcome(native, &*block, report));
                    match &report.oversized {
                        Some(batch) => Arc::clone(&block).complete_oversized(outcome, **batch),
                        None => outcomes.push(outcome),
                    }
                }
                if !outcomes.is_empty() {
                    block.complete(&outcomes);
                }
            };
            // A panic must not keep the other reports from being served.
            if catch_unwind(AssertUnwindSafe(complete)).is_err() {
                self.log.warn("completion panicked", "a delivery callback panicked");
            }
            outcomes.clear();
            self.counters.outstanding.fetch_sub(reports.len(), Ordering::SeqCst);
        });
        self.outcomes = outcomes;
    }

    fn outcome(&self, native: &Native, block: &dyn RecordBlock, report: &DeliveryReport) -> Outcome {
        let Some(code) = report.error else {
            if report.is_inferred() {
                let reason = "the request has failed, and the broker has accepted a later one";
                return Outcome::Unknown(failure(FailureKind::Other, reason));
            }
            return Outcome::Delivered {
                partition: report.partition,
                offset: Some(report.offset).filter(|offset| *offset >= 0),
                timestamp_ms: report.timestamp_ms,
            };
        };
        if let Some(error) = native.client().context().partitioner_error(report.record()) {
            return Outcome::NotSent(error);
        }
        let mut error = if report.oversized.is_some() {
            failure(FailureKind::Other, "the broker has rejected a batch of the topic as too large")
        } else {
            self.explain(code)
        };
        let has_lost_partition = is_partition_gone(code);
        if has_lost_partition {
            error.kind = FailureKind::UnknownTopic;
        }
        if report.persistence != Persistence::Never || has_lost_partition {
            if let Some(reason) = report.retry_reason {
                error = failure(error.kind, format!("{reason}: {error}"));
            }
            let is_in_doubt = report.persistence != Persistence::Never;
            return if is_in_doubt { Outcome::Unknown(error) } else { Outcome::NotSent(error) };
        }
        // The topic may be fenced here and live on another cluster.
        let is_returned =
            report.oversized.is_some() || matches!(error.kind, FailureKind::TooLarge | FailureKind::Denied);
        if let Some(reason) = report.retry_reason {
            error = failure(FailureKind::Other, format!("{reason}, so a retry may succeed: {error}"));
        }
        if is_returned {
            return Outcome::Returned(error, Box::new(block.records().message(report.record().index())));
        }
        Outcome::NotSent(error)
    }

    fn explain(&self, code: ErrorCode) -> EngineError {
        if !matches!(code, ErrorCode::PURGE_QUEUE | ErrorCode::PURGE_INFLIGHT) {
            return self.monitor.explain(from_code(code));
        }
        self.purge_cause.clone().unwrap_or_else(|| {
            self.counters.purged.fetch_add(1, Ordering::SeqCst);
            failure(FailureKind::Purged, "its producer client was closed before a broker acknowledged it")
        })
    }
}
