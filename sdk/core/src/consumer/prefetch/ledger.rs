//! The memory that each partition's fetched records take.

use std::collections::BTreeMap;

/// The memory that one client may use for records that it has fetched and not returned from a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The amount that the client divides among its partitions.
    pub planned: usize,
    /// The amount at which all fetching stops. It is higher while another client leaves its part unused.
    pub maximum: usize,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Partition {
    pub(super) bytes: usize,
    pub(super) is_paused: bool,
    /// Whether a poll has returned a record since the assignment or the last seek.
    pub(super) is_polled: bool,
    /// Set if the reader got no record, until the member gets one. The lag may be an open transaction.
    pub(super) is_unreadable: bool,
}

impl Partition {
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

    /// Returns what a partition may keep however long it stalls. All shares add up to half of the memory.
    pub(super) fn share(&self) -> usize {
        self.limits.planned / 2 / self.partitions.len().max(1)
    }

    /// Returns the use up to which turns begin. The rest is left for the partitions that keep up.
    pub(super) fn pool(&self) -> usize {
        self.limits.planned / 4 * 3
    }

    /// Returns the use above which the member fetches no more than each partition's share.
    pub(super) fn unshared(&self) -> usize {
        self.limits.planned / 4
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= self.limits.maximum
    }
}
