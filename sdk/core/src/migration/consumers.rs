//! The stored state by which any coordinator can verify that a migration's consumers have reached the target.
//!
//! No step of the protocol depends on it.

use super::GroupPart;
use crate::json::{Value, object};

/// The field of a group's part for its [`ObservedConsumers`].
const CONSUMERS: &str = "consumers";
/// The names are for people, and every consumer of the group reads the node.
const MAX_NAMES: usize = 5;

/// The consumers that a group had before the cutover.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObservedConsumers {
    /// The first few, each with its address.
    pub names: Vec<String>,
    /// The target's brokers have since reported a member of the group.
    pub reached_target: bool,
}

impl ObservedConsumers {
    /// Describes consumers that have not reached the target yet.
    pub fn new(mut names: Vec<String>) -> Self {
        names.truncate(MAX_NAMES);
        Self { names, reached_target: false }
    }
}

impl GroupPart {
    /// Returns the group's consumers, if a coordinator has observed any.
    pub fn consumers(&self) -> Option<ObservedConsumers> {
        let value = self.others.get(CONSUMERS)?;
        let names = value.get("names")?.as_array()?.iter().filter_map(Value::as_str).map(str::to_owned);
        Some(ObservedConsumers { names: names.collect(), reached_target: value.get("reached")?.as_bool()? })
    }

    /// Stores the group's consumers. Each migration replaces the whole part, so they need no migration id.
    pub fn set_consumers(&mut self, consumers: ObservedConsumers) {
        self.others
            .set(CONSUMERS, Some(object!({ "names": consumers.names, "reached": consumers.reached_target })));
    }
}
