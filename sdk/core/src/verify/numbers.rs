//! A set of numbers, stored as ranges.

use rangemap::RangeInclusiveSet;

/// A set of `u64` that uses one entry per run of consecutive numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NumberSet {
    runs: RangeInclusiveSet<u64>,
}

impl NumberSet {
    /// Adds a number. Returns `false` if it was already present.
    pub fn insert(&mut self, number: u64) -> bool {
        let is_new = !self.contains(number);
        if is_new {
            self.runs.insert(number..=number);
        }
        is_new
    }

    /// Returns whether the set contains `number`.
    pub fn contains(&self, number: u64) -> bool {
        self.runs.contains(&number)
    }

    /// Returns the size of the set, saturating at `u64::MAX`.
    pub fn len(&self) -> u64 {
        total_len(self.runs.iter().map(|run| (*run.start(), *run.end())))
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns the highest number.
    pub fn last(&self) -> Option<u64> {
        self.runs.last().map(|run| *run.end())
    }

    /// Returns the number of runs, which determines the memory use.
    pub fn runs(&self) -> usize {
        self.runs.len()
    }

    /// Returns the first and last number of each run that is in this set but not in `other`, in ascending order.
    pub fn missing_in<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (u64, u64)> + 'a {
        self.runs.iter().flat_map(|run| other.runs.gaps(run)).map(|gap| (*gap.start(), *gap.end()))
    }

    /// Counts the numbers that are in this set but not in `other`, saturating at `u64::MAX`.
    pub fn count_missing_in(&self, other: &Self) -> u64 {
        total_len(self.missing_in(other))
    }

    /// Returns the lowest number below `limit` that is in this set but not in `other`.
    pub fn first_missing_below(&self, limit: u64, other: &Self) -> Option<u64> {
        self.missing_in(other).next().map(|(first, _)| first).filter(|first| *first < limit)
    }
}

fn total_len(runs: impl Iterator<Item = (u64, u64)>) -> u64 {
    runs.map(|(first, last)| (last - first).saturating_add(1)).fold(0, u64::saturating_add)
}
