//! Finds the partitions whose prefetched records take memory that other partitions could use.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use crate::consumer::{
    partition::assigned::AssignedPartitions, status::inspection::PauseReason, worker::pool::Pool,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct StallDetector {
    checked_at: Instant,
    /// The position of each partition at the last check, if a worker was idle then.
    positions: BTreeMap<i32, i64>,
}

impl StallDetector {
    pub(super) fn new(now: Instant) -> Self {
        Self { checked_at: now, positions: BTreeMap::new() }
    }

    /// If a check is due and a worker is idle, returns the paused partitions that have not advanced since the
    /// last check. It leaves out those that only wait for their turn on a worker that does advance.
    pub(super) fn poll(&mut self, assigned: &AssignedPartitions, pool: &Pool) -> Vec<i32> {
        let now = Instant::now();
        if now < self.checked_at + CHECK_INTERVAL {
            return Vec::new();
        }
        self.checked_at = now;
        let before = std::mem::take(&mut self.positions);
        if !pool.has_idle_worker() {
            return Vec::new();
        }
        self.positions = assigned.positions();
        let has_advanced = |partition: &i32| before.get(partition) != self.positions.get(partition);
        let advanced = self.positions.keys().copied().filter(has_advanced);
        let advancing_workers: BTreeSet<usize> = advanced.filter_map(|it| pool.worker_of(it)).collect();
        let mut unchanged = Vec::new();
        for (partition, state) in assigned.states().iter().filter(|it| !has_advanced(it.0)) {
            if let Some((reason, epoch)) = state.paused.zip(state.assignment.as_ref()) {
                let is_runnable = matches!(reason, PauseReason::ShareFull | PauseReason::BufferFull)
                    && epoch.progress().failing.is_none();
                unchanged.push((*partition, is_runnable));
            }
        }
        unchanged.retain(|(partition, is_runnable)| {
            !(*is_runnable && pool.worker_of(*partition).is_some_and(|it| advancing_workers.contains(&it)))
        });
        unchanged.into_iter().map(|(partition, _)| partition).collect()
    }
}
