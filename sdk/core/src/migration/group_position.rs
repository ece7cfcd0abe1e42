//! The place in a topic's history at which an operator has put a group.

use bytes::Bytes;

use super::codec::{self, NodeWriter, OtherFields};
use crate::metadata::{MetaError, json_tree::Value};

/// The earliest [stay](crate::routing::history::Stay) that a group reads, stored at `<record>/r-<group>`.
///
/// The brokers keep a group's offsets for each cluster, and those alone do not tell a group that was reset
/// into an earlier stay from one that has finished it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GroupPosition {
    /// The id of the stay.
    pub stay: String,
    /// The id of the stay that the group's route led to at that time.
    pub set_in: String,
    /// Set if the operator has given up the group's unread records of earlier stays. It is the version of the
    /// group's entry at that time, so that running members do not apply the decision to a later switch.
    pub given_up_at: Option<i32>,
}

impl GroupPosition {
    /// Parses the znode's data. Returns `None` if it is empty.
    ///
    /// # Errors
    /// Returns a [`MetaError`] that names the path and the invalid field.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = codec::open(path, data)? else { return Ok(None) };
        let version = |value: &Value| value.as_i64().and_then(|version| i32::try_from(version).ok());
        let given_up_at = document
            .value("givenUpAt")
            .map(|value| version(value).ok_or_else(|| document.wrong("givenUpAt", "a version")));
        Ok(Some(Self {
            stay: codec::text(&document, "stay")?,
            set_in: codec::text(&document, "setIn")?,
            given_up_at: given_up_at.transpose()?,
        }))
    }

    /// Encodes the znode's data.
    pub fn encode(&self) -> Bytes {
        NodeWriter::new()
            .put("stay", self.stay.as_str())
            .put("setIn", self.set_in.as_str())
            .put_some("givenUpAt", self.given_up_at.map(i64::from))
            .finish(&OtherFields::default())
    }
}
