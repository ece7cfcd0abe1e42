//! Checks where a producer's messages were stored, from their receipts alone.

use std::collections::BTreeMap;

use super::{Guarantee, Position, Record, Stream, Violations};

/// The offsets of one key increase in send order on each cluster, and the key changes its cluster a given
/// number of times.
#[derive(Debug)]
pub(super) struct StoredInOrder {
    switches: usize,
    /// Receipts can be reported in any order, so they are sorted by number and checked at the end.
    streams: BTreeMap<Stream, BTreeMap<u64, Position>>,
}

impl StoredInOrder {
    pub(super) fn new(switches: usize) -> Self {
        Self { switches, streams: BTreeMap::new() }
    }
}

impl Guarantee for StoredInOrder {
    fn name(&self) -> &'static str {
        "G3 order in the log"
    }

    fn acknowledged(&mut self, record: &Record) {
        self.streams.entry(record.stream.clone()).or_default().insert(record.number, record.at.clone());
    }

    fn verdict(&self) -> Result<(), String> {
        let mut violations = Violations::default();
        for (Stream { key, .. }, positions) in &self.streams {
            let mut last = BTreeMap::new();
            for (number, Position { cluster, offset, .. }) in positions {
                // A receipt without an offset is reported as -1, and so is a violation too.
                let earlier = last.insert(cluster, *offset).unwrap_or(-1);
                if *offset <= earlier {
                    violations
                        .add(|| format!("{number} of `{key}` is at {cluster}@{offset}, after {earlier}"));
                }
            }
            let pairs = positions.values().zip(positions.values().skip(1));
            let switches = pairs.filter(|(before, after)| before.cluster != after.cluster).count();
            if switches != self.switches {
                violations
                    .add(|| format!("`{key}` changed its cluster {switches} times, not {}", self.switches));
            }
        }
        violations.verdict()
    }
}

/// All messages of one key are stored in the same partition of a cluster.
#[derive(Debug, Default)]
pub(super) struct FixedPartition {
    /// The first partition of each cluster and key.
    partitions: BTreeMap<(String, String), i32>,
    violations: Violations,
}

impl Guarantee for FixedPartition {
    fn name(&self) -> &'static str {
        "G3 one partition for each key"
    }

    fn acknowledged(&mut self, record: &Record) {
        let key = (record.at.cluster.clone(), record.stream.key.clone());
        let first = *self.partitions.entry(key).or_insert(record.at.partition);
        if first != record.at.partition {
            self.violations.add(|| format!("{record} is not in its key's partition {first}"));
        }
    }

    fn verdict(&self) -> Result<(), String> {
        self.violations.verdict()
    }
}
