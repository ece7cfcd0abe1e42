//! Finds out whether a failed record may have been stored.
//!
//! librdkafka calls a record "not persisted" after errors that prove nothing. For example, a broker also
//! responds that it is not the leader after it has appended the records. librdkafka does not say which
//! records it has retried, but its interceptors show each request that ends without a definite result. Every
//! record that the client had at that time is in doubt.

use std::{
    cell::Cell,
    collections::{HashMap, VecDeque},
    thread::{self, ThreadId},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rdkafka::error::RDKafkaErrorCode as Code;

use super::{
    code::ErrorCode,
    interceptor::{ApiKey, EarlyReport, Interceptor},
    record::{MessageRef, Persistence},
};

const MAX_DOUBTS: usize = 1024;
/// The time that a broker's thread gets between a response and its report.
const REPORT_GRACE: Duration = Duration::from_millis(50);
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(1);

thread_local! {
    /// The entry in [`State::doubts`] for the last request that has ended on this thread.
    static LAST_ENDED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// The produce requests of one client.
pub(super) struct Transmissions {
    /// The least time between two requests with the same record.
    min_backoff: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When the requests that have not ended were transmitted, by the thread of their broker, oldest first.
    in_flight: HashMap<ThreadId, VecDeque<Instant>>,
    /// When the requests without a definite result have ended, oldest first.
    doubts: VecDeque<Instant>,
    /// The last entry that had to make room in `doubts`.
    forgotten: Option<Instant>,
    /// When a request last timed out after it had been transmitted.
    timed_out_at: Option<Instant>,
}

impl Transmissions {
    /// librdkafka varies `retry_backoff` by a fifth.
    pub(super) fn new(retry_backoff: Duration) -> Self {
        Self { min_backoff: retry_backoff / 2, state: Mutex::default() }
    }

    /// Returns [`Persistence::Never`] only if that is proven.
    pub(super) fn persistence(&self, report: MessageRef<'_>) -> Persistence {
        match report.persistence() {
            Persistence::Never if self.is_in_doubt(report) => Persistence::Possible,
            reported => reported,
        }
    }

    pub(super) fn has_none_in_flight(&self) -> bool {
        self.state.lock().in_flight.is_empty()
    }

    pub(super) fn oldest_in_flight(&self) -> Option<Instant> {
        self.state.lock().in_flight.values().filter_map(VecDeque::front).min().copied()
    }

    pub(super) fn last_timeout(&self) -> Option<Instant> {
        self.state.lock().timed_out_at
    }

    pub(super) fn forget_timeout(&self) {
        self.state.lock().timed_out_at = None;
    }

    fn is_in_doubt(&self, report: MessageRef<'_>) -> bool {
        let now = Instant::now();
        let Some(accepted_at) = report.age().and_then(|age| now.checked_sub(age)) else { return true };
        // A rejection is the result of the last attempt, and any attempt before it has been backed off.
        let margin = if is_definite(report) { self.min_backoff } else { Duration::ZERO };
        loop {
            let doubt = self.state.lock().first_doubt_since(accepted_at);
            match doubt.filter(|at| *at + margin <= now) {
                Some(at) if at.elapsed() < REPORT_GRACE => thread::sleep(REPORT_POLL_INTERVAL),
                doubt => return doubt.is_some(),
            }
        }
    }

    /// Records that this thread's last request has a definite result.
    fn settle(&self) {
        let Some(ended_at) = LAST_ENDED.take() else { return };
        let doubts = &mut self.state.lock().doubts;
        if let Some(index) = doubts.iter().rposition(|at| *at == ended_at) {
            doubts.remove(index);
        }
    }
}

impl State {
    fn first_doubt_since(&self, since: Instant) -> Option<Instant> {
        if self.forgotten >= Some(since) {
            return Some(since);
        }
        self.doubts.get(self.doubts.partition_point(|at| *at < since)).copied()
    }
}

impl Interceptor for Transmissions {
    fn on_request(&self, api: ApiKey) {
        let thread = thread::current().id();
        match api {
            ApiKey::PRODUCE => {
                self.state.lock().in_flight.entry(thread).or_default().push_back(Instant::now());
            }
            // This begins a new connection.
            ApiKey::API_VERSIONS => drop(self.state.lock().in_flight.remove(&thread)),
            _ => {}
        }
    }

    fn on_produce_end(&self, error: ErrorCode) {
        LAST_ENDED.set(None);
        let thread = thread::current().id();
        let mut state = self.state.lock();
        let Some(in_flight) = state.in_flight.get_mut(&thread) else { return };
        match error.known() {
            // The request has never left the client.
            Some(Code::Retry | Code::TimedOutQueue) => return,
            // Requests in flight get this code too, if the purge has to close their connection.
            Some(Code::PurgeQueue) => {}
            _ => drop(in_flight.pop_front()),
        }
        if in_flight.is_empty() {
            state.in_flight.remove(&thread);
        }
        if state.doubts.len() == MAX_DOUBTS {
            state.forgotten = state.doubts.pop_front();
        }
        let now = Instant::now();
        if error == ErrorCode::OPERATION_TIMED_OUT {
            state.timed_out_at = Some(now);
        }
        state.doubts.push_back(now);
        LAST_ENDED.set(Some(now));
    }

    fn on_report(&self, report: &EarlyReport<'_>) {
        if is_definite(report.message) {
            self.settle();
        }
    }

    fn on_debug(&self, facility: &str, _text: &str) {
        // The broker has refused the request's sequence number. librdkafka retries it without a report.
        if facility == "ERRSEQ" {
            self.settle();
        }
    }
}

/// Returns whether a broker has accepted the record's last request, or has rejected it before an append.
fn is_definite(report: MessageRef<'_>) -> bool {
    let is_rejection = |error: ErrorCode| {
        matches!(
            error.known(),
            Some(
                Code::MessageSizeTooLarge
                    | Code::MessageBatchTooLarge
                    | Code::InvalidRecord
                    | Code::InvalidDifferentRecord
                    | Code::InvalidTimestamp
                    | Code::InvalidTopic
                    | Code::InvalidRequiredAcks
                    | Code::PolicyViolation
                    | Code::TopicAuthorizationFailed
                    | Code::ClusterAuthorizationFailed
                    | Code::UnsupportedCompressionType
                    | Code::UnsupportedForMessageFormat
            )
        )
    };
    report.ends_request() && report.error().is_none_or(is_rejection)
}
