//! Follows the age of the oldest record in flight, without a list of the records.
//!
//! Each record counts in one of two generations. New records join the newer one, and a reading swaps the two
//! whenever it finds the older one empty.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Debug, Clone, Copy)]
pub(super) struct Generation(bool);

#[derive(Debug, Default)]
pub(crate) struct SendAges {
    newer: AtomicBool,
    counts: [AtomicUsize; 2],
    swaps: Mutex<Swaps>,
}

#[derive(Debug, Default)]
struct Swaps {
    last: Option<Instant>,
    previous: Option<Instant>,
    /// The age of the older generation at the last reading, and the age that its predecessor has reached.
    age: Duration,
    previous_age: Duration,
}

/// A reading of [`SendAges`].
pub(crate) struct OldestSend {
    /// The age that the oldest records have recently reached, counted from their first reading.
    pub(crate) age: Duration,
    /// Every record that was sent up to this time has ended.
    pub(crate) ended_until: Option<Instant>,
}

impl SendAges {
    pub(super) fn begin(&self, records: usize) -> Generation {
        let generation = Generation(self.newer.load(Relaxed));
        self.count(generation).fetch_add(records, Relaxed);
        generation
    }

    pub(super) fn end(&self, generation: Generation, records: usize) {
        self.count(generation).fetch_sub(records, Relaxed);
    }

    pub(crate) fn read(&self, now: Instant) -> OldestSend {
        let mut swaps = self.swaps.lock();
        for _ in &self.counts {
            let older = !self.newer.load(Relaxed);
            if self.count(Generation(older)).load(Relaxed) == 0 {
                self.newer.store(older, Relaxed);
                *swaps = Swaps {
                    last: Some(now),
                    previous: swaps.last,
                    age: Duration::ZERO,
                    previous_age: swaps.age,
                };
            }
        }
        swaps.age = now.saturating_duration_since(swaps.last.unwrap_or(now));
        OldestSend { age: swaps.age.max(swaps.previous_age), ended_until: swaps.previous }
    }

    fn count(&self, generation: Generation) -> &AtomicUsize {
        &self.counts[usize::from(generation.0)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_of_other_records_do_not_hide_a_record_that_hangs() {
        let ages = SendAges::default();
        let start = Instant::now();
        let hanging = ages.begin(1);
        for age in (0..5).map(Duration::from_secs) {
            ages.end(ages.begin(3), 3);
            let oldest = ages.read(start + age);
            assert_eq!((oldest.age, oldest.ended_until), (age, None));
        }
        let later = ages.begin(1);
        ages.end(hanging, 1);
        let end = start + Duration::from_secs(5);
        assert_eq!(ages.read(end).ended_until, Some(start));
        ages.end(later, 1);
        let oldest = ages.read(end);
        assert_eq!((oldest.age, oldest.ended_until), (Duration::ZERO, Some(end)));
    }
}
