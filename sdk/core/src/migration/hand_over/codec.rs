//! The znode of a plain group.

use bytes::Bytes;

use super::{Backlog, PlainGroup, Position, Start};
use crate::{
    metadata::{
        MetaError,
        json_tree::{Value, object},
        name::{ClusterName, TopicName},
        path,
    },
    migration::codec::{self, NodeWriter, OtherFields},
};

const PREFIX: &str = "p-";
const KNOWN: &[&str] = &[
    "schema",
    "name",
    "topics",
    "streams",
    "runsOn",
    "dismissed",
    "current",
    "former",
    "prepared",
    "preparedFor",
    "migration",
    "expired",
];
const BACKLOGS: [(Backlog, &str); 3] =
    [(Backlog::Open, "open"), (Backlog::Read, "read"), (Backlog::Dismissed, "dismissed")];
/// [`Start::Committed`] is stored as its time.
const STARTS: [(Start, &str); 6] = [
    (Start::Missing, "missing"),
    (Start::AfterCopy, "afterCopy"),
    (Start::Kept, "kept"),
    (Start::Unrecorded, "unrecorded"),
    (Start::Used, "used"),
    (Start::Bypassed, "bypassed"),
];

impl PlainGroup {
    /// Returns the path of a group's node. Brokers accept any character in the name, so it is percent-encoded.
    pub fn path(topic: &TopicName, name: &str) -> String {
        let encode = |byte: u8| {
            let is_plain = byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            if is_plain { char::from(byte).to_string() } else { format!("%{byte:02X}") }
        };
        format!("{}/{PREFIX}{}", path::migration(topic), name.bytes().map(encode).collect::<String>())
    }

    /// Returns whether a child of a migration record is the node of a plain group.
    pub fn is_node(child: &str) -> bool {
        child.starts_with(PREFIX)
    }

    /// Parses the znode's data. Returns `None` if it is empty.
    ///
    /// # Errors
    /// Returns a [`MetaError`] that names the path and the invalid field.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = codec::open(path, data)? else { return Ok(None) };
        let list = |field| document.value(field).and_then(Value::as_array).into_iter().flatten();
        let flag = |field| document.value(field).and_then(Value::as_bool).unwrap_or_default();
        let position = |field, value: Option<&Value>| {
            value.and_then(Position::read).ok_or_else(|| document.wrong(field, "a position on a cluster"))
        };
        let prepared = document.value("prepared").map(|it| position("prepared", Some(it))).transpose()?;
        let runs_on = ClusterName::new(codec::text(&document, "runsOn")?);
        Ok(Some(Self {
            name: codec::text(&document, "name")?,
            topics: list("topics").filter_map(Value::as_str).map(str::to_owned).collect(),
            has_streams_protocol: flag("streams"),
            runs_on: runs_on.map_err(|_| document.wrong("runsOn", "a cluster name"))?,
            is_dismissed: flag("dismissed"),
            current: position("current", document.value("current"))?,
            former: list("former").map(|it| position("former", Some(it))).collect::<Result<_, _>>()?,
            prepared: Some(codec::text(&document, "preparedFor")?).zip(prepared),
            migration: codec::text(&document, "migration")?,
            expired: document.value("expired").and_then(Value::as_u64).unwrap_or_default(),
            others: OtherFields::of(&document, KNOWN),
        }))
    }

    /// Encodes the znode's data.
    pub fn encode(&self) -> Bytes {
        NodeWriter::new()
            .put("name", self.name.as_str())
            .put("topics", self.topics.iter().cloned().collect::<Vec<_>>())
            .put("streams", self.has_streams_protocol)
            .put("runsOn", self.runs_on.as_str())
            .put("dismissed", self.is_dismissed)
            .put("current", self.current.to_value())
            .put("former", self.former.iter().map(Position::to_value).collect::<Vec<_>>())
            .put_some("prepared", self.prepared.as_ref().map(|(_, position)| position.to_value()))
            .put_some("preparedFor", self.prepared.as_ref().map(|(id, _)| id.as_str()))
            .put("migration", self.migration.as_str())
            .put("expired", self.expired)
            .finish(&self.others)
    }
}

impl Position {
    fn to_value(&self) -> Value {
        let start = match self.start {
            Start::Committed(at_ms) => Value::from(at_ms),
            start => STARTS.iter().find(|it| it.0 == start).map(|it| it.1).into(),
        };
        object!({
            "cluster": self.cluster.as_str(),
            "next": self.next.clone(),
            "start": start,
            "backlog": BACKLOGS.iter().find(|it| it.0 == self.backlog).map(|it| it.1),
            "since": self.since_ms,
            "used": self.was_used,
            "seen": self.seen.clone(),
            "outdated": self.is_outdated,
        })
    }

    fn read(value: &Value) -> Option<Self> {
        let text = |field| value.get(field)?.as_str();
        let named_start = || Some(STARTS.iter().find(|it| Some(it.1) == text("start"))?.0);
        Some(Self {
            cluster: ClusterName::new(text("cluster")?).ok()?,
            next: value.get("next")?.as_array()?.iter().map(Value::as_i64).collect::<Option<_>>()?,
            start: value.get("start")?.as_u64().map(Start::Committed).or_else(named_start)?,
            backlog: BACKLOGS.iter().find(|it| Some(it.1) == text("backlog"))?.0,
            since_ms: value.get("since")?.as_u64()?,
            was_used: value.get("used")?.as_bool()?,
            seen: value.get("seen")?.as_array()?.iter().map(Value::as_i64).collect(),
            is_outdated: value.get("outdated")?.as_bool()?,
        })
    }
}
