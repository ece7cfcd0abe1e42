//! Decides in which partition a retry is stored, and when it leaves that partition.
//!
//! A partition is read in order, so a record must not wait much longer than those behind it. Each of the last
//! four partitions therefore holds all of its records for the same time, and the reader then stores them
//! again. A retry reaches the handler only from one of the other fourteen, which take the retries that are
//! almost due. Those are enough that none of three members gets half of the work, whatever the assignor is.
//!
//! A reader accepts any record in any partition, because version 0.1.2 chooses partitions differently.

use std::time::Duration;

use super::{LONGEST_DELAY, PARTITIONS, partition_for};

/// How long the last partitions hold a record. Version 0.1.2 stores only longer delays in each of them.
const WAITS_MS: [u64; 4] = [Layout::HORIZON_MS, 15_000, 120_000, 1_200_000];
const HANDLED_PARTITIONS: usize = PARTITIONS - WAITS_MS.len();
/// Allows for the time that a write takes, and for small differences between clocks.
const TOLERANCE_MS: u64 = 1000;

/// The use of a retry topic's partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    /// The topic's partition count. With too few, retries wait until they are due.
    pub partitions: usize,
}

/// The times of a fetched record, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordTimes {
    /// When the retry is due.
    pub due_ms: u64,
    /// When the record was written, by its writer's clock.
    pub stored_ms: u64,
    /// When the reader fetched it.
    pub fetched_ms: u64,
}

/// The next step for a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// The time of the step, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Whether the reader stores the retry again. Otherwise it passes the retry to the handler.
    pub stores_again: bool,
}

impl Layout {
    /// A reader keeps only the records in memory whose step is at most this far away.
    pub const HORIZON_MS: u64 = 2000;

    /// Returns the partition for a retry that is due in `remaining_ms`. The writer counts its records in
    /// `turn`.
    pub fn partition_for(self, remaining_ms: u64, turn: usize) -> i32 {
        let narrow = |partition: usize| i32::try_from(partition).unwrap_or(0);
        if self.partitions < PARTITIONS {
            let last = narrow(self.partitions.saturating_sub(1));
            return partition_for(Duration::from_millis(remaining_ms)).min(last);
        }
        if remaining_ms <= Self::HORIZON_MS {
            // A member often owns neighbouring partitions, so consecutive records are five apart.
            return narrow(turn % HANDLED_PARTITIONS * 5 % HANDLED_PARTITIONS);
        }
        let fits = |wait_ms: &u64| *wait_ms <= remaining_ms.saturating_add(TOLERANCE_MS);
        narrow(HANDLED_PARTITIONS + WAITS_MS.iter().rposition(fits).unwrap_or(0))
    }

    /// Returns the next step for a record of `partition`.
    pub fn step(self, partition: i32, times: RecordTimes) -> Step {
        let RecordTimes { due_ms, stored_ms, fetched_ms } = times;
        let store_again = |at_ms: u64| Step { at_ms: at_ms.min(due_ms), stores_again: true };
        let handle = Step { at_ms: due_ms, stores_again: false };
        if self.partitions < PARTITIONS {
            let longest_ms = u64::try_from(LONGEST_DELAY.as_millis()).unwrap_or(u64::MAX);
            let limit_ms = stored_ms.min(fetched_ms).saturating_add(longest_ms);
            return if due_ms <= limit_ms { handle } else { store_again(limit_ms) };
        }
        let index = usize::try_from(partition).ok().and_then(|it| it.checked_sub(HANDLED_PARTITIONS));
        let horizon_ms = fetched_ms.saturating_add(Self::HORIZON_MS);
        match index.and_then(|index| WAITS_MS.get(index)) {
            None if due_ms <= horizon_ms.saturating_add(TOLERANCE_MS) => handle,
            None => store_again(fetched_ms),
            // The writer's clock is ahead. The short wait limits how often two such members exchange a retry.
            Some(_) if stored_ms > fetched_ms.saturating_add(TOLERANCE_MS) => store_again(horizon_ms),
            Some(wait_ms) => store_again(stored_ms.saturating_add(*wait_ms)),
        }
    }
}

impl RecordTimes {
    /// Returns the step for a record that others wait for, as in a migration. The record gets a minimum age,
    /// because its copy may reach the same reader again.
    pub fn step_aside(self) -> Step {
        Step {
            at_ms: self.stored_ms.min(self.fetched_ms).saturating_add(Layout::HORIZON_MS),
            stores_again: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FULL: Layout = Layout { partitions: PARTITIONS };
    const START_MS: u64 = 1_700_000_000_000;

    /// Follows a retry to the handler. Returns the time of the call, and the partitions on the way.
    fn follow(layout: Layout, first: i32, delay_ms: u64) -> (u64, Vec<i32>) {
        let due_ms = START_MS + delay_ms;
        let mut partitions = vec![first];
        let mut stored_ms = START_MS;
        loop {
            let times = RecordTimes { due_ms, stored_ms, fetched_ms: stored_ms + 5 };
            let step = layout.step(*partitions.last().unwrap(), times);
            stored_ms = step.at_ms.max(times.fetched_ms);
            if !step.stores_again {
                return (stored_ms, partitions);
            }
            partitions.push(layout.partition_for(due_ms.saturating_sub(stored_ms), partitions.len()));
        }
    }

    proptest! {
        #[test]
        fn a_retry_from_any_partition_runs_on_time(first in 0..20, scale in 0..24u32, delay_ms: u64) {
            let delay_ms = delay_ms % (1 << scale);
            let (ran_ms, partitions) = follow(FULL, first, delay_ms);
            prop_assert!((START_MS + delay_ms..=START_MS + delay_ms + 10).contains(&ran_ms));
            prop_assert!(!(14..18).contains(partitions.last().unwrap()));
            prop_assert!(partitions.len() <= 32, "{partitions:?}");
        }

        #[test]
        fn a_small_topic_takes_every_delay(count in 1..PARTITIONS, delay_ms in 0..20_000_000u64) {
            let layout = Layout { partitions: count };
            let (ran_ms, partitions) = follow(layout, layout.partition_for(delay_ms, 0), delay_ms);
            prop_assert!(ran_ms >= START_MS + delay_ms);
            prop_assert!(partitions.iter().all(|it| usize::try_from(*it).unwrap() < count));
        }
    }

    #[test]
    fn round_delays_take_few_writes() {
        let writes =
            |seconds: u64| follow(FULL, FULL.partition_for(seconds * 1000, 0), seconds * 1000).1.len();
        assert_eq!([1, 2, 5, 10, 30, 60, 600, 3600].map(writes), [1, 1, 3, 5, 3, 5, 6, 4]);
    }

    #[test]
    fn retries_that_are_due_take_turns_on_fourteen_partitions() {
        let mut partitions: Vec<_> = (100..114).map(|turn| FULL.partition_for(0, turn)).collect();
        partitions.sort_unstable();
        assert!(partitions.into_iter().eq(0..14));
    }

    #[test]
    fn a_record_from_a_clock_that_is_ahead_holds_up_no_other() {
        let times =
            RecordTimes { due_ms: START_MS + 900_000, stored_ms: START_MS + 600_000, fetched_ms: START_MS };
        for partition in 0..18 {
            let step = FULL.step(partition, times);
            assert!(
                step.stores_again && step.at_ms <= START_MS + Layout::HORIZON_MS,
                "{partition}: {step:?}"
            );
        }
    }
}
