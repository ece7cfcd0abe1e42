//! The records that wait for one queue.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;
use zms_core::backoff::Backoff;

use super::batch::{Batch, Pending};
use crate::{engine::EngineError, rocketmq::layout::Queue};

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// Records without a key avoid a queue for this long after a failure.
const AVOID_FOR: Duration = Duration::from_secs(5);

pub(super) struct SendQueue {
    pub(super) queue: Queue,
    pub(super) partition: i32,
    /// Whether the name servers list the broker.
    pub(super) is_live: bool,
    /// Whether records wait for the write permission. Brokers would accept them without it.
    pub(super) is_read_only: bool,
    pub(super) records: VecDeque<Pending>,
    pub(super) in_flight: Option<Batch>,
    /// The size of `records`.
    pub(super) bytes: usize,
    pub(super) failure: Option<Failure>,
}

pub(super) struct Failure {
    pub(super) error: EngineError,
    count: u32,
    retry_at: Instant,
}

impl SendQueue {
    pub(super) fn new(queue: Queue) -> Self {
        Self {
            queue,
            partition: 0,
            is_live: true,
            is_read_only: false,
            records: VecDeque::new(),
            in_flight: None,
            bytes: 0,
            failure: None,
        }
    }

    pub(super) fn push(&mut self, record: Pending) {
        self.bytes += record.bytes;
        self.records.push_back(record);
    }

    /// Returns the records of a request that stored nothing to the front.
    pub(super) fn put_back(&mut self, records: Vec<Pending>) {
        for record in records.into_iter().rev() {
            self.bytes += record.bytes;
            self.records.push_front(record);
        }
    }

    /// Removes the matching records.
    pub(super) fn extract(&mut self, matches: impl Fn(&Pending) -> bool) -> VecDeque<Pending> {
        let (extracted, kept) = self.records.drain(..).partition(matches);
        self.records = kept;
        self.recount();
        extracted
    }

    pub(super) fn recount(&mut self) {
        self.bytes = self.records.iter().map(|record| record.bytes).sum();
    }

    pub(super) fn fail(&mut self, error: EngineError, now: Instant) {
        let count = self.failure.as_ref().map_or(0, |failure| failure.count).saturating_add(1);
        self.failure =
            Some(Failure { error, count, retry_at: now + RETRY_BACKOFF.delay(count, fastrand::u64(..)) });
    }

    pub(super) fn is_healthy(&self, now: Instant) -> bool {
        self.is_live
            && !self.is_read_only
            && self.failure.as_ref().is_none_or(|failure| now > failure.retry_at + AVOID_FOR)
    }

    /// Returns when the next request is due, if one can be sent.
    pub(super) fn due(&self, linger: Duration, is_full: bool) -> Option<Instant> {
        let first = self.records.front().filter(|_| self.in_flight.is_none())?;
        let due = first.accepted_at + if is_full { Duration::ZERO } else { linger };
        Some(self.failure.as_ref().map_or(due, |failure| due.max(failure.retry_at)))
    }
}
