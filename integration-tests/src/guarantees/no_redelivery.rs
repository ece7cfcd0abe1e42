//! Checks which messages are redelivered after a crash.

use std::collections::{BTreeMap, BTreeSet};

use super::{Guarantee, Record, Violations};

/// No message below a committed offset, or listed as done in its metadata, is redelivered.
#[derive(Debug, Default)]
pub(super) struct NoCommittedRedelivery {
    committed: BTreeMap<(String, i32), i64>,
    listed_done: BTreeMap<(String, i32), BTreeSet<i64>>,
    violations: Violations,
}

impl Guarantee for NoCommittedRedelivery {
    fn name(&self) -> &'static str {
        "G4 no redelivery of committed messages"
    }

    fn started(&mut self, record: &Record) {
        let place = (record.at.cluster.clone(), record.at.partition);
        if let Some(committed) = self.committed.get(&place).filter(|committed| record.at.offset < **committed)
        {
            self.violations.add(|| format!("{record} was delivered after offset {committed} was committed"));
        }
        if self.listed_done.get(&place).is_some_and(|listed_done| listed_done.contains(&record.at.offset)) {
            self.violations.add(|| format!("{record} was delivered after it was listed as done"));
        }
    }

    fn listed_done(&mut self, cluster: &str, partition: i32, offset: i64) {
        self.listed_done.entry((cluster.to_owned(), partition)).or_default().insert(offset);
    }

    fn committed(&mut self, cluster: &str, partition: i32, offset: i64) {
        let known = self.committed.entry((cluster.to_owned(), partition)).or_default();
        *known = offset.max(*known);
    }

    fn verdict(&self) -> Result<(), String> {
        self.violations.verdict()
    }
}
