//! The stored state of one group in a migration.

use bytes::Bytes;

use super::codec::{self, NodeWriter, OtherFields};
use crate::metadata::MetaError;

const KNOWN: &[&str] = &["schema", "id", "kind", "startAt", "fromAt", "state"];
/// Releases 0.1.1 to 0.1.5 have stored this in `<record>/g-upgrade-zmsctl-to-migrate-this-topic`. It counts
/// as an empty node, because its schema would otherwise stop every migration of the topic.
const GUARD: &[u8] = br#"{"schema":2,"guard":1}"#;

/// A group's state in the current migration, stored at `<record>/g-<group>`. Offsets are indexed by partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GroupRecord {
    /// The migration id. A record of another migration must be ignored.
    pub id: String,
    /// The kind of consumers that the group had when the migration started.
    pub kind: GroupKind,
    /// The start offsets on the target: the group's valid committed offsets from an earlier stay, or else the
    /// log end offsets before the migration. They never change once written. With a history copy they are the
    /// end of the copy, and are written at the cutover.
    pub start_at: Vec<i64>,
    /// The committed offsets on the source when the migration started. They substitute for offsets that
    /// expire at the broker.
    pub from_at: Vec<Option<i64>>,
    /// The group's progress.
    pub state: GroupState,
    /// Fields that this version does not know.
    pub others: OtherFields,
}

/// The kind of consumers in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GroupKind {
    /// At least one consumer supports migrations, or there are no consumers.
    Sdk,
    /// All consumers are ZMS's Java clients or use an SDK without migration support.
    Java,
    /// Every consumer receives every record and keeps its own offsets.
    Broadcast,
}

/// A group's progress in a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GroupState {
    /// The group is on the source.
    Draining,
    /// The group has reached the cutover offsets and switched to the target.
    Moved,
    /// An operator switched the group to the target without waiting for it.
    Skipped,
}

impl GroupRecord {
    /// Parses the znode's data. Returns `None` if it is empty.
    ///
    /// # Errors
    /// Returns a [`MetaError`] that names the path and the invalid field. An unknown kind or state is an error.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        if data == GUARD {
            return Ok(None);
        }
        let Some(document) = codec::open(path, data)? else { return Ok(None) };
        let kind = match codec::text(&document, "kind")?.as_str() {
            "sdk" => GroupKind::Sdk,
            "java" => GroupKind::Java,
            "broadcast" => GroupKind::Broadcast,
            _ => return Err(document.wrong("kind", "sdk, java or broadcast")),
        };
        let state = match codec::text(&document, "state")?.as_str() {
            "draining" => GroupState::Draining,
            "moved" => GroupState::Moved,
            "skipped" => GroupState::Skipped,
            _ => return Err(document.wrong("state", "draining, moved or skipped")),
        };
        Ok(Some(Self {
            id: codec::text(&document, "id")?,
            kind,
            start_at: codec::offsets(&document, "startAt")?,
            from_at: codec::known_offsets(&document, "fromAt")?,
            state,
            others: OtherFields::of(&document, KNOWN),
        }))
    }

    /// Returns whether the group had run on the source before the migration. Java consumers commit nothing
    /// until they have handled a record, so their group counts even without offsets.
    pub(crate) fn had_started(&self) -> bool {
        self.kind == GroupKind::Java || self.from_at.iter().any(Option::is_some)
    }

    /// Returns whether the group is known not to have run before the migration. The offsets on the source of
    /// a failover are unknown, and a skipped group has given up what it had not read.
    pub(crate) fn had_never_run(&self) -> bool {
        !self.from_at.is_empty() && !self.had_started() && self.state != GroupState::Skipped
    }

    /// Encodes the znode's data.
    pub fn encode(&self) -> Bytes {
        let kind = match self.kind {
            GroupKind::Sdk => "sdk",
            GroupKind::Java => "java",
            GroupKind::Broadcast => "broadcast",
        };
        let state = match self.state {
            GroupState::Draining => "draining",
            GroupState::Moved => "moved",
            GroupState::Skipped => "skipped",
        };
        NodeWriter::new()
            .put("id", self.id.as_str())
            .put("kind", kind)
            .put("startAt", self.start_at.clone())
            .put("fromAt", self.from_at.clone())
            .put("state", state)
            .finish(&self.others)
    }
}
