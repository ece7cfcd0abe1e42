//! What becomes of records: librdkafka's delivery reports as outcomes.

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
    load::{Load, Loads},
    rejected_batch::retryable_records,
};
use crate::{
    engine::{Batch, EngineError, FailureKind, Outcome, Ticket},
    kafka::{
        connection::ConnectionMonitor,
        error::coded,
        ffi::{ErrorCode, Persistence, Report},
        logging::ClientLog,
        tokens::Wallet,
    },
    util::prefetch::prefetch_line,
};

#[derive(Debug, Default)]
pub(super) struct Counters {
    /// Records handed over, or about to be, whose completion has not returned.
    pub(super) outstanding: AtomicUsize,
    /// Records that a close gave up.
    pub(super) given_up: AtomicUsize,
}

/// Where the library's own words go.
pub(super) struct Words {
    pub(super) log: Arc<ClientLog>,
    pub(super) wallet: Wallet,
}

impl ClientContext for Words {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.log.line(level, facility, text);
    }

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        self.wallet.token()
    }
}

/// Completes what was reported.
pub(super) struct Desk {
    pub(super) counters: Arc<Counters>,
    pub(super) log: Arc<ClientLog>,
    pub(super) monitor: Arc<ConnectionMonitor>,
    /// The reason for the last purge, unless that was a close.
    pub(super) purge_cause: Option<EngineError>,
    pub(super) batch: Batch,
    pub(super) loads: Arc<Loads>,
    /// On their way there.
    pub(super) empty: Vec<Arc<Load>>,
}

/// Completed together: what they have in common is then touched rarely, and what each has is still in the CPU's cache
/// when it is touched again.
const TOGETHER: usize = 128;
/// The memory of a record is asked for when so many others are to be completed before it.
const AHEAD: usize = 4;

impl Desk {
    pub(super) fn complete(&mut self, reports: &mut Vec<(Report, Arc<Load>)>) {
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
        reports: &mut vec::Drain<'_, (Report, Arc<Load>)>,
        first: usize,
        retryable: &BTreeMap<usize, &str>,
    ) {
        let mut count = 0;
        while count < TOGETHER
            && let Some((report, load)) = reports.next()
        {
            let retry_reason = retryable.get(&(first + count));
            count += 1;
            if let Some((_, later)) = reports.as_slice().get(AHEAD) {
                prefetch_line(&**later);
            }
            // Its data goes first, because the ticket gives back what counts its memory.
            let (mut outcome, ticket) = ended(self.outcome(&report), &load);
            if let (Some(reason), Outcome::NotSent(error) | Outcome::Returned(error, _)) =
                (retry_reason, &mut outcome)
            {
                *error = EngineError {
                    kind: FailureKind::Other,
                    reason: format!("{reason}, so a retry may succeed: {error}"),
                };
            }
            if let Some(ticket) = ticket {
                // A panic must leave no other report unserved.
                self.guarded(|desk| ticket.complete_in(outcome, &mut desk.batch));
            }
            self.empty.push(load);
        }
        self.loads.take_back(&mut self.empty);
        self.guarded(|desk| desk.batch.settle());
        self.counters.outstanding.fetch_sub(count, Ordering::SeqCst);
    }

    fn guarded(&mut self, act: impl FnOnce(&mut Self)) {
        if catch_unwind(AssertUnwindSafe(|| act(self))).is_err() {
            self.log.note("completion panicked", "a completion of a record panicked");
        }
    }

    fn outcome(&self, report: &Report) -> Outcome {
        let Some(code) = report.error else {
            return Outcome::Delivered {
                partition: report.partition,
                offset: Some(report.offset).filter(|offset| *offset >= 0),
                timestamp_ms: report.timestamp_ms,
            };
        };
        let error = if matches!(code, ErrorCode::PURGE_QUEUE | ErrorCode::PURGE_INFLIGHT) {
            self.purge_cause.clone().unwrap_or_else(|| {
                self.counters.given_up.fetch_add(1, Ordering::SeqCst);
                coded(code)
            })
        } else {
            self.monitor.explain(coded(code))
        };
        match report.persistence {
            Persistence::Never => Outcome::NotSent(error),
            Persistence::Possible | Persistence::Certain => Outcome::Unknown(error),
        }
    }
}

/// Empties a load. A record that its topic does not take goes back to its owner: the topic may have been closed here, and
/// live elsewhere.
fn ended(outcome: Outcome, load: &Load) -> (Outcome, Option<Ticket>) {
    match outcome {
        Outcome::NotSent(error) if matches!(error.kind, FailureKind::TooLarge | FailureKind::Denied) => {
            let (message, ticket) = load.unpacked();
            (Outcome::Returned(error, Box::new(message)), ticket)
        }
        outcome => (outcome, load.emptied()),
    }
}
