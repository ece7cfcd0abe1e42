//! What a move has fixed for one group.

use bytes::Bytes;

use super::codec::{self, OtherFields, Writing};
use crate::metadata::MetaError;

const KNOWN: &[&str] = &["schema", "id", "kind", "startAt", "fromAt", "state"];

/// What the present move has fixed for one group: the node `<R>/g-<group>`. Offsets stand at the place of their
/// partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GroupRecord {
    /// The move. A part of another move says nothing.
    pub id: String,
    /// What kind of members it had when the move was created.
    pub kind: GroupKind,
    /// Where the group begins on `to`, for every partition there: its own valid position from an earlier stay, else
    /// the end before the move. Written once for each move and never changed. With a history copy it is
    /// the end of the copy, and is written at the cutover.
    pub start_at: Vec<i64>,
    /// Its position on `from` when the move was created, where it had one: stands in for a commit that the broker has
    /// forgotten.
    pub from_at: Vec<Option<i64>>,
    /// How far it is.
    pub state: GroupState,
    /// Fields that this version does not know.
    pub others: OtherFields,
}

/// What kind of members a group has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GroupKind {
    /// At least one of this SDK, speaking the protocol of moves; or none at all.
    Sdk,
    /// Only others: ZMS's Java clients, or an SDK from before the protocol.
    Java,
    /// Every member gets every message and keeps its own position.
    Broadcast,
}

/// How far a group is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GroupState {
    /// On `from`.
    Draining,
    /// On `to`, having handled `from` up to its marks.
    Moved,
    /// On `to`, because an operator said so.
    Skipped,
}

impl GroupRecord {
    /// Reads the node's data; `None` if it is empty. An unknown kind or state is an error: who reads on would guess.
    ///
    /// # Errors
    /// [`MetaError`] with the path and field.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        if let Some(guard) = super::guard::parse(data) {
            return Ok(Some(guard));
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

    /// The data to write.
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
        Writing::new()
            .put("id", self.id.as_str())
            .put("kind", kind)
            .put("startAt", self.start_at.clone())
            .put("fromAt", self.from_at.clone())
            .put("state", state)
            .finish(&self.others)
    }
}
