//! The znodes of a plain group and of a share group.

use bytes::Bytes;

use super::{Backlog, PlainGroup, Position, ShareGroup, Start, Stay, share_group::Presence};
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
    "neverCommits",
    "loadsHistory",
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

const SHARE_PREFIX: &str = "s-";
const SHARE_KNOWN: &[&str] =
    &["schema", "name", "foundOn", "unread", "home", "presence", "mayHaveFollowed", "givenUp", "migration"];
const PRESENCES: [(Presence, &str); 3] =
    [(Presence::Absent, "absent"), (Presence::Listed, "listed"), (Presence::Dismissed, "dismissed")];

/// Brokers accept any character in a group's name, so it is percent-encoded.
fn node_path(topic: &TopicName, prefix: &str, name: &str) -> String {
    let encode = |byte: u8| {
        let is_plain = byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if is_plain { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    format!("{}/{prefix}{}", path::migration(topic), name.bytes().map(encode).collect::<String>())
}

impl PlainGroup {
    /// Returns the path of a group's node.
    pub fn path(topic: &TopicName, name: &str) -> String {
        node_path(topic, PREFIX, name)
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
        let mut group = Self {
            name: codec::text(&document, "name")?,
            topics: list("topics").filter_map(Value::as_str).map(str::to_owned).collect(),
            has_streams_protocol: flag("streams"),
            never_commits: flag("neverCommits"),
            loads_history: document.value("loadsHistory").and_then(Value::as_bool),
            runs_on: runs_on.map_err(|_| document.wrong("runsOn", "a cluster name"))?,
            is_dismissed: flag("dismissed"),
            current: position("current", document.value("current"))?,
            former: list("former").map(|it| position("former", Some(it))).collect::<Result<_, _>>()?,
            prepared: Some(codec::text(&document, "preparedFor")?).zip(prepared),
            migration: codec::text(&document, "migration")?,
            expired: document.value("expired").and_then(Value::as_u64).unwrap_or_default(),
            others: OtherFields::of(&document, KNOWN),
        };
        if document.value("neverCommits").is_none() {
            // Version 0.1.4 keeps the group's own commits in `seen`, and nothing else.
            let has_committed = group.positions().any(|it| it.seen.iter().any(Option::is_some));
            group.never_commits = !has_committed;
        }
        let prepared = group.prepared.iter_mut().map(|(_, position)| position);
        for position in prepared.chain([&mut group.current]).chain(&mut group.former) {
            let seen = position.with_start_offsets(&position.seen);
            if seen != position.seen {
                position.stored_seen = Some(std::mem::replace(&mut position.seen, seen));
            }
        }
        Ok(Some(group))
    }

    /// Encodes the znode's data.
    pub fn encode(&self) -> Bytes {
        NodeWriter::new()
            .put("name", self.name.as_str())
            .put("topics", self.topics.iter().cloned().collect::<Vec<_>>())
            .put("streams", self.has_streams_protocol)
            .put("neverCommits", self.never_commits)
            .put_some("loadsHistory", self.loads_history)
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
    /// Completes the offsets that were `seen`. Version 0.1.4 has stored them without the start offsets.
    fn with_start_offsets(&self, seen: &[Option<i64>]) -> Vec<Option<i64>> {
        let mut seen = seen.to_vec();
        if let Start::Committed(_) = self.start {
            seen.resize(seen.len().max(self.next.len()), None);
            for (seen, start) in seen.iter_mut().zip(&self.next) {
                seen.get_or_insert(*start);
            }
        }
        seen
    }

    fn to_value(&self) -> Value {
        let unchanged =
            self.stored_seen.as_ref().filter(|stored| self.with_start_offsets(stored) == self.seen);
        let start = match self.start {
            Start::Committed(at_ms) => Value::from(at_ms),
            start => STARTS.iter().find(|it| it.0 == start).map(|it| it.1).into(),
        };
        let mut value = object!({
            "cluster": self.cluster.as_str(),
            "next": self.next.clone(),
            "start": start,
            "backlog": BACKLOGS.iter().find(|it| it.0 == self.backlog).map(|it| it.1),
            "since": self.since_ms,
            "used": self.was_used,
            "seen": unchanged.unwrap_or(&self.seen).clone(),
            "outdated": self.is_outdated,
        });
        if let Value::Object(fields) = &mut value {
            fields.extend(self.has_lost_commits.then(|| ("lost".to_owned(), true.into())));
            fields.extend((self.renewed_ms > 0).then(|| ("renewed".to_owned(), self.renewed_ms.into())));
        }
        value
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
            has_lost_commits: value.get("lost").and_then(Value::as_bool).unwrap_or_default(),
            renewed_ms: value.get("renewed").and_then(Value::as_u64).unwrap_or_default(),
            stored_seen: None,
        })
    }
}

impl ShareGroup {
    /// Returns the path of a group's node.
    pub fn path(topic: &TopicName, name: &str) -> String {
        node_path(topic, SHARE_PREFIX, name)
    }

    /// Returns whether a child of a migration record is the node of a share group.
    pub fn is_node(child: &str) -> bool {
        child.starts_with(SHARE_PREFIX)
    }

    /// Parses the znode's data. Returns `None` if it is empty.
    ///
    /// # Errors
    /// Returns a [`MetaError`] that names the path and the invalid field.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = codec::open(path, data)? else { return Ok(None) };
        let list = |field| {
            document.value(field).and_then(Value::as_array).ok_or_else(|| document.wrong(field, "an array"))
        };
        let cluster = |field, value: Option<&Value>| {
            let name = value.and_then(Value::as_str).and_then(|name| ClusterName::new(name).ok());
            name.ok_or_else(|| document.wrong(field, "a cluster name"))
        };
        let stay = |value| Stay::read(value).ok_or_else(|| document.wrong("unread", "a list of copies"));
        let presence = codec::text(&document, "presence")?;
        let presence = PRESENCES.iter().find(|(_, name)| *name == presence);
        Ok(Some(Self {
            name: codec::text(&document, "name")?,
            found_on: cluster("foundOn", document.value("foundOn"))?,
            unread: list("unread")?.iter().map(stay).collect::<Result<_, _>>()?,
            home: cluster("home", document.value("home"))?,
            presence: presence.ok_or_else(|| document.wrong("presence", "absent, listed or dismissed"))?.0,
            may_have_followed: document.value("mayHaveFollowed").and_then(Value::as_bool).unwrap_or(true),
            given_up: list("givenUp")?
                .iter()
                .map(|name| cluster("givenUp", Some(name)))
                .collect::<Result<_, _>>()?,
            migration: codec::text(&document, "migration")?,
            others: OtherFields::of(&document, SHARE_KNOWN),
        }))
    }

    /// Encodes the znode's data.
    pub fn encode(&self) -> Bytes {
        let presence = PRESENCES.iter().find(|(presence, _)| *presence == self.presence);
        NodeWriter::new()
            .put("name", self.name.as_str())
            .put("foundOn", self.found_on.as_str())
            .put("unread", self.unread.iter().map(Stay::to_value).collect::<Vec<_>>())
            .put("home", self.home.as_str())
            .put("presence", presence.map(|(_, name)| *name))
            .put("mayHaveFollowed", self.may_have_followed)
            .put("givenUp", self.given_up.iter().map(ClusterName::as_str).collect::<Vec<_>>())
            .put("migration", self.migration.as_str())
            .finish(&self.others)
    }
}

impl Stay {
    fn to_value(&self) -> Value {
        object!({ "cluster": self.cluster.as_str(), "start": self.start.clone() })
    }

    fn read(value: &Value) -> Option<Self> {
        let start = match value.get("start").filter(|start| !start.is_null()) {
            Some(start) => Some(start.as_array()?.iter().map(Value::as_i64).collect::<Option<_>>()?),
            None => None,
        };
        Some(Self { cluster: ClusterName::new(value.get("cluster")?.as_str()?).ok()?, start })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_offsets_that_version_0_1_4_has_committed_count_as_seen() {
        let data = br#"{"schema":1,"name":"g","runsOn":"a","current":{"cluster":"b","next":[3,5],"start":17,
            "backlog":"open","since":1,"used":false,"seen":[],"outdated":false}}"#;
        let group = PlainGroup::parse("/", data).unwrap().unwrap();
        assert_eq!(group.current.seen, [Some(3), Some(5)]);
        assert!(group.never_commits);
        assert!(String::from_utf8_lossy(&group.encode()).contains(r#""seen":[]"#));
    }
}
