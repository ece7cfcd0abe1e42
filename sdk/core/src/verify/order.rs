//! Checks that handler calls are sequential and in order.

use std::collections::BTreeSet;

use super::numbers::NumberSet;

/// Checks the handler calls of one partition, numbered by offset, or of one stream, numbered by message.
///
/// Report each call with [`start`](Self::start) and [`end`](Self::end). A repeated call is not a violation; a
/// [`Checker`](super::Checker) finds duplicates.
#[derive(Clone, Debug, Default)]
pub struct Order {
    started: NumberSet,
    done: NumberSet,
    running: BTreeSet<u64>,
}

/// A violation of the processing order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// A call started while another was running.
    #[error("{number} started while {running} was running")]
    Overlap {
        /// The call.
        number: u64,
        /// The other call.
        running: u64,
    },
    /// A call started for the first time after a later one.
    #[error("{number} first started after {highest}")]
    Late {
        /// The call.
        number: u64,
        /// The highest number that had started.
        highest: u64,
    },
    /// A call started while an earlier one still had to be retried.
    #[error("{number} started before {unfinished} was done")]
    Overtook {
        /// The call.
        number: u64,
        /// The lowest unfinished number.
        unfinished: u64,
    },
}

impl Order {
    /// Records the start of a call.
    ///
    /// # Errors
    /// Returns the violation, if any. The call is recorded in either case.
    pub fn start(&mut self, number: u64) -> Result<(), Violation> {
        let result = self.check(number);
        self.started.insert(number);
        self.running.insert(number);
        result
    }

    /// Records the end of a call. `done` is `false` if it will be retried.
    pub fn end(&mut self, number: u64, done: bool) {
        self.running.remove(&number);
        if done {
            self.done.insert(number);
        }
    }

    fn check(&self, number: u64) -> Result<(), Violation> {
        if let Some(&running) = self.running.first() {
            return Err(Violation::Overlap { number, running });
        }
        let highest = self.started.last();
        if let Some(highest) = highest.filter(|highest| number < *highest && !self.started.contains(number)) {
            return Err(Violation::Late { number, highest });
        }
        match self.started.first_missing_below(number, &self.done) {
            Some(unfinished) => Err(Violation::Overtook { number, unfinished }),
            None => Ok(()),
        }
    }
}
