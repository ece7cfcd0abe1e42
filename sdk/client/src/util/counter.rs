//! A counter for statistics.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A monotonic counter. Updates are relaxed, so it must not be used for synchronization.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn increment(&self) {
        self.add_u64(1);
    }

    pub(crate) fn add(&self, n: usize) {
        self.add_u64(n as u64);
    }

    pub(crate) fn add_u64(&self, n: u64) {
        self.0.fetch_add(n, Relaxed);
    }

    pub(crate) fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }
}
