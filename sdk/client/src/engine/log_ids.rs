//! The ids of a topic's logs, from an engine that keeps them itself.

use std::collections::BTreeMap;

use super::{EngineError, FailureKind};

/// The result of [`ConsumerControl::log_ids`](super::ConsumerControl::log_ids).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogIds {
    /// The ids follow from the topic's id or name, and the partitions' numbers.
    Derived,
    /// The engine has found no ids, but could not look everywhere. The derived ids may be those of other
    /// logs.
    Unknown,
    /// The log of every partition.
    Listed(BTreeMap<i32, ListedLog>),
}

/// The log of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedLog {
    /// The log id.
    pub id: String,
    /// The result of checking the log against its broker.
    pub state: LogState,
}

/// The result of checking a listed log against its broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogState {
    /// The broker was not asked or has not responded, so it may have another log by now.
    Unchecked,
    /// Nothing shows that the broker has another log.
    Current,
    /// The log has replaced one of the same copy of the topic.
    Recreated {
        /// Whether the group's commit may have been made on the earlier log.
        outdates_commit: bool,
    },
}

impl LogIds {
    /// Returns the error of a service with stored offsets, which cannot start while the ids are unknown.
    pub(crate) fn needed_for_stored_offsets() -> EngineError {
        let reason = "stored offsets need the topic's log ids, and the registry cannot be read".to_owned();
        EngineError { kind: FailureKind::Other, reason }
    }
}
