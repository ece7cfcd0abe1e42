//! The deadline of a member's ownership of its partitions, and the faults in its group's assignment.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Instant,
};

/// The time until which the brokers cannot have given a member's partition to another member.
///
/// The client extends it, and workers read it before each call. They cannot leave that to the poll loop, which
/// may be blocked, and which is not the first thread to run when a frozen process continues.
#[derive(Debug)]
pub struct OwnershipDeadline {
    origin: Instant,
    micros: AtomicU64,
}

impl OwnershipDeadline {
    /// Creates a deadline that has passed.
    pub(crate) fn new() -> Self {
        Self { origin: Instant::now(), micros: AtomicU64::new(0) }
    }

    /// `None` means that another member may own the partition already.
    pub(crate) fn set(&self, deadline: Option<Instant>) {
        self.micros.store(deadline.map_or(0, |deadline| self.micros_at(deadline)), Relaxed);
    }

    pub(crate) fn has_passed(&self, now: Instant) -> bool {
        self.micros_at(now) >= self.micros.load(Relaxed)
    }

    fn micros_at(&self, time: Instant) -> u64 {
        u64::try_from(time.saturating_duration_since(self.origin).as_micros()).unwrap_or(u64::MAX)
    }
}

/// The state of a group's assignment, as the brokers report it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupAssignment {
    /// The group is not rebalancing, and has these faults, if any.
    Stable(AssignmentFaults),
    /// The group is rebalancing, or the client has not joined it yet.
    Rebalancing,
    /// The brokers do not describe the group.
    Undescribed,
}

/// The faults in the assignment of a group that is not rebalancing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AssignmentFaults {
    /// The partitions of the client's topic that are assigned to no member, in ascending order.
    pub unowned: Vec<i32>,
    /// Another member may still be revoking those. A cooperative group looks stable between its two rebalances.
    pub may_be_revoking: bool,
    /// This member is assigned partitions of another topic, which it does not read.
    pub has_other_topic: bool,
}
