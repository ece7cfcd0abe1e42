//! Tracks the outcome of each message of one topic, independently of the product.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use zms_sdk::Outcome;

/// A message is a dead letter after this many attempts.
pub(crate) const ATTEMPTS: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// No handler has seen it.
    Unread,
    /// A migration has skipped its group, so it stays unread on the former cluster.
    Stranded,
    /// It has failed, and awaits its retry.
    Failed,
    /// Its last attempt has failed.
    Exhausted,
    /// `dlq list` has shown it.
    Letter,
    Handled,
    /// An operator has accepted its loss.
    Forgiven,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) fate: Fate,
    pub(crate) cluster: usize,
    pub(crate) partition: usize,
    pub(crate) offset: i64,
}

impl Entry {
    /// Whether the record that was sent is the message's only copy.
    pub(crate) fn needs_its_record(&self) -> bool {
        matches!(self.fate, Fate::Unread | Fate::Stranded)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The acknowledged messages, by number.
    pub(crate) entries: BTreeMap<u64, Entry>,
    /// The results of calls that have overtaken their message's acknowledgement.
    early: BTreeMap<u64, Fate>,
    /// The messages whose fault has been repaired.
    pub(crate) repaired: BTreeSet<u64>,
}

impl Ledger {
    pub(crate) fn acknowledge(&mut self, number: u64, entry: Entry) {
        let fate = self.early.remove(&number).unwrap_or(entry.fate);
        self.entries.insert(number, Entry { fate, ..entry });
    }

    /// Every fifth message fails once, and every seventh until it is repaired.
    pub(crate) fn handle(&mut self, number: u64, attempt: u32) -> Outcome {
        let is_broken = number.is_multiple_of(7) && !self.repaired.contains(&number);
        let fate = match attempt {
            ATTEMPTS.. if is_broken => Fate::Exhausted,
            1 if is_broken || number.is_multiple_of(5) => Fate::Failed,
            _ => Fate::Handled,
        };
        match self.entries.get_mut(&number) {
            Some(entry) => entry.fate = fate,
            None => drop(self.early.insert(number, fate)),
        }
        if fate == Fate::Handled { Outcome::Done } else { Outcome::RetryAfter(Duration::from_millis(200)) }
    }

    pub(crate) fn numbers(&self, holds: impl Fn(&Entry) -> bool) -> BTreeSet<u64> {
        self.entries.iter().filter(|(_, entry)| holds(entry)).map(|(number, _)| *number).collect()
    }

    /// Gives the selected messages another fate, and returns their number.
    pub(crate) fn change(&mut self, fate: Fate, holds: impl Fn(&Entry) -> bool) -> u64 {
        let mut count = 0;
        for entry in self.entries.values_mut().filter(|entry| holds(entry)) {
            entry.fate = fate;
            count += 1;
        }
        count
    }
}
