//! Computes a group's lag, which is the number of messages that it has yet to handle on all clusters.
//!
//! [`Scope`] says where they can be, and [`Part`] counts them on one cluster. Commands, the page, the metrics
//! and `watch` all read both through [`OffsetReader::lags`](super::offset_reader::OffsetReader::lags) or its sampler.

mod ages;
mod diagnosis;
mod former;
mod gaps;
mod part;
mod scope;

use std::{fmt, ops::Add};

use serde::Serialize;
use serde_json::Value;

use crate::ops::problem::Problem;

pub(crate) use self::{
    diagnosis::{Diagnosis, LagCause},
    former::FormerParts,
    gaps::Gaps,
    part::Part,
    scope::{Scope, Start},
};

/// A number of messages. The default is exactly 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Lag {
    pub(crate) count: i64,
    /// `None` if the count is exact.
    pub(crate) bound: Option<Bound>,
}

/// The way in which a count is inexact.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Bound {
    /// It includes offsets that may have no message for the group.
    AtMost,
    /// It lacks a cluster that could not be read.
    AtLeast,
    /// Both apply.
    About,
}

impl Lag {
    pub(crate) fn exact(count: i64) -> Self {
        Self { count, bound: None }
    }

    /// Returns the count for a table, with a sign if it is inexact.
    pub(crate) fn cell(self) -> Value {
        match self.bound {
            None => self.count.into(),
            Some(Bound::AtMost) => format!("<={}", self.count).into(),
            Some(Bound::AtLeast) => format!(">={}", self.count).into(),
            Some(Bound::About) => format!("~{}", self.count).into(),
        }
    }

    /// Sets the keys `lag` and `lagBound` of an object.
    pub(crate) fn add_to(lag: Option<Self>, row: &mut Value) {
        row["lag"] = lag.map(|lag| lag.count).into();
        row["lagBound"] = serde_json::json!(lag.and_then(|lag| lag.bound));
    }

    /// Replaces the count in a row that has those keys with its [cell](Self::cell).
    pub(crate) fn mark(row: &mut Value) {
        let bounds = [Bound::AtMost, Bound::AtLeast, Bound::About];
        let bound = bounds.into_iter().find(|bound| row["lagBound"] == serde_json::json!(bound));
        if let Some(count) = row["lag"].as_i64() {
            row["lag"] = Self { count, bound }.cell();
        }
    }
}

impl Add for Lag {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let bound = match (self.bound, other.bound) {
            (Some(one), Some(other)) if one != other => Some(Bound::About),
            (one, other) => one.or(other),
        };
        Self { count: self.count + other.count, bound }
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = match self.bound {
            None => "",
            Some(Bound::AtMost) => "at most ",
            Some(Bound::AtLeast) => "at least ",
            Some(Bound::About) => "about ",
        };
        write!(f, "{words}{}", self.count)
    }
}

/// A group's lag on one of its topics. The cluster in the group's entry has been read.
#[derive(Debug, Clone, Default)]
pub(crate) struct TopicLag {
    pub(crate) parts: Vec<Part>,
    /// The reasons why other parts are missing.
    pub(crate) failures: Vec<Problem>,
}

impl TopicLag {
    pub(crate) fn total(&self) -> Lag {
        let missing = Lag { count: 0, bound: (!self.failures.is_empty()).then_some(Bound::AtLeast) };
        self.parts.iter().map(Part::lag).fold(missing, Add::add)
    }

    /// Returns the sum of the committed offsets, which changes whenever the group commits.
    pub(crate) fn committed_sum(&self) -> i64 {
        self.parts.iter().map(|part| part.offsets.committed_sum()).sum()
    }

    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let missing =
            self.failures.iter().map(|failure| format!("the lag is incomplete: {}", failure.message));
        let members = self.parts.iter().filter_map(|part| part.members.as_ref().err());
        missing
            .chain(members.map(|error| format!("cannot list the group's members: {error}")))
            .chain(self.parts.iter().filter_map(Part::warning))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_is_as_inexact_as_its_parts() {
        let [upper, lower] = [Bound::AtMost, Bound::AtLeast].map(|it| Lag { count: 2, bound: Some(it) });
        let exact = Lag::exact(1);
        let sums = [exact + exact, exact + upper, lower + exact, upper + upper, upper + lower];
        assert_eq!(sums.map(|it| it.to_string()), ["2", "at most 3", "at least 3", "at most 4", "about 4"]);
    }
}
