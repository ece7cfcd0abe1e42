//! The guard node, which keeps coordinators of version 0.1.0 away from a topic whose state they would misread.
//!
//! Such a coordinator neither starts nor advances a migration while a node `<record>/g-<name>` is unreadable. Producers
//! read no such node and consumers only their own group's, so running services are unaffected. An inactive guard is an
//! empty node.

use bytes::Bytes;

use super::{GroupKind, GroupRecord, GroupState, NodeState, ObservedState, OtherFields, Record, Write};
use crate::metadata::{
    name::{GroupName, TopicName},
    path,
};

/// Version 0.1.0 prints the node's path in its refusal.
const NAME: &str = "upgrade-zmsctl-to-migrate-this-topic";
const DATA: &[u8] = br#"{"schema":2,"guard":1}"#;

impl Record {
    /// Whether a coordinator of version 0.1.0 would do harm. It reads a fenced topic as open, and would set its own fence.
    /// It would also cut over without finishing a history copy.
    /// During a rollback it would close the source again, and in a partition increase it would close the live topic.
    fn needs_guard(&self) -> bool {
        self.rollback().is_some()
            || self.mode.is_grow()
            || self.has_write_fences()
            || (self.is_running() && (self.fence_plan().is_some() || self.history_copy().is_some()))
    }

    /// Returns the path of the guard node, and the data that belongs there beside this record.
    pub(super) fn guard_node(&self, topic: &TopicName) -> (String, Bytes) {
        let data = if self.needs_guard() { Bytes::from_static(DATA) } else { Bytes::new() };
        (format!("{}/g-{NAME}", path::migration(topic)), data)
    }
}

impl Write {
    /// Adds the operation that brings the guard node in line with the record that this write stores.
    /// `state` is the state that the write was decided on.
    #[must_use]
    pub fn guarded(mut self, topic: &TopicName, state: &ObservedState) -> Self {
        let (Some(record), Ok(name)) = (self.stored_record(topic), GroupName::new(NAME)) else { return self };
        let node = state.parts.get(&name).unwrap_or(&NodeState::Missing);
        if record.needs_guard() != node.content().is_some() {
            let (path, data) = record.guard_node(topic);
            self.ops.push(node.put(path, data));
        }
        self
    }
}

/// Parses an active guard as a group record that belongs to no migration.
pub(super) fn parse(data: &[u8]) -> Option<GroupRecord> {
    (data == DATA).then(|| GroupRecord {
        id: NAME.to_owned(),
        kind: GroupKind::Sdk,
        start_at: Vec::new(),
        from_at: Vec::new(),
        state: GroupState::Moved,
        others: OtherFields::default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migration::{FenceKind, codec};

    fn record(fields: &str) -> Record {
        Record::parse("/", format!(r#"{{"schema":1,"id":"m2",{fields}}}"#).as_bytes()).unwrap().unwrap()
    }

    #[test]
    fn only_the_guard_parser_reads_the_guard() {
        // Version 0.1.0 opens every group's node with this function.
        assert!(codec::open("/", DATA).is_err());
        assert!(GroupRecord::parse("/", DATA).unwrap().is_some());
    }

    #[test]
    fn the_guard_lasts_as_long_as_a_fence_or_its_migration() {
        assert!(record(r#""phase":"init","fencePlan":{"id":"m2"}"#).needs_guard());
        assert!(!record(r#""phase":"idle","fencePlan":{"id":"m2"}"#).needs_guard());
        assert!(record(r#""phase":"prepare","mode":"grow""#).needs_guard());
        assert!(!record(r#""phase":"init","fencePlan":{"id":"m1"}"#).needs_guard());

        let mut fenced = record(r#""phase":"idle","fences":{"a":{"config":null,"acl":{"deny":true}}}"#);
        let cluster = "a".parse().unwrap();
        assert_eq!(fenced.write_fence(&cluster).unwrap().kind(), FenceKind::Acl);
        assert!(fenced.needs_guard());
        fenced.forget_fence(&cluster);
        assert!(!fenced.needs_guard());
    }
}
