//! The stored list of a topic's past changes of cluster.

use bytes::Bytes;

use super::codec::{self, NodeWriter, OtherFields};
use crate::metadata::{
    MetaError,
    json_tree::{Value, object},
    name::ClusterName,
};

/// The offsets of completed migrations, stored at `<record>/history`.
///
/// A consumer with manual assignment that restarts after a migration looks up here how far it must read its previous
/// cluster. The offsets are kept out of the record so that its size does not depend on the partition count. The oldest
/// entries are evicted beyond [`MAX_MOVES`](Self::MAX_MOVES) or [`MAX_BYTES`](Self::MAX_BYTES).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct History {
    /// The migrations, oldest first.
    pub moves: Vec<PastCutoverOffsets>,
}

/// The offsets of one completed migration.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PastCutoverOffsets {
    /// The migration id.
    pub id: String,
    /// The source cluster.
    pub from: ClusterName,
    /// The target cluster.
    pub to: ClusterName,
    /// See [`drain_to`](super::CutoverOffsets::drain_to); empty if the source was dead.
    pub drain_to: Vec<i64>,
    /// See [`final_to`](super::CutoverOffsets::final_to); empty if the operator ended the migration without them.
    pub final_to: Vec<i64>,
    /// See [`base_start`](super::CutoverOffsets::base_start).
    pub base_start: Vec<i64>,
}

impl History {
    /// The maximum number of migrations kept.
    pub const MAX_MOVES: usize = 8;
    /// The maximum encoded size. The latest migration is kept even if it is larger.
    pub const MAX_BYTES: usize = 128 * 1024;

    /// Parses the znode's data, skipping entries of unknown form. Returns `None` if it is empty.
    ///
    /// # Errors
    /// Returns a [`MetaError`] that names the path and the invalid field.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = codec::open(path, data)? else { return Ok(None) };
        let entries = document.value("moves").and_then(Value::as_array).into_iter().flatten();
        Ok(Some(Self { moves: entries.filter_map(PastCutoverOffsets::read).collect() }))
    }

    /// Encodes the znode's data.
    pub fn encode(&self) -> Bytes {
        let entries: Vec<Value> = self.moves.iter().map(PastCutoverOffsets::to_value).collect();
        NodeWriter::new().put("moves", entries).finish(&OtherFields::default())
    }

    /// Returns the history with `ended` appended and the oldest entries evicted as needed.
    #[must_use]
    pub fn with(&self, ended: PastCutoverOffsets) -> Self {
        let mut entries: Vec<_> = self.moves.iter().filter(|past| past.id != ended.id).cloned().collect();
        entries.push(ended);
        entries.drain(..entries.len().saturating_sub(Self::MAX_MOVES));
        let mut history = Self { moves: entries };
        while history.moves.len() > 1 && history.encode().len() > Self::MAX_BYTES {
            history.moves.remove(0);
        }
        history
    }

    /// Returns the latest known migration away from `cluster`.
    pub fn left(&self, cluster: &ClusterName) -> Option<&PastCutoverOffsets> {
        self.moves.iter().rev().find(|past| past.from == *cluster)
    }
}

impl PastCutoverOffsets {
    fn to_value(&self) -> Value {
        object!({
            "id": self.id.as_str(),
            "from": self.from.as_str(),
            "to": self.to.as_str(),
            "drainTo": self.drain_to.clone(),
            "finalTo": self.final_to.clone(),
            "baseStart": self.base_start.clone(),
        })
    }

    fn read(value: &Value) -> Option<Self> {
        let text = |field: &str| value.get(field)?.as_str();
        let offsets =
            |field: &str| value.get(field)?.as_array()?.iter().map(Value::as_i64).collect::<Option<_>>();
        Some(Self {
            id: text("id")?.to_owned(),
            from: ClusterName::new(text("from")?).ok()?,
            to: ClusterName::new(text("to")?).ok()?,
            drain_to: offsets("drainTo")?,
            final_to: offsets("finalTo")?,
            base_start: offsets("baseStart")?,
        })
    }
}
