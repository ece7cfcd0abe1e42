//! Finds the partitions whose prefetched records take memory that other partitions could use.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::consumer::{
    partition::assigned::{AssignedPartitions, PartitionState},
    worker::pool::Pool,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct StallDetector {
    checked_at: Instant,
    /// The positions of the paused partitions at the last check, if a worker was idle then.
    positions: BTreeMap<i32, i64>,
}

impl StallDetector {
    pub(super) fn new(now: Instant) -> Self {
        Self { checked_at: now, positions: BTreeMap::new() }
    }

    /// If a check is due, returns the paused partitions that have not advanced since the last one. While all
    /// workers are busy, those only wait for their turn, and none is returned.
    pub(super) fn poll(&mut self, assigned: &AssignedPartitions, pool: &Pool) -> Vec<i32> {
        let now = Instant::now();
        if now < self.checked_at + CHECK_INTERVAL {
            return Vec::new();
        }
        self.checked_at = now;
        let before = std::mem::take(&mut self.positions);
        if pool.has_idle_worker() {
            let position = |(partition, state): (&i32, &PartitionState)| {
                let epoch = state.assignment.as_ref().filter(|_| state.paused.is_some())?;
                Some((*partition, epoch.progress().tracker.position()))
            };
            self.positions = assigned.states().iter().filter_map(position).collect();
        }
        self.positions.iter().filter(|it| before.get(it.0) == Some(it.1)).map(|it| *it.0).collect()
    }
}
