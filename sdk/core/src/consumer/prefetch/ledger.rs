//! The memory that each partition's fetched records take.

use std::collections::BTreeMap;

use super::Fetched;

/// The shares add up to one part in this many of the planned memory. The rest can be borrowed, so that a turn
/// can be larger than a share.
const SHARES_DIVISOR: usize = 2;
/// Turns begin until this many quarters of the planned memory are in use. The rest is left for the partitions
/// that keep up, whose fetches reserve nothing.
const POOL_QUARTERS: usize = 3;
/// Partitions are parked for memory only above one part in this many of the planned memory. Parking discards
/// a response, which is not worth it while most of the memory is free.
const UNSHARED_DIVISOR: usize = 4;
/// Discards free one part in this many of the planned memory, which is enough for several ordinary turns.
/// With less, each of those turns would need another discard.
const RECLAIMED_DIVISOR: usize = 8;
/// The records in memory count as few up to one part in this many of the planned memory.
const FEW_RECORDS_DIVISOR: usize = 8;

/// The memory that one client may use for records that it has fetched and not returned from a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The amount that the client divides among its partitions.
    pub planned: usize,
    /// The amount above which records are discarded. It is higher while another client leaves its part unused.
    pub maximum: usize,
}

#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Partition {
    pub(super) bytes: usize,
    /// The estimated size of the records that it has yet to fetch, as of its last fetch.
    pub(super) lag: usize,
    /// The mean size of the records in its last fetch, or 0 before the first.
    pub(super) record_size: usize,
    /// The size of its last fetch, which predicts that of its next turn.
    pub(super) last_fetch: usize,
    pub(super) is_paused: bool,
    /// Whether a poll has returned a record since the assignment or the last seek.
    pub(super) is_polled: bool,
    /// Set if the reader could not serve it, until the member gets a record. Its lag does not count meanwhile,
    /// and may be an open transaction.
    pub(super) needs_member: bool,
    /// Its worker is idle, and it has received nothing since that was reported.
    pub(super) is_awaited: bool,
    /// Some of its records were discarded. Fetching them before they are needed would only repeat that.
    pub(super) was_discarded: bool,
}

impl Partition {
    /// Counts the records of a fetch, of which there must be some.
    pub(super) fn receive(&mut self, fetched: Fetched) {
        self.bytes += fetched.bytes;
        self.last_fetch = fetched.bytes;
        self.record_size = fetched.bytes / fetched.records.max(1);
        (self.needs_member, self.is_awaited, self.was_discarded) = (false, false, false);
    }

    /// Returns the size of the records that no poll has returned yet, whether they are fetched or not.
    pub(super) fn unpolled(self) -> usize {
        self.bytes.saturating_add(if self.needs_member { 0 } else { self.lag })
    }

    /// Returns `false` for a partition that is paused at its start, like those of a migration's target.
    pub(super) fn is_in_use(self) -> bool {
        self.is_polled || !self.is_paused
    }

    pub(super) fn is_starving(self) -> bool {
        self.bytes == 0 && !self.is_paused
    }
}

#[derive(Debug)]
pub(super) struct Ledger {
    pub(super) limits: Limits,
    pub(super) member_fetch_size: usize,
    pub(super) partitions: BTreeMap<i32, Partition>,
    /// The sum over all partitions.
    pub(super) bytes: usize,
}

impl Ledger {
    /// Changes a partition, unless it is not assigned.
    pub(super) fn update(&mut self, partition: i32, change: impl FnOnce(&mut Partition)) {
        if let Some(state) = self.partitions.get_mut(&partition) {
            self.bytes -= state.bytes;
            change(state);
            self.bytes += state.bytes;
        }
    }

    /// Returns what a partition may keep however long it stalls.
    pub(super) fn share(&self) -> usize {
        self.limits.planned / SHARES_DIVISOR / self.partitions.len().max(1)
    }

    /// Returns the use up to which turns begin.
    pub(super) fn pool(&self) -> usize {
        self.limits.planned / 4 * POOL_QUARTERS
    }

    /// Returns the use above which the member fetches no more than each partition's share.
    pub(super) fn unshared(&self) -> usize {
        self.limits.planned / UNSHARED_DIVISOR
    }

    /// Returns whether a partition may begin a turn beyond its share. A turn that is likely to exceed the
    /// budget would only displace other records, so it waits until those are few, or its worker is idle.
    pub(super) fn may_lend_to(&self, state: Partition) -> bool {
        let fits = self.bytes.saturating_add(state.last_fetch) <= self.limits.maximum;
        let displaces_few = self.bytes <= self.limits.planned / FEW_RECORDS_DIVISOR;
        let has_pool_room = self.bytes <= self.pool();
        has_pool_room && (fits || displaces_few || state.is_awaited)
    }

    /// Returns whether a partition is within its share, and one fetch of the member fits into the budget.
    pub(super) fn has_room_on_member(&self, partition: i32) -> bool {
        let is_within_share =
            self.partitions.get(&partition).is_some_and(|state| state.bytes <= self.share());
        is_within_share && self.bytes + self.member_fetch_size <= self.limits.maximum
    }

    /// Returns the room that discards make in the pool.
    pub(super) fn reclaimed_room(&self) -> usize {
        self.limits.planned / RECLAIMED_DIVISOR
    }

    pub(super) fn is_over_budget(&self) -> bool {
        self.bytes > self.limits.maximum
    }

    /// Returns the partitions that must give up borrowed memory, each with the bytes that it may keep.
    ///
    /// The largest borrowers come first, because each partition that loses records costs a repeated fetch.
    pub(super) fn discards(&self) -> Vec<(i32, usize)> {
        let share = self.share();
        let mut excess = self.bytes.saturating_sub(self.pool() - self.reclaimed_room());
        let mut borrowers: Vec<_> = self.partitions.iter().map(|(id, state)| (*id, state.bytes)).collect();
        borrowers.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        let discard = |(partition, bytes): (i32, usize)| {
            let freed = bytes.saturating_sub(share).min(excess);
            excess -= freed;
            (freed > 0).then_some((partition, bytes - freed))
        };
        borrowers.into_iter().map_while(discard).collect()
    }
}
