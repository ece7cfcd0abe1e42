//! Finds the partitions whose worker has nothing to do, so that the client can make room for their records.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use crate::consumer::{partition::assigned::AssignedPartitions, worker::pool::Pool};

/// Making room costs a repeated fetch, so a worker must be idle at two checks, and not just between fetches.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct IdleWorkers {
    checked_at: Instant,
    /// The partitions that the last check has found.
    found: BTreeSet<i32>,
}

impl IdleWorkers {
    pub(super) fn new(now: Instant) -> Self {
        Self { checked_at: now, found: BTreeSet::new() }
    }

    /// If a check is due, returns the partitions that are not paused of each worker that was idle at this
    /// check and the last.
    pub(super) fn poll(&mut self, assigned: &AssignedPartitions, pool: &Pool) -> Vec<Vec<i32>> {
        let now = Instant::now();
        if now < self.checked_at + CHECK_INTERVAL {
            return Vec::new();
        }
        self.checked_at = now;
        let before = std::mem::take(&mut self.found);
        // Most groups are idle most of the time, and then have no memory to take back.
        if assigned.shared.prefetch.used() == 0 {
            return Vec::new();
        }
        let wanting: Vec<i32> =
            assigned.states().iter().filter(|(_, state)| state.paused.is_none()).map(|(id, _)| *id).collect();
        let mut idle = pool.of_idle_workers(&wanting);
        self.found.extend(idle.iter().flatten());
        for partitions in &mut idle {
            partitions.retain(|partition| before.contains(partition));
        }
        idle
    }
}
