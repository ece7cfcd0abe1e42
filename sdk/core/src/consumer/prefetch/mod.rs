//! Keeps the records that a Kafka consumer has fetched within a budget, without fetching them twice.
//!
//! librdkafka's fetch size is fixed when a client is created. A size that suits a busy partition would let a
//! few partitions of a wide backlog fill the memory while the others wait. A consumer therefore has up to two
//! clients. The group's *member* fetches continuously for the partitions that keep up. It *parks* a partition
//! that falls behind, and a *backlog reader* then fetches for that partition in *turns* of one request each,
//! with a fetch size that fits the backlog.

mod fetch_size;
mod ledger;
mod pace;
#[cfg(test)]
mod tests;
mod turns;

use std::{collections::BTreeMap, time::Instant};

pub use self::{fetch_size::Fetched, ledger::Limits};
use self::{
    ledger::{Ledger, Partition},
    pace::Pace,
    turns::{Position, Turns},
};

/// A lag of this many of the member's fetches is worth the time that a reader takes to connect.
const BACKLOG_FETCHES: usize = 32;

/// Returns the member's fetch size. Every broker can respond at once, with records that are compressed.
pub fn member_fetch_size(budget: usize, brokers: usize) -> usize {
    (budget / 16 / brokers.max(2)).clamp(64 << 10, 4 << 20)
}

/// A step that the driver must take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Stop the member's fetches of these partitions.
    Park(Vec<i32>),
    /// Take these partitions from the reader, and let the member continue after their last record.
    Unpark(Vec<i32>),
    /// Create the reader.
    OpenReader {
        /// The limit for each partition in a response.
        fetch_size: usize,
        /// The limit for a whole response.
        response_size: usize,
    },
    /// Destroy the reader.
    CloseReader,
    /// Warn that the reader gets no responses, so that the member takes over.
    ReportSilence,
    /// Let the reader fetch once for each of these partitions.
    Fetch(Vec<i32>),
    /// Drop a parked partition's newest records, and call [`Planner::handle_discarded`].
    Discard {
        /// The partition.
        partition: i32,
        /// The number of bytes that may remain.
        keep: usize,
    },
}

/// Decides which client fetches for each partition, and when.
///
/// The driver reports events through the `handle_` methods. It calls [`review`](Self::review) when
/// [`is_review_due`](Self::is_review_due), and [`plan`](Self::plan) in every poll. After each call it takes
/// the steps that [`poll_action`](Self::poll_action) returns.
#[derive(Debug)]
pub struct Planner {
    ledger: Ledger,
    turns: Turns,
    pace: Pace,
    /// The records that the member has received since the last review.
    unreviewed: Fetched,
    /// The size of the records that have been polled and not handled.
    queued: usize,
}

impl Planner {
    /// Creates a planner without partitions.
    pub fn new(limits: Limits, member_fetch_size: usize) -> Self {
        Self {
            ledger: Ledger {
                limits,
                member_fetch_size: member_fetch_size.max(1),
                partitions: BTreeMap::new(),
                bytes: 0,
            },
            turns: Turns::default(),
            pace: Pace::default(),
            unreviewed: Fetched::default(),
            queued: 0,
        }
    }

    /// Starts a partition on the member and without records, after an assignment or a seek.
    pub fn handle_start(&mut self, partition: i32, is_paused: bool) {
        self.handle_revoked(partition);
        self.ledger.partitions.insert(partition, Partition { is_paused, ..Partition::default() });
    }

    /// Forgets a partition and its records.
    pub fn handle_revoked(&mut self, partition: i32) {
        self.ledger.bytes -= self.ledger.partitions.remove(&partition).map_or(0, |state| state.bytes);
        self.turns.remove(partition);
    }

    /// Records whether polls leave out a partition.
    pub fn handle_paused(&mut self, partition: i32, is_paused: bool) {
        self.ledger.update(partition, |state| state.is_paused = is_paused);
    }

    /// Counts records that the member has received for one partition.
    pub fn handle_member_records(&mut self, partition: i32, fetched: Fetched) {
        self.ledger.update(partition, |state| {
            state.bytes += fetched.bytes;
            state.is_unreadable = false;
        });
        self.unreviewed += fetched;
    }

    /// Learns from all records that the member has received together. `has_more` says that the log of one of
    /// their partitions continues.
    pub fn handle_member_fetch(&mut self, fetched: Fetched, has_more: bool) {
        if self.turns.has_reader() {
            return;
        }
        self.turns.sizer.observe(fetched);
        if has_more {
            self.turns.sizer.observe_full(fetched, self.ledger.member_fetch_size);
            self.pace.observe(fetched.bytes, self.ledger.bytes + self.queued);
        } else {
            self.pace.interrupt();
        }
    }

    /// Ends a turn. One without records has met the end of the log or an error, and the member takes over.
    pub fn handle_turn(&mut self, now: Instant, partition: i32, fetched: Fetched, has_more: bool) {
        let fetch_size = self.turns.handle_response(now);
        self.ledger.update(partition, |state| {
            state.bytes += fetched.bytes;
            state.is_unreadable = fetched.records == 0;
        });
        if fetched.records == 0 {
            return self.turns.return_to_member(vec![partition]);
        }
        self.turns.sizer.observe(fetched);
        if let Some(size) =
            fetch_size.filter(|it| has_more || fetched.bytes > self.turns.sizer.kept_bytes(*it))
        {
            self.turns.sizer.observe_full(fetched, size);
        }
        self.pace.observe(fetched.bytes, self.ledger.bytes + self.queued);
        self.turns.enqueue(partition, self.position(partition, has_more));
        if self.ledger.is_full() && self.turns.is_running() {
            // The fetches have become larger than the memory that was reserved for them.
            self.turns.close_reader();
        }
    }

    /// Replaces a reader that may have dropped records.
    pub fn handle_reader_lost(&mut self) {
        self.turns.close_reader();
    }

    /// Lets the member do without a reader for a while, because none can be used.
    pub fn handle_reader_failed(&mut self, now: Instant) {
        self.turns.bypass_reader(now);
    }

    /// Records that a poll has returned records, which has freed `bytes`.
    pub fn handle_polled(&mut self, partition: i32, bytes: usize) {
        self.ledger.update(partition, |state| {
            state.bytes -= bytes;
            state.is_polled = true;
        });
    }

    /// Records the result of an [`Action::Discard`].
    pub fn handle_discarded(&mut self, partition: i32, bytes: usize) {
        self.ledger.update(partition, |state| state.bytes -= bytes);
    }

    /// Records the size of the workers' queues. If other partitions wait for memory, those that are `stalled`
    /// give up what exceeds their share.
    pub fn handle_workers(&mut self, queued: usize, stalled: &[i32]) {
        self.queued = queued;
        if stalled.is_empty() || !self.turns.is_any_starving(&self.ledger) {
            return;
        }
        let keep = self.ledger.share();
        let mut excess = self.ledger.bytes.saturating_sub(self.ledger.limits.planned / 8 * 5);
        for &partition in stalled {
            let freed = self.ledger.partitions.get(&partition).map_or(0, |it| it.bytes.saturating_sub(keep));
            if excess == 0 || freed == 0 {
                continue;
            }
            excess = excess.saturating_sub(freed);
            if !self.turns.contains(partition) {
                self.turns.actions.push_back(Action::Park(vec![partition]));
            }
            self.turns.enqueue(partition, Position::Behind);
            self.turns.actions.push_back(Action::Discard { partition, keep });
        }
    }

    /// Returns whether the member has received enough for a [`review`](Self::review).
    pub fn is_review_due(&self) -> bool {
        self.unreviewed.bytes > self.ledger.limits.planned / 64
    }

    /// Parks the partitions that have fallen behind. `lag` returns the number of offsets that a partition has
    /// yet to fetch, or `None` if its position is unknown.
    pub fn review(&mut self, lag: impl Fn(i32) -> Option<usize>) {
        let recent = std::mem::take(&mut self.unreviewed);
        let record_size = recent.bytes / recent.records.max(1);
        let lag_bytes = |(&partition, state): (&i32, &Partition)| {
            Some((
                partition,
                lag(partition)?.saturating_mul(if state.is_unreadable { 0 } else { record_size }),
            ))
        };
        let on_member = self.ledger.partitions.iter().filter(|it| !self.turns.contains(*it.0));
        let mut lags: Vec<(i32, usize)> = on_member.filter_map(lag_bytes).collect();
        let total_lag = lags.iter().fold(0_usize, |sum, (_, lag)| sum.saturating_add(*lag));
        let has_backlog = total_lag > self.ledger.member_fetch_size.saturating_mul(BACKLOG_FETCHES);
        let is_short_of_memory = self.ledger.bytes > self.ledger.unshared();
        if is_short_of_memory && self.turns.is_empty() {
            self.pace = Pace::default();
        }
        let needs_larger_fetches = has_backlog && self.pace.is_fast && !self.turns.is_bypassed();
        lags.retain(|(partition, lag)| {
            let state = self.ledger.partitions[partition];
            let exceeds_share = state.bytes.saturating_add(*lag) > self.ledger.share();
            let is_behind = has_backlog && *lag > 0;
            self.ledger.is_full()
                || (exceeds_share && is_short_of_memory && (state.is_paused || is_behind))
                || (needs_larger_fetches && *lag > self.ledger.member_fetch_size)
                || (!state.is_in_use() && state.bytes >= self.ledger.member_fetch_size)
        });
        for &(partition, lag) in &lags {
            self.turns.enqueue(partition, self.position(partition, lag > 0));
        }
        if !lags.is_empty() {
            self.turns.actions.push_back(Action::Park(lags.into_iter().map(|it| it.0).collect()));
        }
    }

    /// Ends and begins turns.
    pub fn plan(&mut self, now: Instant, limits: Limits) {
        self.ledger.limits = limits;
        self.turns.handle_timeouts(now, &mut self.ledger);
        self.turns.return_caught_up(&self.ledger);
        self.turns.begin(now, &self.ledger, self.pace.is_fast);
        if !self.turns.is_empty() && !self.turns.is_running() {
            self.pace.interrupt();
        }
    }

    /// Returns the next step.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.turns.actions.pop_front()
    }

    /// Returns the memory that is in use or reserved.
    pub fn used(&self) -> usize {
        self.ledger.bytes.saturating_add(self.turns.reserved())
    }

    fn position(&self, partition: i32, has_more: bool) -> Position {
        if has_more {
            Position::Behind
        } else if self.ledger.partitions[&partition].bytes > self.ledger.share() {
            Position::AtEnd
        } else {
            Position::CaughtUp
        }
    }
}
