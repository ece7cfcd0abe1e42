//! A histogram that many threads count into without a lock.
//!
//! Buckets are log-linear: each power of two is cut into eight equal parts, so that what is read is at most an eighth more
//! than what was counted, over the whole range, in 2.4 KiB. Counting is two additions and a comparison.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts of values, such as times in microseconds. Values above [`MOST`](Self::MOST) are counted as that.
#[derive(Debug)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    sum: AtomicU64,
    largest: AtomicU64,
}

/// Parts of each power of two, as a power of two.
const PARTS: u32 = 3;
/// Powers of two: values have up to so many bits.
const BITS: u32 = 40;
const BUCKETS: usize = ((BITS - PARTS + 1) << PARTS) as usize;

/// What was counted by one moment. While others count, it may miss what they have just begun.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counted {
    /// Those that are not empty, in order, with their counts.
    filled: Vec<(usize, u64)>,
    count: u64,
    sum: u64,
    largest: u64,
}

/// Counts many values, those that fall into one bucket one after the other at once. Dropping it counts the rest.
#[derive(Debug)]
pub struct Run<'a> {
    of: &'a Histogram,
    also: Option<&'a Histogram>,
    bucket: usize,
    count: u64,
    sum: u64,
    largest: u64,
}

impl Histogram {
    /// The largest value told from larger ones: with microseconds, twelve days.
    pub const MOST: u64 = (1 << BITS) - 1;

    /// Without any value.
    pub fn new() -> Self {
        Self {
            buckets: [const { AtomicU64::new(0) }; BUCKETS],
            sum: AtomicU64::new(0),
            largest: AtomicU64::new(0),
        }
    }

    /// Counts one value.
    pub fn count(&self, value: u64) {
        self.run().count(value);
    }

    /// To count many values with.
    pub fn run(&self) -> Run<'_> {
        Run { of: self, also: None, bucket: 0, count: 0, sum: 0, largest: 0 }
    }

    /// To count many values with in this one and in another.
    pub fn run_with<'a>(&'a self, also: &'a Self) -> Run<'a> {
        Run { also: Some(also), ..self.run() }
    }

    /// What was counted so far.
    pub fn counted(&self) -> Counted {
        let buckets = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).enumerate();
        let filled: Vec<_> = buckets.filter(|(_, count)| *count > 0).collect();
        Counted {
            count: filled.iter().map(|(_, count)| count).sum(),
            filled,
            sum: self.sum.load(Ordering::Relaxed),
            largest: self.largest.load(Ordering::Relaxed),
        }
    }
}

impl Default for Histogram {
    fn default() -> Self {
        Self::new()
    }
}

impl Run<'_> {
    /// Counts one value.
    pub fn count(&mut self, value: u64) {
        self.count_equal(value, 1);
    }

    /// Counts a value so many times.
    pub fn count_equal(&mut self, value: u64, times: u64) {
        let value = value.min(Histogram::MOST);
        let bucket = bucket_of(value);
        if bucket != self.bucket {
            self.tell();
            self.bucket = bucket;
        }
        self.count += times;
        self.sum += value * times;
        self.largest = self.largest.max(value);
    }

    fn tell(&mut self) {
        if self.count == 0 {
            return;
        }
        for of in [Some(self.of), self.also].into_iter().flatten() {
            of.buckets[self.bucket].fetch_add(self.count, Ordering::Relaxed);
            of.sum.fetch_add(self.sum, Ordering::Relaxed);
            if of.largest.load(Ordering::Relaxed) < self.largest {
                of.largest.fetch_max(self.largest, Ordering::Relaxed);
            }
        }
        (self.count, self.sum, self.largest) = (0, 0, 0);
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        self.tell();
    }
}

impl Counted {
    /// How many values.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Their mean; 0 of none.
    pub fn mean(&self) -> u64 {
        self.sum.checked_div(self.count).unwrap_or(0)
    }

    /// The largest one, exactly; 0 of none.
    pub fn largest(&self) -> u64 {
        self.largest
    }

    /// The smallest one: at most an eighth below the true one; 0 of none.
    pub fn smallest(&self) -> u64 {
        self.filled.first().map_or(0, |(bucket, _)| first_of(*bucket))
    }

    /// How far they lie from their mean, as their standard deviation, each taken as the middle of its bucket; 0 of none.
    #[expect(clippy::cast_precision_loss, reason = "buckets are less precise than that")]
    pub fn deviation(&self) -> f64 {
        if self.count == 0 {
            return 0.0;
        }
        let middle = |bucket| f64::midpoint(first_of(bucket) as f64, last_of(bucket) as f64);
        let all = self.count as f64;
        let filled = || self.filled.iter().map(|&(bucket, count)| (middle(bucket), count as f64));
        let mean = filled().map(|(value, count)| value * count).sum::<f64>() / all;
        let squares = filled().map(|(value, count)| (value - mean).powi(2) * count);
        (squares.sum::<f64>() / all).sqrt()
    }

    /// What was counted in the meantime. The largest value of it is known as well as the others, unless it is the largest of
    /// all.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let before = |bucket| {
            let found = earlier.filled.binary_search_by_key(&bucket, |(bucket, _)| *bucket);
            found.map_or(0, |at| earlier.filled[at].1)
        };
        let new = self.filled.iter().map(|&(bucket, count)| (bucket, count.saturating_sub(before(bucket))));
        let filled: Vec<_> = new.filter(|(_, count)| *count > 0).collect();
        Self {
            count: filled.iter().map(|(_, count)| count).sum(),
            sum: self.sum.saturating_sub(earlier.sum),
            largest: filled.last().map_or(0, |(bucket, _)| self.most_in(*bucket)),
            filled,
        }
    }

    /// The values, rounded up by an eighth at most, each with how often it was counted; from the smallest on.
    pub fn values(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.filled.iter().map(|&(bucket, count)| (self.most_in(bucket), count))
    }

    /// The largest value that a bucket can hold here. It may be seen before the value that made it the largest.
    fn most_in(&self, bucket: usize) -> u64 {
        last_of(bucket).min(self.largest.max(first_of(bucket)))
    }

    /// The value that so many in a thousand are not above: at least the true one, and at most an eighth more; 0 of none.
    pub fn per_mille(&self, share: u32) -> u64 {
        let rank = (u128::from(self.count) * u128::from(share.min(1000))).div_ceil(1000).max(1);
        let mut passed = 0;
        for (bucket, count) in &self.filled {
            passed += u128::from(*count);
            if passed >= rank {
                return self.most_in(*bucket);
            }
        }
        0
    }
}

/// Values below 2^PARTS have a bucket each; of others the bucket tells their highest bit and the PARTS bits behind it.
fn bucket_of(value: u64) -> usize {
    let shift = (u64::BITS - value.leading_zeros()).saturating_sub(PARTS + 1);
    let bucket = (u64::from(shift) << PARTS) + (value >> shift);
    // Always below BUCKETS: values have no more than BITS bits.
    usize::try_from(bucket).unwrap_or(BUCKETS - 1)
}

/// The smallest value of a bucket.
fn first_of(bucket: usize) -> u64 {
    let shift = (bucket >> PARTS).saturating_sub(1);
    ((bucket - (shift << PARTS)) as u64) << shift
}

/// The largest value of a bucket.
fn last_of(bucket: usize) -> u64 {
    let shift = (bucket >> PARTS).saturating_sub(1);
    first_of(bucket) + ((1 << shift) - 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn buckets_follow_one_another_without_gap_up_to_the_last() {
        assert_eq!(first_of(0), 0);
        for bucket in 1..BUCKETS {
            assert_eq!(first_of(bucket), last_of(bucket - 1) + 1, "{bucket}");
        }
        assert_eq!(last_of(BUCKETS - 1), Histogram::MOST);
        for bucket in 0..BUCKETS {
            assert_eq!((bucket_of(first_of(bucket)), bucket_of(last_of(bucket))), (bucket, bucket));
        }
    }

    #[test]
    fn nothing_counted_is_zero_everywhere() {
        let counted = Histogram::new().counted();
        assert_eq!((counted.count(), counted.mean(), counted.largest()), (0, 0, 0));
        assert_eq!((counted.per_mille(0), counted.per_mille(500), counted.per_mille(1000)), (0, 0, 0));
        assert_eq!((counted.smallest(), counted.values().count()), (0, 0));
        assert!(counted.deviation().abs() < f64::EPSILON);
    }

    #[test]
    fn what_was_counted_since_a_moment_is_what_came_after_it() {
        let histogram = Histogram::new();
        histogram.count(1_000_000);
        let before = histogram.counted();
        histogram.run().count_equal(4, 3);
        histogram.count(6);
        let since = histogram.counted().since(&before);
        assert_eq!((since.count(), since.mean(), since.smallest(), since.largest()), (4, 4, 4, 6));
        assert_eq!(since.values().collect::<Vec<_>>(), [(4, 3), (6, 1)]);
        assert!((since.deviation() - 0.75_f64.sqrt()).abs() < 1e-9, "{}", since.deviation());
        assert_eq!(histogram.counted().since(&histogram.counted()).largest(), 0);
    }

    #[test]
    fn threads_count_at_the_same_time_and_none_is_lost() {
        let histogram = Histogram::new();
        std::thread::scope(|scope| {
            for thread in 0..4_u64 {
                let histogram = &histogram;
                scope.spawn(move || {
                    let mut run = histogram.run();
                    for value in 0..10_000 {
                        run.count(value * 4 + thread);
                        histogram.count(value);
                    }
                });
            }
        });
        let counted = histogram.counted();
        assert_eq!((counted.count(), counted.largest()), (80_000, 39_999));
        assert_eq!(counted.mean(), (40_000 * 39_999 / 2 + 4 * (10_000 * 9_999 / 2)) / 80_000);
    }

    fn value() -> impl Strategy<Value = u64> {
        prop_oneof![0..100_u64, 0..1_000_000_u64, (0..64_u32).prop_map(|bits| u64::MAX >> bits), any::<u64>()]
    }

    proptest! {
        /// Against a sorted list of the values themselves.
        #[test]
        fn what_is_read_is_at_most_an_eighth_above_what_was_counted(
            values in prop::collection::vec(value(), 1..300),
            shares in prop::collection::vec(0..=1000_u32, 1..10),
            cut in 0..300_usize,
        ) {
            let histogram = Histogram::new();
            let (one_by_one, at_once) = values.split_at(cut.min(values.len()));
            for value in one_by_one {
                histogram.count(*value);
            }
            let also = Histogram::new();
            let mut run = histogram.run_with(&also);
            for value in at_once {
                run.count(*value);
            }
            drop(run);
            prop_assert_eq!(also.counted().count(), at_once.len() as u64);
            let counted = histogram.counted();

            let mut sorted: Vec<_> = values.iter().map(|value| (*value).min(Histogram::MOST)).collect();
            sorted.sort_unstable();
            let number = sorted.len() as u64;
            prop_assert_eq!(counted.count(), number);
            prop_assert_eq!(counted.mean(), sorted.iter().sum::<u64>() / number);
            prop_assert_eq!(counted.largest(), *sorted.last().unwrap());
            for share in shares {
                let rank = (sorted.len() * share as usize).div_ceil(1000).max(1);
                let (truth, read) = (sorted[rank - 1], counted.per_mille(share));
                prop_assert!(truth <= read && read <= truth + truth / 8, "{} of a thousand: {} for {}", share, read, truth);
            }
        }
    }
}
