//! A number that may not have been read completely.

use std::fmt;

use crate::ops::problem::Problem;

/// A count or an age. It is exact, a lower bound or unknown. The default is exactly 0.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Figure {
    /// The result from the records that were read.
    found: u64,
    /// There were more records than one count reads.
    is_truncated: bool,
    /// The first failure that hid some records.
    failure: Option<Problem>,
}

impl Figure {
    pub(super) fn exact(found: u64) -> Self {
        Self { found, ..Self::default() }
    }

    pub(super) fn unknown(failure: impl Into<Problem>) -> Self {
        Self { failure: Some(failure.into()), ..Self::default() }
    }

    /// A figure of 0 from a read that has left records out if `is_truncated`.
    pub(super) fn truncated_if(is_truncated: bool) -> Self {
        Self { is_truncated, ..Self::default() }
    }

    /// Returns the value, which is a lower bound unless it [is exact](Self::is_exact). Returns `None` if a
    /// read has failed and the others found nothing.
    pub(crate) fn value(&self) -> Option<u64> {
        (self.found > 0 || self.failure.is_none()).then_some(self.found)
    }

    pub(crate) fn is_exact(&self) -> bool {
        !self.is_truncated && self.failure.is_none()
    }

    /// Returns `true` only if the figure is known to be 0.
    pub(crate) fn is_zero(&self) -> bool {
        self.found == 0 && self.is_exact()
    }

    /// Returns the reason why some or all of the records could not be read.
    pub(crate) fn failure(&self) -> Option<&Problem> {
        self.failure.as_ref()
    }

    /// Adds a count of other records.
    pub(super) fn add(&mut self, other: Self) {
        self.merge(self.found + other.found, other);
    }

    /// Takes the larger of two ages.
    pub(super) fn raise(&mut self, other: Self) {
        self.merge(self.found.max(other.found), other);
    }

    fn merge(&mut self, found: u64, other: Self) {
        self.found = found;
        self.is_truncated |= other.is_truncated;
        self.failure = self.failure.take().or(other.failure);
    }
}

/// Shows `12`, `at least 12` or `unknown`.
impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.value() {
            Some(value) if self.is_exact() => write!(f, "{value}"),
            Some(value) => write!(f, "at least {value}"),
            None => f.write_str("unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::CommandError;

    #[test]
    fn a_part_that_was_not_read_never_counts_as_zero() {
        let failed = || Figure::unknown(CommandError::Unavailable("down".to_owned()));
        let cases = [
            (0, Figure::exact(0), "0"),
            (2, Figure::exact(3), "5"),
            (0, failed(), "unknown"),
            (2, failed(), "at least 2"),
            (0, Figure::truncated_if(true), "at least 0"),
        ];
        for (found, other, text) in cases {
            let mut sum = Figure::exact(found);
            sum.add(other);
            assert_eq!(sum.to_string(), text);
            assert_eq!(sum.is_zero(), text == "0");
        }
    }
}
