//! Decides which of the partitions that have left the member the backlog reader fetches next.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use super::{
    Action,
    fetch_size::{Demand, FetchSizer, SINGLE_BATCH, max_response},
    ledger::Ledger,
};
use crate::backoff::Backoff;

/// A turn fails when the reader has received nothing for this long, or at the latest after [`TURN_TIMEOUT`].
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
const TURN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the member fetches every partition after a reader has fallen silent.
const BYPASS: Duration = Duration::from_secs(30);
/// How long a reader without turns stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time between replacements of the reader, each of which costs new connections.
const REPLACEMENT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
/// Each turn lengthens every request and response, but a single batch ends only one turn.
const MAX_SINGLE_TURNS: usize = 8;
/// An older turn does not count towards [`MAX_SINGLE_TURNS`], because its broker may be down.
const OVERDUE: Duration = Duration::from_millis(500);
/// A partition returns to the member when it needs at most one part in this many of its share. At the limit
/// it would soon be parked again, which discards a response.
const CAUGHT_UP_DIVISOR: usize = 2;
/// A response to the reader is limited to this many of the member's fetches, whose size allows for the number
/// of brokers that can respond at once.
const MEMBER_FETCHES_PER_RESPONSE: usize = 4;

#[derive(Debug, Clone, Copy)]
struct Reader {
    fetch_size: usize,
    received_at: Option<Instant>,
    used_at: Instant,
    replaceable_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Turns {
    pub(super) sizer: FetchSizer,
    pub(super) actions: VecDeque<Action>,
    /// The end of the brokers' latest throttle. The timeouts of a turn count from then.
    pub(super) throttled_until: Option<Instant>,
    /// The partitions that wait for a turn, each with its place in the order of arrival.
    waiting: BTreeMap<i32, u64>,
    /// The partitions that the reader is fetching, and since when.
    running: BTreeMap<i32, Instant>,
    tickets: u64,
    reader: Option<Reader>,
    replacements: u32,
    bypassed_until: Option<Instant>,
}

impl Turns {
    pub(super) fn contains(&self, partition: i32) -> bool {
        self.waiting.contains_key(&partition) || self.running.contains_key(&partition)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    pub(super) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    pub(super) fn has_reader(&self) -> bool {
        self.reader.is_some()
    }

    pub(super) fn is_bypassed(&self) -> bool {
        self.bypassed_until.is_some()
    }

    /// Returns a waiting partition's place in the order of arrival.
    pub(super) fn ticket(&self, partition: i32) -> Option<u64> {
        self.waiting.get(&partition).copied()
    }

    pub(super) fn is_any_awaited(&self, ledger: &Ledger) -> bool {
        let mut states = self.waiting.keys().map(|partition| ledger.partitions[partition]);
        states.any(|state| state.is_awaited && state.is_starving())
    }

    /// Returns the memory that the running turns are expected to take.
    pub(super) fn reserved(&self) -> usize {
        let per_turn = self.reader.map_or(0, |reader| self.sizer.peak_bytes(reader.fetch_size));
        per_turn.saturating_mul(self.running.len())
    }

    /// Ends a partition's turn if it has one, and puts the partition behind all that wait.
    pub(super) fn enqueue(&mut self, partition: i32) {
        self.running.remove(&partition);
        self.tickets += 1;
        self.waiting.insert(partition, self.tickets);
    }

    pub(super) fn remove(&mut self, partition: i32) {
        self.running.remove(&partition);
        self.waiting.remove(&partition);
    }

    /// Records a response, and returns the fetch size of its request.
    pub(super) fn handle_response(&mut self, now: Instant) -> Option<usize> {
        let reader = self.reader.as_mut()?;
        reader.received_at = Some(now);
        Some(reader.fetch_size)
    }

    /// Closes the reader. The partitions of its running turns get the next ones.
    pub(super) fn close_reader(&mut self) {
        let interrupted = std::mem::take(&mut self.running).into_keys();
        self.waiting.extend(interrupted.map(|partition| (partition, 0)));
        if self.reader.take().is_some() {
            self.actions.push_back(Action::CloseReader);
        }
    }

    pub(super) fn bypass_reader(&mut self, now: Instant) {
        self.close_reader();
        self.bypassed_until = Some(now + BYPASS);
    }

    /// Lets the member fetch these partitions again.
    pub(super) fn return_to_member(&mut self, partitions: Vec<i32>) {
        for partition in &partitions {
            self.remove(*partition);
        }
        if !partitions.is_empty() {
            self.actions.push_back(Action::Unpark(partitions));
        }
    }

    /// Ends the turns that have failed. The member then finds the cause and reports it.
    pub(super) fn handle_timeouts(&mut self, now: Instant, ledger: &mut Ledger) {
        self.bypassed_until.take_if(|until| now >= *until);
        let Some(reader) = self.reader else { return };
        let has_failed = |since: Instant| {
            let since = self.throttled_until.map_or(since, |until| since.max(until));
            // While other turns get responses, this one may only be waiting behind them.
            let silent_since = reader.received_at.map_or(since, |at| since.max(at));
            now >= silent_since + SILENCE_TIMEOUT || now >= since + TURN_TIMEOUT
        };
        let overdue = self.running.iter().filter(|(_, since)| has_failed(**since));
        let failed: Vec<i32> = overdue.map(|(partition, _)| *partition).collect();
        // If only the reader's connections fail, each further turn would wait for its own timeout.
        let is_silent = reader.received_at.is_none_or(|at| now >= at + SILENCE_TIMEOUT);
        if !failed.is_empty() && is_silent {
            self.actions.push_back(Action::ReportSilence);
            self.bypass_reader(now);
        } else if now >= reader.used_at + IDLE_TIMEOUT {
            self.close_reader();
            self.replacements = 0;
        }
        for partition in &failed {
            ledger.update(*partition, |state| state.needs_member = true);
        }
        self.return_to_member(failed);
    }

    /// Returns the partitions that keep up again to the member.
    pub(super) fn return_caught_up(&mut self, ledger: &Ledger) {
        let keeps_up = |partition: &i32| {
            let state = ledger.partitions[partition];
            let needs_little = state.bytes.saturating_add(state.lag) <= ledger.share() / CAUGHT_UP_DIVISOR;
            // The member would fetch for the target of a migration before that is polled.
            needs_little && state.is_in_use()
        };
        self.return_to_member(self.waiting.keys().copied().filter(keeps_up).collect());
    }

    /// Begins as many turns as the memory allows.
    pub(super) fn begin(&mut self, now: Instant, ledger: &Ledger, is_fast: bool) {
        let pool = ledger.pool();
        if self.waiting.is_empty() {
            return;
        }
        let behind = self.waiting.keys().filter(|partition| ledger.partitions[*partition].lag > 0).count();
        let demand = Demand { pool, partitions: (behind + self.running.len()).max(1), is_fast };
        let kept = self.reader.filter(|reader| {
            let is_too_new_to_replace = now < reader.replaceable_at;
            is_too_new_to_replace || self.sizer.suits(reader.fetch_size, demand)
        });
        // Closing the reader during a turn would discard a response.
        if kept.is_none() && self.running.values().any(|since| now < *since + OVERDUE) {
            return;
        }
        let fetch_size = kept.map_or_else(|| self.sizer.choose(demand), |reader| reader.fetch_size);
        let is_tried = kept.is_some_and(|reader| reader.received_at.is_some());
        let count = self.affordable(now, fetch_size, is_tried, pool.saturating_sub(ledger.bytes));
        if count == 0 {
            return;
        }
        // Below this level, one more turn fits into a partition's part of the pool.
        let refill_at = (pool / demand.partitions).checked_sub(self.sizer.kept_bytes(fetch_size));
        let next = self.next_in_line(ledger, count, refill_at);
        if next.is_empty() || self.is_bypassed() {
            return self.return_to_member(next);
        }
        let reader = kept.unwrap_or_else(|| self.open_reader(now, fetch_size, ledger));
        self.reader = Some(Reader { used_at: now, ..reader });
        for partition in &next {
            self.waiting.remove(partition);
            self.running.insert(*partition, now);
        }
        self.actions.push_back(Action::Fetch(next));
    }

    /// Returns how many further turns fit into `room`. A first one always does, whatever its batch's size.
    fn affordable(&self, now: Instant, fetch_size: usize, is_tried: bool, room: usize) -> usize {
        let turns = (room / self.sizer.peak_bytes(fetch_size).max(1)).max(1);
        let further = turns.saturating_sub(self.running.len());
        let limit = match fetch_size {
            SINGLE_BATCH => MAX_SINGLE_TURNS,
            _ if is_tried => return further,
            // The member's responses arrive in pieces, which can hide most of the compression. One turn
            // measures it, whereas a whole round would overrun the budget and be discarded.
            _ => 1,
        };
        let recent = self.running.values().filter(|since| now < **since + OVERDUE).count();
        further.min(limit.saturating_sub(recent))
    }

    /// Partitions whose worker is idle come first, then the others without records, and then those that have
    /// no more than `refill_at`. While the pool is used up, only a turn that borrows nothing begins.
    fn next_in_line(&self, ledger: &Ledger, count: usize, refill_at: Option<usize>) -> Vec<i32> {
        let rank = |(partition, ticket): (&i32, &u64)| {
            let state = ledger.partitions[partition];
            let may_prefetch = state.lag > 0 && state.is_in_use() && !state.was_discarded;
            let is_low = may_prefetch && Some(state.bytes) <= refill_at;
            let needs_records = state.is_starving() || is_low;
            // Without an earlier fetch, the size of the turn is unknown, and it may have to borrow.
            let fits_share = state.last_fetch > 0 && state.bytes + state.last_fetch <= ledger.share();
            let is_due = needs_records && (fits_share || ledger.may_lend_to(state));
            is_due.then_some((!state.is_awaited, !state.is_starving(), *ticket, *partition))
        };
        let mut line: Vec<_> = self.waiting.iter().filter_map(rank).collect();
        line.sort_unstable();
        line.into_iter().take(count).map(|(.., partition)| partition).collect()
    }

    fn open_reader(&mut self, now: Instant, fetch_size: usize, ledger: &Ledger) -> Reader {
        self.close_reader();
        self.replacements = self.replacements.saturating_add(1);
        let for_brokers = ledger.member_fetch_size.saturating_mul(MEMBER_FETCHES_PER_RESPONSE);
        let limit = max_response(ledger.pool()).min(for_brokers);
        self.actions.push_back(Action::OpenReader { fetch_size, response_size: limit.max(fetch_size) });
        let replaceable_at = now + REPLACEMENT_BACKOFF.delay(self.replacements, 0);
        Reader { fetch_size, received_at: None, used_at: now, replaceable_at }
    }
}
