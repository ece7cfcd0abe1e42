//! The offsets that delimit the current migration.

use bytes::Bytes;

use super::codec::{self, NodeWriter, OtherFields};
use crate::metadata::MetaError;

const KNOWN: &[&str] = &["schema", "id", "drainTo", "finalTo", "baseStart"];

/// The offsets at which the current migration divides the topic, indexed by partition. Stored at `<record>/offsets`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct CutoverOffsets {
    /// The migration id. Offsets of another migration must be ignored.
    pub id: String,
    /// The cutover offsets, exclusive. Groups consume the source up to here before they switch. Empty before
    /// the cutover.
    pub drain_to: Vec<i64>,
    /// The old cluster's final offsets, exclusive. Empty until that cluster is closed.
    pub final_to: Vec<i64>,
    /// The start offsets for groups that are created later: the target's log end offsets when the migration
    /// started or, with a history copy, at the cutover.
    pub base_start: Vec<i64>,
    /// Fields that this version does not know.
    pub others: OtherFields,
}

impl CutoverOffsets {
    /// Parses the znode's data. Returns `None` if it is empty.
    ///
    /// # Errors
    /// Returns a [`MetaError`] that names the path and the invalid field.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = codec::open(path, data)? else { return Ok(None) };
        Ok(Some(Self {
            id: codec::text(&document, "id")?,
            drain_to: codec::offsets(&document, "drainTo")?,
            final_to: codec::offsets(&document, "finalTo")?,
            base_start: codec::offsets(&document, "baseStart")?,
            others: OtherFields::of(&document, KNOWN),
        }))
    }

    /// Encodes the znode's data.
    pub fn encode(&self) -> Bytes {
        NodeWriter::new()
            .put("id", self.id.as_str())
            .put("drainTo", self.drain_to.clone())
            .put("finalTo", self.final_to.clone())
            .put("baseStart", self.base_start.clone())
            .finish(&self.others)
    }
}
