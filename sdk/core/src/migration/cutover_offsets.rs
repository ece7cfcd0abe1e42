//! The offsets of a move, and those of moves that have ended.

use bytes::Bytes;

use super::codec::{self, OtherFields, Writing};
use crate::metadata::{
    MetaError,
    json_tree::{Value, object},
    name::ClusterName,
};

const KNOWN: &[&str] = &["schema", "id", "drainTo", "finalTo", "baseStart"];

/// Where the present move divides the topic's two clusters: the node `<R>/offsets`. Offsets stand at the place of their
/// partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct CutoverOffsets {
    /// The move that they belong to. Marks of another move say nothing.
    pub id: String,
    /// Written at the flip: groups handle `from` up to here (exclusive) before they move. Empty before.
    pub drain_to: Vec<i64>,
    /// Written when the cluster left behind is closed: its final end (exclusive). Empty before.
    pub final_to: Vec<i64>,
    /// The end of `to` when the move was created, or at the cutover of a history copy: where a group that comes later begins.
    pub base_start: Vec<i64>,
    /// Fields that this version does not know.
    pub others: OtherFields,
}

impl CutoverOffsets {
    /// Reads the node's data; `None` if it is empty.
    ///
    /// # Errors
    /// [`MetaError`] with the path and field.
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

    /// The data to write.
    pub fn encode(&self) -> Bytes {
        Writing::new()
            .put("id", self.id.as_str())
            .put("drainTo", self.drain_to.clone())
            .put("finalTo", self.final_to.clone())
            .put("baseStart", self.base_start.clone())
            .finish(&self.others)
    }
}

/// Marks of moves that have ended, oldest first: the node `<R>/history`. A reader that takes its partitions itself, and
/// comes back after its topic has moved, finds here up to where the cluster that it was on has to be read first.
///
/// Bounded by [`MAX_MOVES`](Self::MAX_MOVES) and [`MAX_BYTES`](Self::MAX_BYTES); the oldest go first. The record itself
/// keeps only how each move ended, so that it stays small however many partitions the topic has.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct History {
    /// The moves.
    pub moves: Vec<PastCutoverOffsets>,
}

/// The marks of one move that has ended with the topic on `to`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PastCutoverOffsets {
    /// The move.
    pub id: String,
    /// The cluster that was left.
    pub from: ClusterName,
    /// The cluster that the topic went to.
    pub to: ClusterName,
    /// See [`CutoverOffsets::drain_to`]; empty if the source was dead.
    pub drain_to: Vec<i64>,
    /// See [`CutoverOffsets::final_to`]; empty if the operator ended the move without.
    pub final_to: Vec<i64>,
    /// See [`CutoverOffsets::base_start`].
    pub base_start: Vec<i64>,
}

impl History {
    /// The most moves kept.
    pub const MAX_MOVES: usize = 8;
    /// The most bytes of data, as far as more than one move is kept.
    pub const MAX_BYTES: usize = 128 * 1024;

    /// Reads the node's data; `None` if it is empty. Entries of a form that is not known here are passed over.
    ///
    /// # Errors
    /// [`MetaError`] with the path and field.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = codec::open(path, data)? else { return Ok(None) };
        let entries = document.value("moves").and_then(Value::as_array).into_iter().flatten();
        Ok(Some(Self { moves: entries.filter_map(PastCutoverOffsets::read).collect() }))
    }

    /// The data to write.
    pub fn encode(&self) -> Bytes {
        let moves: Vec<Value> = self.moves.iter().map(PastCutoverOffsets::to_value).collect();
        Writing::new().put("moves", moves).finish(&OtherFields::default())
    }

    /// The same with one more move, and without the oldest as far as the bounds ask for it.
    #[must_use]
    pub fn with(&self, ended: PastCutoverOffsets) -> Self {
        let mut moves: Vec<_> = self.moves.iter().filter(|past| past.id != ended.id).cloned().collect();
        moves.push(ended);
        moves.drain(..moves.len().saturating_sub(Self::MAX_MOVES));
        let mut history = Self { moves };
        while history.moves.len() > 1 && history.encode().len() > Self::MAX_BYTES {
            history.moves.remove(0);
        }
        history
    }

    /// The move by which the topic last left `cluster`, if it is still known.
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
