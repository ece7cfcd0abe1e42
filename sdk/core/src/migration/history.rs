//! The stored list of a topic's past changes of cluster.

use bytes::Bytes;

use super::codec::{self, NodeWriter, OtherFields};
use crate::metadata::{
    MetaError,
    json_tree::{Value, object},
    name::ClusterName,
};

/// The completed migrations and the manual switches of a topic, stored at `<record>/history`.
///
/// Readers derive the topic's [stays](crate::routing::history) from it. The offsets are kept out of the
/// record so that its size does not depend on the partition count. The oldest entries are evicted beyond
/// [`MAX_MOVES`](Self::MAX_MOVES) or [`MAX_BYTES`](Self::MAX_BYTES).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct History {
    /// The migrations, oldest first.
    pub moves: Vec<PastCutoverOffsets>,
    /// The manual switches, oldest first. They have a list of their own, because release 0.1.5 takes every
    /// entry of `moves` for a migration, whose source its groups have finished.
    pub switches: Vec<ManualSwitch>,
}

/// A change of the cluster that producers send to, without a migration.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ManualSwitch {
    /// A random id, which is a valid [`StartTag`](crate::consumer::commit_metadata::StartTag).
    pub id: String,
    /// The id of the last migration before the switch. Empty if there was none.
    pub after: String,
    /// The cluster that producers have left.
    pub from: ClusterName,
    /// The cluster that they have gone to.
    pub to: ClusterName,
    /// The log end offsets on `to` just before the switch. Empty if they were not read.
    pub start: Vec<i64>,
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
    /// See [`final_to`](super::CutoverOffsets::final_to); empty if the operator ended the migration without
    /// them.
    pub final_to: Vec<i64>,
    /// See [`base_start`](super::CutoverOffsets::base_start).
    pub base_start: Vec<i64>,
    /// Whether the migration has copied the source's records to the target. Release 0.1.5 does not store
    /// this.
    pub is_copied: Option<bool>,
    /// When the source's retention has passed for all its records, in Unix milliseconds. `None` if it keeps
    /// records without a time limit, or if its settings were not read.
    pub expires_at_ms: Option<u64>,
}

impl History {
    /// The maximum number of migrations kept, and that of switches. Readers miss the records of a forgotten
    /// stay, so this covers two months of nightly moves.
    pub const MAX_MOVES: usize = 64;
    /// The maximum encoded size. The latest migration is kept even if it is larger.
    pub const MAX_BYTES: usize = 128 * 1024;

    /// Parses the znode's data, skipping entries of unknown form. Returns `None` if it is empty.
    ///
    /// # Errors
    /// Returns a [`MetaError`] that names the path and the invalid field.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = codec::open(path, data)? else { return Ok(None) };
        let entries = |field| document.value(field).and_then(Value::as_array).into_iter().flatten();
        Ok(Some(Self {
            moves: entries("moves").filter_map(PastCutoverOffsets::read).collect(),
            switches: entries("switches").filter_map(ManualSwitch::read).collect(),
        }))
    }

    /// Encodes the znode's data.
    pub fn encode(&self) -> Bytes {
        let moves: Vec<Value> = self.moves.iter().map(PastCutoverOffsets::to_value).collect();
        let switches: Vec<Value> = self.switches.iter().map(ManualSwitch::to_value).collect();
        NodeWriter::new()
            .put("moves", moves)
            .put_some("switches", (!switches.is_empty()).then_some(switches))
            .finish(&OtherFields::default())
    }

    /// Returns the history with `ended` appended and the oldest entries evicted as needed.
    #[must_use]
    pub fn with(&self, ended: PastCutoverOffsets) -> Self {
        let mut history = self.clone();
        history.moves.retain(|past| past.id != ended.id);
        history.moves.push(ended);
        history.bounded()
    }

    /// Returns the history with a switch appended and the oldest entries evicted as needed.
    #[must_use]
    pub fn with_switch(&self, id: String, from: ClusterName, to: ClusterName, start: Vec<i64>) -> Self {
        let after = self.moves.last().map_or_default(|past| past.id.clone());
        let mut history = self.clone();
        history.switches.push(ManualSwitch { id, after, from, to, start });
        history.bounded()
    }

    fn bounded(mut self) -> Self {
        self.moves.drain(..self.moves.len().saturating_sub(Self::MAX_MOVES));
        self.switches.drain(..self.switches.len().saturating_sub(Self::MAX_MOVES));
        while self.moves.len() > 1 && self.encode().len() > Self::MAX_BYTES {
            self.moves.remove(0);
        }
        while self.switches.len() > 1 && self.encode().len() > Self::MAX_BYTES {
            self.switches.remove(0);
        }
        self
    }

    /// Returns the latest known migration away from `cluster`.
    pub fn left(&self, cluster: &ClusterName) -> Option<&PastCutoverOffsets> {
        self.moves.iter().rev().find(|past| past.from == *cluster)
    }
}

impl PastCutoverOffsets {
    fn to_value(&self) -> Value {
        let mut value = object!({
            "id": self.id.as_str(),
            "from": self.from.as_str(),
            "to": self.to.as_str(),
            "drainTo": self.drain_to.clone(),
            "finalTo": self.final_to.clone(),
            "baseStart": self.base_start.clone(),
        });
        if let Value::Object(fields) = &mut value {
            fields.extend(self.is_copied.map(|it| ("copied".to_owned(), it.into())));
            fields.extend(self.expires_at_ms.map(|it| ("expiresAt".to_owned(), it.into())));
        }
        value
    }

    fn read(value: &Value) -> Option<Self> {
        Some(Self {
            id: text(value, "id")?,
            from: cluster(value, "from")?,
            to: cluster(value, "to")?,
            drain_to: offsets(value, "drainTo")?,
            final_to: offsets(value, "finalTo")?,
            base_start: offsets(value, "baseStart")?,
            is_copied: value.get("copied").and_then(Value::as_bool),
            expires_at_ms: value.get("expiresAt").and_then(Value::as_u64),
        })
    }
}

impl ManualSwitch {
    fn to_value(&self) -> Value {
        object!({
            "id": self.id.as_str(),
            "after": self.after.as_str(),
            "from": self.from.as_str(),
            "to": self.to.as_str(),
            "start": self.start.clone(),
        })
    }

    fn read(value: &Value) -> Option<Self> {
        Some(Self {
            id: text(value, "id")?,
            after: text(value, "after")?,
            from: cluster(value, "from")?,
            to: cluster(value, "to")?,
            start: offsets(value, "start")?,
        })
    }
}

fn text(value: &Value, field: &str) -> Option<String> {
    Some(value.get(field)?.as_str()?.to_owned())
}

fn cluster(value: &Value, field: &str) -> Option<ClusterName> {
    ClusterName::new(text(value, field)?).ok()
}

fn offsets(value: &Value, field: &str) -> Option<Vec<i64>> {
    value.get(field)?.as_array()?.iter().map(Value::as_i64).collect()
}
