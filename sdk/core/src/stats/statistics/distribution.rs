//! The eight fixed buckets of a statistics report.

use std::sync::atomic::{AtomicU64, Ordering};

/// The bucket boundaries of a distribution. Each boundary belongs to the bucket above it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scale {
    /// Microseconds: 1, 5, 10, 50, 100, 500 and 1000 ms.
    Time,
    /// Bytes: 1, 5, 10, 50, 100, 500 and 1024 KiB.
    Size,
}

const STEPS: usize = 8;

impl Scale {
    const fn bounds(self) -> [u64; STEPS - 1] {
        match self {
            Self::Time => [1_000, 5_000, 10_000, 50_000, 100_000, 500_000, 1_000_000],
            Self::Size => [1 << 10, 5 << 10, 10 << 10, 50 << 10, 100 << 10, 500 << 10, 1 << 20],
        }
    }

    /// Returns the bucket of a value, from 0 to 7.
    ///
    /// ```
    /// use zms_core::stats::statistics::Scale;
    /// assert_eq!((Scale::Time.step(999), Scale::Time.step(1_000), Scale::Time.step(u64::MAX)), (0, 1, 7));
    /// ```
    pub fn step(self, value: u64) -> u8 {
        self.bounds().iter().map(|bound| u8::from(value >= *bound)).sum()
    }
}

/// A thread-safe count for each bucket.
#[derive(Debug, Default)]
pub struct Distribution([AtomicU64; STEPS]);

impl Distribution {
    /// Adds a count to each bucket.
    pub fn add(&self, counts: [u64; STEPS]) {
        for (step, count) in self.0.iter().zip(counts) {
            if count > 0 {
                step.fetch_add(count, Ordering::Relaxed);
            }
        }
    }

    /// Returns the current counts.
    pub fn counted(&self) -> [u64; STEPS] {
        self.0.each_ref().map(|step| step.load(Ordering::Relaxed))
    }
}
