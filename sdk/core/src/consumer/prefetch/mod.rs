//! Keeps the records that a Kafka consumer has fetched within a budget, without fetching them twice.
//!
//! librdkafka's fetch size is fixed when a client is created. A size that suits a busy partition would let a
//! few partitions of a wide backlog fill the memory while the others wait. A consumer therefore has up to two
//! clients. The group's *member* fetches continuously for the partitions that keep up. It *parks* a partition
//! that falls behind, and a *backlog reader* then fetches for that partition in *turns* of one request each,
//! with a fetch size that fits the backlog. No fixed size would do: 1 MiB of compressed records lets three
//! partitions fill the memory, and 64 KiB limits a partition to 3 MB/s at a round trip of 20 ms.
//!
//! One rule decides who waits for memory: *a partition owns its share, and only borrows the rest.*
//!
//! - A partition whose unpolled records fit into its share keeps up, and is never parked.
//! - Borrowed memory is taken back by discarding records, when the budget is exceeded or when a worker is idle
//!   because its partition waits for memory.
//!
//! Waiting for the borrowers' handlers instead would stop the others for as long as the slowest handler
//! needs, which has no bound. Discarding costs only a repeated fetch.

mod fetch_size;
mod ledger;
mod pace;
#[cfg(test)]
mod tests;
mod turns;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

pub use self::{fetch_size::Fetched, ledger::Limits};
use self::{
    ledger::{Ledger, Partition},
    pace::Pace,
    turns::Turns,
};

/// A lag of this many of the member's fetches is worth the time that a reader takes to connect.
const BACKLOG_FETCHES: usize = 32;
/// Few huge batches fit into the budget, so their partitions would displace each other as fast as the network
/// allows. One of them takes back memory at most this often.
const HUGE_TURN_INTERVAL: Duration = Duration::from_secs(2);
/// The member's responses from all brokers take one part in this many of the budget before decompression.
const MEMBER_FETCHES_PER_BUDGET: usize = 16;
/// A single broker gets the fetch size of two, so that one response never takes that whole part.
const MIN_BROKERS: usize = 2;
/// A partition gets one fetch in a round trip, so even this size limits it to 3 MB/s at 20 ms.
const MIN_MEMBER_FETCH: usize = 64 << 10;
const MAX_MEMBER_FETCH: usize = 4 << 20;
/// A review visits every partition, so it waits until the member has received one part in this many of the
/// planned memory.
const REVIEWS_PER_BUDGET: usize = 64;

/// Returns the member's fetch size. Every broker can respond at once, with records that are compressed.
pub fn member_fetch_size(budget: usize, brokers: usize) -> usize {
    let per_broker = budget / MEMBER_FETCHES_PER_BUDGET / brokers.max(MIN_BROKERS);
    per_broker.clamp(MIN_MEMBER_FETCH, MAX_MEMBER_FETCH)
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
    /// When a partition with huge batches was last allowed to take back memory.
    huge_turn_at: Option<Instant>,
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
            huge_turn_at: None,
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
        self.ledger.update(partition, |state| state.receive(fetched));
        self.unreviewed += fetched;
    }

    /// Learns from all records that the member has received together. `has_more` says that the log of one of
    /// their partitions continues.
    pub fn handle_member_fetch(&mut self, fetched: Fetched, has_more: bool) {
        if self.turns.has_reader() {
            return;
        }
        self.turns.sizer.observe(fetched);
        self.turns.sizer.observe_compression(fetched, self.ledger.member_fetch_size, has_more);
        if has_more {
            self.pace.observe(fetched.bytes, self.ledger.bytes + self.queued);
        } else {
            self.pace.interrupt();
        }
    }

    /// Ends a turn, after which the partition has `lag` offsets to fetch. A turn without records has met the
    /// end of the log or an error, and the member takes over.
    pub fn handle_turn(&mut self, now: Instant, partition: i32, fetched: Fetched, lag: usize) {
        let fetch_size = self.turns.handle_response(now);
        if fetched.records == 0 {
            return self.hand_to_member(partition);
        }
        self.ledger.update(partition, |state| {
            state.receive(fetched);
            state.lag = lag.saturating_mul(state.record_size);
        });
        self.turns.sizer.observe(fetched);
        let has_more = lag > 0;
        if let Some(size) = fetch_size {
            self.turns.sizer.observe_compression(fetched, size, has_more);
        }
        self.pace.observe(fetched.bytes, self.ledger.bytes + self.queued);
        self.turns.enqueue(partition);
        let is_too_small =
            has_more && fetch_size.is_some_and(|size| self.turns.sizer.is_too_small(fetched, size));
        if is_too_small && self.ledger.has_room_on_member(partition) {
            // With so little for each round trip, the partition could fall behind its producers for good.
            self.hand_to_member(partition);
        } else if self.ledger.is_over_budget() {
            if self.turns.is_running() {
                // The fetches have become larger than the memory that was reserved for them.
                self.turns.close_reader();
            }
            self.reclaim();
        }
    }

    /// Records that a quota delays the responses until this time, so that the wait is not taken for silence.
    pub fn handle_throttle(&mut self, until: Instant) {
        self.turns.throttled_until = Some(until);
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
        self.ledger.update(partition, |state| {
            state.bytes -= bytes;
            state.lag = state.lag.saturating_add(bytes);
            state.was_discarded = true;
        });
    }

    /// Records the size of the workers' queues, and the partitions of each idle worker. One partition suffices
    /// to occupy a worker, so only the one that has waited longest may take back memory.
    pub fn handle_workers(&mut self, now: Instant, queued: usize, idle: &[Vec<i32>]) {
        self.queued = queued;
        for partitions in idle {
            let admits_huge = self.huge_turn_at.is_none_or(|at| now >= at + HUGE_TURN_INTERVAL);
            let place = |partition: &i32| {
                let state = self.ledger.partitions.get(partition)?;
                let ticket = self.turns.ticket(*partition)?;
                let is_huge = state.last_fetch > self.ledger.reclaimed_room();
                // A partition that is awaited already has its claim to the memory.
                let needs_memory = state.is_starving() && !state.is_awaited;
                let may_reclaim = admits_huge || !is_huge;
                let is_due = needs_memory && may_reclaim;
                is_due.then_some((ticket, *partition, is_huge))
            };
            if let Some((_, partition, is_huge)) = partitions.iter().filter_map(place).min() {
                if is_huge {
                    self.huge_turn_at = Some(now);
                }
                self.ledger.update(partition, |state| state.is_awaited = true);
            }
        }
    }

    /// Returns whether the member has received enough for a [`review`](Self::review).
    pub fn is_review_due(&self) -> bool {
        self.unreviewed.bytes > self.ledger.limits.planned / REVIEWS_PER_BUDGET
            || self.ledger.is_over_budget()
    }

    /// Parks the partitions that have fallen behind. `lag` returns the number of offsets that a partition has
    /// yet to fetch, or `None` if its position is unknown.
    pub fn review(&mut self, lag: impl Fn(i32) -> Option<usize>) {
        let recent = std::mem::take(&mut self.unreviewed);
        let mut on_member = Vec::new();
        for (&partition, state) in &mut self.ledger.partitions {
            if self.turns.contains(partition) {
                continue;
            }
            let Some(offsets) = lag(partition) else { continue };
            // A partition that has received nothing yet is assumed to have records like the others.
            let recent_size = recent.bytes / recent.records.max(1);
            let record_size = if state.record_size > 0 { state.record_size } else { recent_size };
            state.lag = offsets.saturating_mul(record_size);
            on_member.push((partition, *state));
        }
        let lag_of = |state: &Partition| state.unpolled() - state.bytes;
        let total_lag = on_member.iter().fold(0_usize, |sum, (_, state)| sum.saturating_add(lag_of(state)));
        let has_backlog = total_lag > self.ledger.member_fetch_size.saturating_mul(BACKLOG_FETCHES);
        let is_short_of_memory = self.ledger.bytes > self.ledger.unshared();
        if is_short_of_memory && self.turns.is_empty() {
            // Records have piled up on the member, so the handlers no longer count as fast.
            self.pace = Pace::default();
        }
        // Larger fetches help only if the fetches limit the consumer, and only a reader can make them.
        let wants_larger_fetches = has_backlog && self.pace.is_fast && !self.turns.is_bypassed();
        on_member.retain(|(_, state)| {
            // Within its share, a partition takes no memory that another one owns.
            let is_behind = state.unpolled() > self.ledger.share();
            // The member would go on fetching for it, and leave no memory for the partitions that keep up.
            let would_borrow_more = state.is_paused || (has_backlog && lag_of(state) > 0);
            let hoards_memory = is_behind && is_short_of_memory && would_borrow_more;
            // A lag that one fetch of the member covers gains nothing from a larger fetch.
            let needs_several_fetches = lag_of(state) > self.ledger.member_fetch_size;
            let gains_by_turns = is_behind && wants_larger_fetches && needs_several_fetches;
            // The target of a migration must leave the memory to the source until it is polled.
            let has_enough_to_start = !state.is_in_use() && state.bytes >= self.ledger.member_fetch_size;
            hoards_memory || gains_by_turns || has_enough_to_start
        });
        self.park(on_member.into_iter().map(|(partition, _)| partition).collect());
        if self.ledger.is_over_budget() {
            self.reclaim();
        }
    }

    /// Ends and begins turns.
    pub fn plan(&mut self, now: Instant, limits: Limits) {
        self.ledger.limits = limits;
        self.turns.handle_timeouts(now, &mut self.ledger);
        self.turns.return_caught_up(&self.ledger);
        // No turn can borrow from a full pool, so an idle worker would wait for the other workers' handlers.
        let is_pool_full = self.ledger.bytes > self.ledger.pool();
        if is_pool_full && self.turns.is_any_awaited(&self.ledger) {
            self.reclaim();
        }
        self.turns.begin(now, &self.ledger, self.pace.is_fast);
        let are_all_turns_waiting = !self.turns.is_empty() && !self.turns.is_running();
        if are_all_turns_waiting {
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

    /// Lets the member make at least one fetch, because the reader cannot serve the partition.
    fn hand_to_member(&mut self, partition: i32) {
        self.ledger.update(partition, |state| state.needs_member = true);
        self.turns.return_to_member(vec![partition]);
    }

    fn park(&mut self, partitions: Vec<i32>) {
        for partition in &partitions {
            self.turns.enqueue(*partition);
        }
        if !partitions.is_empty() {
            self.turns.actions.push_back(Action::Park(partitions));
        }
    }

    /// Takes back borrowed memory.
    fn reclaim(&mut self) {
        for (partition, keep) in self.ledger.discards() {
            if self.turns.contains(partition) {
                self.turns.enqueue(partition);
            } else {
                self.park(vec![partition]);
            }
            self.turns.actions.push_back(Action::Discard { partition, keep });
        }
    }
}
