//! Keeps migrations of a topic from starting while one of its copies is deleted.
//!
//! Brokers have no compare-and-set, and a migration back to a cluster takes only seconds. The lock is an
//! ephemeral node among the group records that cannot be parsed, and no coordinator starts a
//! migration beside such a node. Its holder then commits the [confirmation](DeletionLock::confirmation),
//! which fails a coordinator that has read its state earlier.

use super::{Record, Write, WriteOp};
use crate::metadata::{name::TopicName, path};

/// A refused migration prints the node's path.
const PREFIX: &str = "g-wait-until-zmsctl-has-deleted-a-copy-";

/// The nodes on which a decision to delete was based. They must be read before any other fact.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DeletionLock {
    /// The migration record, which is idle.
    pub record: Record,
    /// `None` if the record has no node yet. The holder then creates it as
    /// [`BLANK_RECORD`](Self::BLANK_RECORD).
    pub record_version: Option<i32>,
    /// `None` if the topic is not registered.
    pub entry_version: Option<i32>,
}

impl DeletionLock {
    /// The data of the lock's node.
    pub const DATA: &[u8] = br#"{"schema":2,"lock":1}"#;
    /// The record of a topic that has never migrated.
    pub const BLANK_RECORD: &[u8] = br#"{"schema":1,"phase":"idle"}"#;

    /// Returns the path of the lock's node. `holder` must be unique.
    pub fn path(topic: &TopicName, holder: &str) -> String {
        format!("{}/{PREFIX}{holder}", path::migration(topic))
    }

    /// Returns whether a child of a migration record is a lock.
    pub fn is_node(child: &str) -> bool {
        child.starts_with(PREFIX)
    }

    /// Returns the write that stores the record, and fails if the record or the entry has changed.
    pub fn confirmation(&self, topic: &TopicName) -> Write {
        let version = self.record_version.unwrap_or(0);
        let mut ops =
            vec![WriteOp::Set { path: path::migration(topic), data: self.record.encode(), version }];
        ops.extend(self.entry_version.map(|version| WriteOp::Check { path: path::topic(topic), version }));
        Write { purpose: format!("delete a copy of {topic}"), ops }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migration::GroupRecord;

    #[test]
    fn no_coordinator_can_parse_the_lock() {
        assert!(GroupRecord::parse("/", DeletionLock::DATA).is_err());
    }
}
