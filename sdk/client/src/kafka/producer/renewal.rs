//! Ends the cycle of timeouts and copies that follows a long outage.
//!
//! librdkafka gives a request only the time that its oldest record has left. After an outage beyond the
//! delivery timeout, that is almost none. A slow broker stores the backlog, but the request times out first.
//! Its oldest record then expires, which starts a new producer epoch, and the rest is stored again. New sends
//! keep the oldest record at its deadline, so this goes on for as long as the broker is slow.
//!
//! When a record expires while nothing is acknowledged, or together with a request, the producer therefore
//! takes all records out of librdkafka. Those with little time left fail, and so do those that may be stored
//! twice already. The others are enqueued again, which gives their requests a whole timeout. The producer
//! then watches their original deadlines by itself.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use super::{
    Native,
    pauses::{Pauses, Reason},
};
use crate::kafka::ffi::{DeliveryReport, ErrorCode, Persistence, RecordId};

/// librdkafka checks both timeouts once a second, so those of one request are at most this far apart.
const TOGETHER: Duration = Duration::from_secs(2);
/// A record fails if less than this part of its delivery timeout is left. That is also the least time between
/// two renewals for a deadline, each of which delays the client's other sends by a round trip.
const MARGIN_DIVISOR: u32 = 10;
const INTERVAL: Duration = Duration::from_millis(2);

pub(super) struct Renewal {
    delivery_timeout: Duration,
    /// When a record last expired in librdkafka.
    expired_at: Option<Instant>,
    acknowledged_at: Option<Instant>,
    /// Set while the client waits for its requests in flight, which a purge could cut off.
    is_draining: bool,
    is_closed: bool,
    renewed: HashMap<RecordId, Renewed>,
    /// The earliest deadline in `renewed`, when it was last searched.
    next_deadline: Option<Instant>,
}

/// What librdkafka has forgotten about a record that was enqueued again.
#[derive(Clone, Copy)]
struct Renewed {
    deadline: Instant,
    is_in_doubt: bool,
    /// It was enqueued again although a broker may have stored it.
    is_resent: bool,
}

impl Renewal {
    pub(super) fn new(delivery_timeout: Duration) -> Self {
        Self {
            delivery_timeout,
            expired_at: None,
            acknowledged_at: None,
            is_draining: false,
            is_closed: false,
            renewed: HashMap::new(),
            next_deadline: None,
        }
    }

    /// Notes reports that have not been released yet, and keeps a renewed record in doubt if it was before.
    pub(super) fn on_reports(&mut self, reports: &mut [DeliveryReport]) {
        if reports.iter().any(|report| report.error == Some(ErrorCode::MESSAGE_TIMED_OUT)) {
            self.expired_at = Some(Instant::now());
        }
        if reports.iter().any(|report| report.error.is_none()) {
            self.acknowledged_at = Some(Instant::now());
        }
        if !self.renewed.is_empty() {
            for report in reports {
                let was_in_doubt = self.renewed.remove(&report.record()).is_some_and(|it| it.is_in_doubt);
                if was_in_doubt && report.persistence == Persistence::Never {
                    report.persistence = Persistence::Possible;
                }
            }
        }
    }

    /// Takes the next step. Returns the time until the next call while the client is paused.
    ///
    /// `collect` appends the reports that are ready.
    pub(super) fn update(
        &mut self,
        native: &Native,
        pauses: &mut Pauses,
        reports: &mut Vec<DeliveryReport>,
        collect: impl Fn(&mut Vec<DeliveryReport>),
    ) -> Option<Duration> {
        if !self.is_draining && !self.is_closed && self.is_due(native) {
            self.is_draining = true;
            native.begin_deferral();
            let all = native.backlog().into_keys().map(|topic| {
                let partitions = native.known_partitions(&topic).collect();
                (topic, partitions)
            });
            pauses.pause(native, Reason::Expiring, all.collect());
        }
        if !self.is_draining {
            return None;
        }
        if !native.purge_queued() {
            return Some(INTERVAL);
        }
        collect(reports);
        // A sender may have been enqueuing a block during the purge, and its records must not go first.
        while reports.len() < native.enqueued_records() {
            native.purge_queued();
            collect(reports);
        }
        self.renew(native, reports);
        self.end(native, pauses, reports);
        None
    }

    /// Renews no record from now on, because the client purges them all.
    pub(super) fn close(&mut self, native: &Native, pauses: &mut Pauses, reports: &mut Vec<DeliveryReport>) {
        self.is_closed = true;
        self.end(native, pauses, reports);
    }

    /// Lets the client send again, whether or not its records have been renewed.
    fn end(&mut self, native: &Native, pauses: &mut Pauses, reports: &mut Vec<DeliveryReport>) {
        if self.is_draining {
            native.end_deferral(reports, |_| false);
            self.give_way(native, pauses);
        }
    }

    /// Leaves the blocks that wait to a rewind, which needs the same purge for itself.
    pub(super) fn give_way(&mut self, native: &Native, pauses: &mut Pauses) {
        if std::mem::take(&mut self.is_draining) {
            pauses.resume(native, Reason::Expiring, |_| true);
        }
    }

    fn is_due(&mut self, native: &Native) -> bool {
        if self.next_deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            // A recalled record has no report.
            self.renewed
                .retain(|record, _| native.block_of(*record).is_some_and(|block| !block.is_recalled()));
            self.next_deadline = self.renewed.values().map(|renewed| renewed.deadline).min();
        }
        let is_overdue = self.next_deadline.is_some_and(|deadline| Instant::now() >= deadline);
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < TOGETHER);
        let is_cycle = is_recent(self.expired_at) && is_recent(native.last_request_timeout());
        // While nothing is acknowledged, a renewal delays no other send, and saves the first request after the
        // outage. Later ones follow from the deadlines.
        let is_silent = self.acknowledged_at.is_none_or(|at| at.elapsed() >= self.delivery_timeout / 2);
        let is_outage = is_recent(self.expired_at) && is_silent && self.renewed.is_empty();
        is_overdue || is_cycle || (is_outage && native.enqueued_records() > 0)
    }

    /// Enqueues the purged records again in their order, or turns their reports into timeouts.
    fn renew(&mut self, native: &Native, reports: &mut Vec<DeliveryReport>) {
        let mut purged: Vec<_> =
            reports.extract_if(.., |it| it.error == Some(ErrorCode::PURGE_QUEUE)).collect();
        purged.sort_by_key(DeliveryReport::record);
        let now = Instant::now();
        for mut report in purged {
            let before = self.renewed.get(&report.record());
            let was_resent = before.is_some_and(|it| it.is_resent);
            let renewed = Renewed {
                deadline: before
                    .map_or(now + self.delivery_timeout.saturating_sub(report.age()), |it| it.deadline),
                is_in_doubt: report.persistence != Persistence::Never
                    || before.is_some_and(|it| it.is_in_doubt),
                is_resent: report.was_unanswered || was_resent,
            };
            let has_time = renewed.deadline > now + self.delivery_timeout / MARGIN_DIVISOR;
            // With another sequence number, a broker that has stored the record stores it again.
            let may_be_stored_twice = was_resent && report.was_unanswered;
            let result = if has_time && !may_be_stored_twice {
                native.enqueue_again(&report)
            } else {
                Err(ErrorCode::MESSAGE_TIMED_OUT)
            };
            match result {
                Ok(()) => drop(self.renewed.insert(report.record(), renewed)),
                Err(code) => {
                    (report.error, report.continues_batch) = (Some(code), false);
                    reports.push(report);
                }
            }
        }
        self.on_reports(reports);
        self.next_deadline = self.renewed.values().map(|renewed| renewed.deadline).min();
        native.forget_request_timeout();
    }
}
