//! The stored state by which any coordinator can verify that a migration's consumers have reached the target.
//!
//! No step of the protocol depends on it.

use super::GroupRecord;
use crate::metadata::json_tree::{Value, object};

const CONSUMERS: &str = "consumers";
const AWAITED_JAVA: &str = "awaitedJava";
const RESUME_AT: &str = "resumeAt";
/// The names serve only for display, and every consumer of the group has to read the znode.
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

impl GroupRecord {
    /// Returns the group's consumers, if a coordinator has observed any.
    pub fn consumers(&self) -> Option<ObservedConsumers> {
        let value = self.others.get(CONSUMERS)?;
        let names = value.get("names")?.as_array()?.iter().filter_map(Value::as_str).map(str::to_owned);
        Some(ObservedConsumers { names: names.collect(), reached_target: value.get("reached")?.as_bool()? })
    }

    /// Stores the group's consumers. Each migration replaces the whole group record, so they need no migration id.
    pub fn set_consumers(&mut self, consumers: ObservedConsumers) {
        self.others
            .set(CONSUMERS, Some(object!({ "names": consumers.names, "reached": consumers.reached_target })));
    }

    /// Returns the number of Java consumers before the group's switch, or 0 once all of them have joined the target.
    pub fn awaited_java_consumers(&self) -> usize {
        self.others.get(AWAITED_JAVA).and_then(|count| count.as_u64()?.try_into().ok()).unwrap_or(0)
    }

    /// Stores [`awaited_java_consumers`](Self::awaited_java_consumers).
    pub fn set_awaited_java_consumers(&mut self, count: usize) {
        self.others.set(AWAITED_JAVA, u64::try_from(count).ok().filter(|count| *count > 0).map(Value::from));
    }

    /// Returns the group's offsets on the target at its latest switch: `start_at`, unless it has returned to the source.
    pub fn resume_offsets(&self) -> Vec<i64> {
        let stored = self.others.get(RESUME_AT);
        stored
            .and_then(|offsets| offsets.as_array()?.iter().map(Value::as_i64).collect())
            .unwrap_or_else(|| self.start_at.clone())
    }

    /// Stores [`resume_offsets`](Self::resume_offsets).
    pub fn set_resume_offsets(&mut self, offsets: Vec<i64>) {
        self.others.set(RESUME_AT, Some(offsets.into()));
    }
}
