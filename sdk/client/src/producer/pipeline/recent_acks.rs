//! The exact offsets that a migration's source has recently acknowledged. The coordinator uses them to tell the records of
//! registered producers from others.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use zms_core::migration::AckedRanges;

/// Covers the coordinator's quiet period, its last checks and the wait for the records in flight.
const RETENTION: Duration = Duration::from_secs(2);
/// This many runs fit into a registration.
const MAX_RUNS: usize = 8192;

/// A log of acknowledged offsets. It is enabled only while a cutover is being prepared.
#[derive(Default)]
pub(super) struct RecentAcks {
    is_enabled: AtomicBool,
    runs: Mutex<VecDeque<Run>>,
}

/// Consecutive offsets that were acknowledged one after the other, as those of a batch are.
struct Run {
    partition: i32,
    offsets: Range<i64>,
    began: Instant,
}

impl RecentAcks {
    pub(super) fn enable(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    pub(super) fn disable(&self) {
        self.is_enabled.store(false, Ordering::Relaxed);
        *self.runs.lock() = VecDeque::new();
    }

    #[inline]
    pub(super) fn record(&self, partition: i32, offset: i64) {
        if self.is_enabled.load(Ordering::Relaxed) {
            self.append(partition, offset, Instant::now);
        }
    }

    #[cold]
    fn append(&self, partition: i32, offset: i64, now: impl FnOnce() -> Instant) {
        let (mut runs, end) = (self.runs.lock(), offset.saturating_add(1));
        if let Some(run) =
            runs.back_mut().filter(|run| (run.partition, run.offsets.end) == (partition, offset))
        {
            run.offsets.end = end;
            return;
        }
        let began = now();
        runs.push_back(Run { partition, offsets: offset..end, began });
        trim(&mut runs, began);
    }

    pub(super) fn ranges(&self, now: Instant) -> AckedRanges {
        let (mut runs, mut ranges) = (self.runs.lock(), AckedRanges::default());
        trim(&mut runs, now);
        for run in &*runs {
            if let Ok(partition) = usize::try_from(run.partition) {
                ranges.insert(partition, run.offsets.clone());
            }
        }
        ranges
    }
}

/// A run may have grown until the next one began, so that time decides when it expires.
fn trim(runs: &mut VecDeque<Run>, now: Instant) {
    while runs.len() > MAX_RUNS || runs.get(1).is_some_and(|next| now.duration_since(next.began) > RETENTION)
    {
        runs.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(acks: &RecentAcks, partition: usize, now: Instant) -> Vec<i64> {
        acks.ranges(now).of_partition(partition).flatten().collect()
    }

    #[test]
    fn offsets_are_kept_only_while_enabled() {
        let (acks, now) = (RecentAcks::default(), Instant::now());
        acks.record(0, 3);
        acks.enable();
        for (partition, offset) in [(0, 4), (0, 5), (1, 6), (0, 6), (0, 9)] {
            acks.record(partition, offset);
        }
        assert_eq!((offsets(&acks, 0, now), offsets(&acks, 1, now)), (vec![4, 5, 6, 9], vec![6]));
        acks.disable();
        acks.record(0, 10);
        assert!(acks.ranges(now).is_empty());
    }

    #[test]
    fn a_run_expires_once_the_next_one_is_old() {
        let (acks, start) = (RecentAcks::default(), Instant::now());
        acks.append(0, 1, || start);
        acks.append(0, 5, || start + 5 * RETENTION);
        assert_eq!(offsets(&acks, 0, start + 6 * RETENTION), [1, 5]);
        assert_eq!(offsets(&acks, 0, start + 7 * RETENTION), [5]);
    }

    #[test]
    fn the_oldest_runs_are_dropped_at_the_limit() {
        let (acks, now) = (RecentAcks::default(), Instant::now());
        (0..10_000).for_each(|number| acks.append(0, 2 * number, || now));
        let kept = offsets(&acks, 0, now);
        assert_eq!((kept.len(), kept.last()), (MAX_RUNS, Some(&19_998)));
    }
}
