//! A lock-free histogram.
//!
//! Buckets are log-linear: each power of two is split into eight equal parts. A reported value is at most 12.5% above
//! the recorded one, over the whole range, in 2.4 KiB. Recording costs two additions and a comparison.

use std::sync::atomic::{AtomicU64, Ordering};

/// A histogram of values, such as latencies in microseconds. Values are clamped to [`MOST`](Self::MOST).
#[derive(Debug)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    sum: AtomicU64,
    largest: AtomicU64,
}

/// The base-2 logarithm of the number of buckets per power of two.
const SUB_BUCKET_BITS: u32 = 3;
/// The maximum number of bits in a value.
const BITS: u32 = 40;
const BUCKETS: usize = ((BITS - SUB_BUCKET_BITS + 1) << SUB_BUCKET_BITS) as usize;

/// A snapshot of a [`Histogram`]. It may miss values that were being recorded concurrently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistogramSnapshot {
    /// The index and count of each non-empty bucket, in order.
    filled: Vec<(usize, u64)>,
    count: u64,
    sum: u64,
    largest: u64,
}

/// Records many values, with one atomic update for consecutive values in the same bucket. Flushes on drop.
#[derive(Debug)]
pub struct HistogramRecorder<'a> {
    of: &'a Histogram,
    also: Option<&'a Histogram>,
    bucket: usize,
    count: u64,
    sum: u64,
    largest: u64,
}

impl Histogram {
    /// The largest value that can be recorded. In microseconds, it is about twelve days.
    pub const MOST: u64 = (1 << BITS) - 1;

    /// Creates an empty histogram.
    pub fn new() -> Self {
        Self {
            buckets: [const { AtomicU64::new(0) }; BUCKETS],
            sum: AtomicU64::new(0),
            largest: AtomicU64::new(0),
        }
    }

    /// Records one value.
    pub fn count(&self, value: u64) {
        self.run().count(value);
    }

    /// Returns a recorder for many values.
    pub fn run(&self) -> HistogramRecorder<'_> {
        HistogramRecorder { of: self, also: None, bucket: 0, count: 0, sum: 0, largest: 0 }
    }

    /// Returns a recorder that writes to both this histogram and `also`.
    pub fn run_with<'a>(&'a self, also: &'a Self) -> HistogramRecorder<'a> {
        HistogramRecorder { also: Some(also), ..self.run() }
    }

    /// Returns a snapshot.
    pub fn counted(&self) -> HistogramSnapshot {
        let buckets = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).enumerate();
        let filled: Vec<_> = buckets.filter(|(_, count)| *count > 0).collect();
        HistogramSnapshot {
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

impl HistogramRecorder<'_> {
    /// Records one value.
    pub fn count(&mut self, value: u64) {
        self.count_equal(value, 1);
    }

    /// Records a value `times` times.
    pub fn count_equal(&mut self, value: u64, times: u64) {
        let value = value.min(Histogram::MOST);
        let bucket = bucket_of(value);
        if bucket != self.bucket {
            self.flush();
            self.bucket = bucket;
        }
        self.count += times;
        self.sum += value * times;
        self.largest = self.largest.max(value);
    }

    fn flush(&mut self) {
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

impl Drop for HistogramRecorder<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}

impl HistogramSnapshot {
    /// Adds the values of `other`.
    pub fn merge(&mut self, other: &Self) {
        for &(bucket, count) in &other.filled {
            match self.filled.binary_search_by_key(&bucket, |(bucket, _)| *bucket) {
                Ok(index) => self.filled[index].1 += count,
                Err(index) => self.filled.insert(index, (bucket, count)),
            }
        }
        self.count += other.count;
        self.sum = self.sum.wrapping_add(other.sum);
        self.largest = self.largest.max(other.largest);
    }

    /// Returns the number of values.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the mean, or 0 if empty.
    pub fn mean(&self) -> u64 {
        self.sum.checked_div(self.count).unwrap_or(0)
    }

    /// Returns the exact maximum, or 0 if empty.
    pub fn largest(&self) -> u64 {
        self.largest
    }

    /// Returns the minimum, rounded down by at most 12.5%, or 0 if empty.
    pub fn smallest(&self) -> u64 {
        self.filled.first().map_or(0, |(bucket, _)| lower_bound(*bucket))
    }

    /// Returns the standard deviation, computed from bucket midpoints, or 0 if empty.
    #[expect(clippy::cast_precision_loss, reason = "buckets are less precise than that")]
    pub fn deviation(&self) -> f64 {
        if self.count == 0 {
            return 0.0;
        }
        let middle = |bucket| f64::midpoint(lower_bound(bucket) as f64, upper_bound(bucket) as f64);
        let all = self.count as f64;
        let filled = || self.filled.iter().map(|&(bucket, count)| (middle(bucket), count as f64));
        let mean = filled().map(|(value, count)| value * count).sum::<f64>() / all;
        let squares = filled().map(|(value, count)| (value - mean).powi(2) * count);
        (squares.sum::<f64>() / all).sqrt()
    }

    /// Returns the values recorded since `earlier`. Their maximum is approximate unless it is also the overall maximum.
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
            largest: filled.last().map_or(0, |(bucket, _)| self.capped_upper_bound(*bucket)),
            filled,
        }
    }

    /// Returns each value, rounded up by at most 12.5%, with its count, in ascending order.
    pub fn values(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.filled.iter().map(|&(bucket, count)| (self.capped_upper_bound(bucket), count))
    }

    /// Returns a bucket's upper bound, capped by the maximum. A snapshot may see a count before the matching maximum.
    fn capped_upper_bound(&self, bucket: usize) -> u64 {
        upper_bound(bucket).min(self.largest.max(lower_bound(bucket)))
    }

    /// Returns the quantile `share / 1000`, rounded up by at most 12.5%, or 0 if empty.
    pub fn per_mille(&self, share: u32) -> u64 {
        let rank = (u128::from(self.count) * u128::from(share.min(1000))).div_ceil(1000).max(1);
        let mut passed = 0;
        for (bucket, count) in &self.filled {
            passed += u128::from(*count);
            if passed >= rank {
                return self.capped_upper_bound(*bucket);
            }
        }
        0
    }
}

/// Small values have one bucket each. For others, the index encodes the highest set bit and the `SUB_BUCKET_BITS` bits after it.
fn bucket_of(value: u64) -> usize {
    let shift = value.bit_width().saturating_sub(SUB_BUCKET_BITS + 1);
    let bucket = (u64::from(shift) << SUB_BUCKET_BITS) + (value >> shift);
    // Always below BUCKETS: values have no more than BITS bits.
    usize::try_from(bucket).unwrap_or(BUCKETS - 1)
}

/// Returns the smallest value in a bucket.
fn lower_bound(bucket: usize) -> u64 {
    let shift = (bucket >> SUB_BUCKET_BITS).saturating_sub(1);
    ((bucket - (shift << SUB_BUCKET_BITS)) as u64) << shift
}

/// Returns the largest value in a bucket.
fn upper_bound(bucket: usize) -> u64 {
    let shift = (bucket >> SUB_BUCKET_BITS).saturating_sub(1);
    lower_bound(bucket) + ((1 << shift) - 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn buckets_are_contiguous() {
        assert_eq!(lower_bound(0), 0);
        for bucket in 1..BUCKETS {
            assert_eq!(lower_bound(bucket), upper_bound(bucket - 1) + 1, "{bucket}");
        }
        assert_eq!(upper_bound(BUCKETS - 1), Histogram::MOST);
        for bucket in 0..BUCKETS {
            assert_eq!((bucket_of(lower_bound(bucket)), bucket_of(upper_bound(bucket))), (bucket, bucket));
        }
    }

    #[test]
    fn an_empty_histogram_reports_zeros() {
        let counted = Histogram::new().counted();
        assert_eq!((counted.count(), counted.mean(), counted.largest()), (0, 0, 0));
        assert_eq!((counted.per_mille(0), counted.per_mille(500), counted.per_mille(1000)), (0, 0, 0));
        assert_eq!((counted.smallest(), counted.values().count()), (0, 0));
        assert!(counted.deviation().abs() < f64::EPSILON);
    }

    #[test]
    fn since_returns_only_later_values() {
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
    fn concurrent_recording_loses_no_value() {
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
        /// Compares the histogram with a sorted list of the values.
        #[test]
        fn quantiles_are_at_most_an_eighth_too_high(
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
