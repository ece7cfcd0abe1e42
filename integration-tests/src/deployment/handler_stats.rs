//! Counts handler calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Counts of handled messages. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct HandlerStats {
    counts: Arc<Mutex<Counts>>,
}

#[derive(Debug, Default)]
struct Counts {
    by_cluster: BTreeMap<String, u64>,
    foreign: u64,
    last: Option<Instant>,
    longest_gap: Duration,
}

impl HandlerStats {
    /// Records a handled message.
    pub fn record(&self, cluster: &str) {
        let mut counts = self.counts.lock();
        *counts.by_cluster.entry(cluster.to_owned()).or_default() += 1;
        let now = Instant::now();
        if let Some(last) = counts.last.replace(now) {
            counts.longest_gap = counts.longest_gap.max(now - last);
        }
    }

    pub(super) fn record_foreign(&self) {
        self.counts.lock().foreign += 1;
    }

    /// Returns the number of handled messages.
    pub fn count(&self) -> u64 {
        self.counts.lock().by_cluster.values().sum()
    }

    /// Returns the number of messages handled on `cluster`.
    pub fn on(&self, cluster: &str) -> u64 {
        self.counts.lock().by_cluster.get(cluster).copied().unwrap_or_default()
    }

    /// Returns the number of messages that did not come from the workload's producers.
    pub fn foreign(&self) -> u64 {
        self.counts.lock().foreign
    }

    /// Returns the longest interval between two handler calls so far.
    pub fn longest_gap(&self) -> Duration {
        self.counts.lock().longest_gap
    }
}
