//! Takes a topic's records out of librdkafka after a broker has rejected one of its batches as too large.
//!
//! librdkafka cannot split a batch, and goes on with the next one. The SDK can resend the rejected records in
//! order only if that next batch is not stored first. The broker's thread therefore waits until the topic is
//! paused. librdkafka can purge only all topics at once, so new blocks then wait outside of it until it has
//! delivered the records of the other topics.
//!
//! <https://github.com/confluentinc/librdkafka/issues/488> describes how the whole batch fails.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use zms_core::metadata::name::TopicName;

use super::{
    Native,
    pauses::{Pauses, Reason},
};
use crate::{
    engine::{FailureKind, OversizedBatch},
    kafka::{
        error::kind_of,
        ffi::{self, DeliveryReport, EarlyReport, ErrorCode, Interceptor, RecordId},
    },
};

/// The longest that a broker's thread waits for the poll thread, which may be in a callback.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest that new blocks wait. After it, the topic's later records may overtake the rejected ones.
const TIMEOUT: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_millis(2);

/// A record and the partition of each rejected batch whose broker's thread is waiting.
#[derive(Default)]
pub(super) struct PauseRequests {
    waiting: Mutex<Vec<(RecordId, i32)>>,
    served: Condvar,
    /// Set while the poll thread waits for the brokers' threads, which must not wait for it then.
    is_purging: AtomicBool,
}

impl Interceptor for PauseRequests {
    fn on_report(&self, report: &EarlyReport<'_>) {
        if report.position > 0 && is_too_large(report.message.error()) {
            let request = (report.record(), report.message.partition());
            let mut waiting = self.waiting.lock();
            waiting.push(request);
            report.interrupt_poll();
            if !self.is_purging.load(SeqCst) {
                self.served.wait_while_for(&mut waiting, |it| it.contains(&request), PAUSE_TIMEOUT);
            }
        }
    }
}

pub(super) struct Rewind {
    pub(super) requests: Arc<PauseRequests>,
    keeps_order: bool,
    /// Set while topics are paused.
    deadline: Option<Instant>,
}

impl Rewind {
    pub(super) fn new(keeps_order: bool) -> Self {
        Self { requests: Arc::default(), keeps_order, deadline: None }
    }

    /// Takes the next step. Returns the time until the next call while topics are paused.
    pub(super) fn update(
        &mut self,
        native: &Native,
        pauses: &mut Pauses,
        reports: &mut Vec<DeliveryReport>,
    ) -> Option<Duration> {
        self.pause(native, pauses);
        let deadline = self.deadline?;
        let topics = native.enqueued_topics();
        if Instant::now() >= deadline || !topics.iter().any(|topic| is_rewound(pauses, topic)) {
            self.end(native, pauses, reports);
        } else if !topics.iter().all(|topic| is_rewound(pauses, topic)) {
            ffi::flush_slice(native.client(), INTERVAL);
        } else if self.purge(native) {
            // Its reports must be served before the end, to be told from those of another purge.
            self.deadline = Some(deadline.max(Instant::now() + TIMEOUT));
        }
        Some(INTERVAL)
    }

    /// Resumes the topics, and returns their blocks that have waited.
    pub(super) fn end(&mut self, native: &Native, pauses: &mut Pauses, reports: &mut Vec<DeliveryReport>) {
        if self.deadline.take().is_some() {
            native.end_deferral(reports, |topic| is_rewound(pauses, topic));
            self.mark(native, pauses, reports);
            pauses.resume(native, Reason::Oversized, |_| true);
        }
    }

    /// Marks the reports of oversized batches, and those of the records that were purged behind them.
    pub(super) fn mark(&self, native: &Native, pauses: &Pauses, reports: &mut [DeliveryReport]) {
        let size = |it: &DeliveryReport| {
            Some(native.block_of(it.record())?.records().get(it.record().index()).size())
        };
        let is_paused =
            |it: &DeliveryReport| native.topic_of(it.record()).is_some_and(|it| is_rewound(pauses, &it));
        for batch in reports.chunk_by_mut(|_, next| next.continues_batch) {
            let bytes = match batch[0].error {
                error if batch.len() > 1 && is_too_large(error) => Some(batch.iter().filter_map(size).sum()),
                Some(ErrorCode::PURGE_QUEUE) if is_paused(&batch[0]) => None,
                _ => continue,
            };
            for report in batch {
                let partition = self.keeps_order.then_some(report.partition);
                report.oversized = Some(Box::new(OversizedBatch { bytes, partition }));
            }
        }
    }

    fn purge(&self, native: &Native) -> bool {
        self.requests.is_purging.store(true, SeqCst);
        let none_waits = self.requests.waiting.lock().is_empty();
        let is_purged = none_waits && native.purge_queued();
        self.requests.is_purging.store(false, SeqCst);
        is_purged
    }

    fn pause(&mut self, native: &Native, pauses: &mut Pauses) {
        let requests = self.requests.waiting.lock().clone();
        for request @ (record, partition) in requests {
            if let Some(topic) = native.topic_of(record) {
                native.begin_deferral();
                self.deadline.get_or_insert_with(|| Instant::now() + TIMEOUT);
                let partitions = native.known_partitions(&topic).chain([partition]).collect();
                pauses.pause(native, Reason::Oversized, vec![(topic, partitions)]);
            }
            self.requests.waiting.lock().retain(|it| *it != request);
            self.requests.served.notify_all();
        }
    }
}

fn is_rewound(pauses: &Pauses, topic: &TopicName) -> bool {
    pauses.of(Reason::Oversized, topic).is_some()
}

fn is_too_large(error: Option<ErrorCode>) -> bool {
    error.is_some_and(|code| kind_of(code) == FailureKind::TooLarge)
}
