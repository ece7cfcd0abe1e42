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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// No recorded migration needed these fields, so they are spelled as in the source of release 0.1.1.
    #[test]
    fn the_rare_fields_of_a_group_record_keep_their_format() {
        let parse = |data: &Value| GroupRecord::parse("/", data.to_string().as_bytes()).unwrap().unwrap();
        let mut data = json!({
            "schema": 1, "id": "m", "kind": "java", "startAt": [0, 0], "fromAt": [1, null], "state": "moved",
        });
        let mut written = parse(&data);
        written.set_awaited_java_consumers(2);
        written.set_resume_offsets(vec![3, 5]);

        data["awaitedJava"] = json!(2);
        data["resumeAt"] = json!([3, 5]);
        assert_eq!(serde_json::from_slice::<Value>(&written.encode()).unwrap(), data);
        assert_eq!(parse(&data).awaited_java_consumers(), 2);
        assert_eq!(parse(&data).resume_offsets(), [3, 5]);
    }
}
