//! The record of a topic's present or last move: the node `/zms/migration/<topic>`, R for short.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    Mode, Phase, SCHEMA,
    codec::{OtherFields, Writing},
};
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::{
        Document, Key, MetaError,
        json_tree::{Value, object},
        name::ClusterName,
    },
};

const ID: Key = Key { properties: "id", json: &["id"] };
const PHASE: Key = Key { properties: "phase", json: &["phase"] };
const MODE: Key = Key { properties: "mode", json: &["mode"] };
const ROUND: Key = Key { properties: "round", json: &["round"] };
const FROM: Key = Key { properties: "from", json: &["from"] };
const TO: Key = Key { properties: "to", json: &["to"] };
const FROM_KAFKA_ID: Key = Key { properties: "fromKafkaId", json: &["fromKafkaId"] };
const TO_KAFKA_ID: Key = Key { properties: "toKafkaId", json: &["toKafkaId"] };
const TOPIC_VERSION: Key = Key { properties: "topicVersion", json: &["topicVersion"] };
const TAIL: Key = Key { properties: "tail", json: &["tail"] };
const WAS_CLOSED: Key = Key { properties: "wasClosed", json: &["wasClosed"] };
const LEGACY: Key = Key { properties: "legacy", json: &["legacy"] };
const HOLD_LIMIT_MS: Key = Key { properties: "holdLimitMs", json: &["holdLimitMs"] };
const COORDINATOR: Key = Key { properties: "coordinator", json: &["coordinator"] };
const STARTED_AT_MS: Key = Key { properties: "startedAt", json: &["startedAt"] };
const TOUCHED: Key = Key { properties: "touched", json: &["touched"] };
const KNOWN: &[&str] = &[
    "schema",
    "id",
    "phase",
    "mode",
    "round",
    "from",
    "to",
    "fromKafkaId",
    "toKafkaId",
    "topicVersion",
    "tail",
    "closed",
    "wasClosed",
    "legacy",
    "holdLimitMs",
    "coordinator",
    "startedAt",
    "touched",
    "history",
];

/// The record of a topic's present or last move.
///
/// It is never deleted once it exists, so that its version only grows and no write meant for one move can take effect
/// on another. Clients that only follow it read it by [`parse`](Self::parse) and ask where things go by
/// [`producer_route`](super::producer_route) and [`member_plan`](super::member_plan).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Record {
    /// The move's id, a [`StartTag`]; empty if the record names none.
    pub id: String,
    /// How far it is.
    pub phase: Phase,
    /// What it promises.
    pub mode: Mode,
    /// Counts fences within the move.
    pub round: u64,
    /// The cluster that the topic leaves.
    pub from: Option<ClusterName>,
    /// The cluster that it goes to.
    pub to: Option<ClusterName>,
    /// Kafka's own id of `from`, if known.
    pub from_kafka_id: Option<String>,
    /// Kafka's own id of `to`, if known.
    pub to_kafka_id: Option<String>,
    /// The version of the topic's node that the move goes by: as read when the move was created, and one more after
    /// the flip. Another version means that somebody else wrote the topic.
    pub topic_version: i32,
    /// In [`Phase::Closing`], the cluster that is being closed.
    pub tail: Option<ClusterName>,
    /// What is closed for writes at the brokers.
    pub closed: ClosedCluster,
    /// `to` was closed when the move was created: the topic comes back to a cluster that it has left before.
    pub was_closed: bool,
    /// The operator accepts that Java producers send without acknowledging anything.
    pub legacy: bool,
    /// How long a producer holds sends in one fence at most, in milliseconds; 0: as this version does by default.
    pub hold_limit_ms: u64,
    /// Who coordinates, for people.
    pub coordinator: String,
    /// When the move was created, in milliseconds since the Unix epoch by the coordinator's clock; for people.
    pub started_at_ms: u64,
    /// In [`Phase::Closing`]: the nodes of the topic and its groups were written once more, as they are.
    pub touched: bool,
    /// Moves of this topic that have ended, oldest first, at most [`MAX_PAST`](Self::MAX_PAST). Their offsets stand in
    /// [`History`](super::History).
    pub past: Vec<FinishedMigration>,
    /// Fields that this version does not know.
    pub others: OtherFields,
}

/// What is closed for writes at the brokers.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ClosedCluster {
    /// `from` is, and its brokers have confirmed it.
    pub from: bool,
    /// `to` is, and its brokers have confirmed it.
    pub to: bool,
    /// The topic's `max.message.bytes` before it was closed, for each cluster that a move of this topic has closed and
    /// none has opened again; `None`: not set for the topic, the cluster's default held.
    pub previous: BTreeMap<ClusterName, Option<String>>,
}

/// A move that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FinishedMigration {
    /// Its id.
    pub id: String,
    /// How it ended.
    pub outcome: PastOutcome,
    /// When, in milliseconds since the Unix epoch by the coordinator's clock.
    pub ended_at_ms: u64,
}

/// How a move ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PastOutcome {
    /// The topic moved.
    Moved,
    /// The topic stayed. Positions that carry this move's tag count as none.
    Aborted,
}

impl Record {
    /// The most moves remembered in the record.
    pub const MAX_PAST: usize = 12;
    /// The hold limit when the record states none, in milliseconds.
    pub const DEFAULT_HOLD_LIMIT_MS: u64 = 10_000;

    /// Reads the record's data; `None` if it is empty: created and not yet filled.
    ///
    /// # Errors
    /// [`MetaError`] if it is no record at all: too large, not JSON, or a field of the wrong type. An unknown schema,
    /// phase or mode is not an error.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = Document::parse(path, data)? else { return Ok(None) };
        document.require_json()?;
        match document.schema()? {
            Some(schema) if schema > SCHEMA => Ok(Some(Self::of_unknown_schema(schema))),
            _ => Self::read(&document).map(Some),
        }
    }

    /// The data to write, with every field that is not known here. Less than 2 KiB, but for unknown fields.
    ///
    /// A record with an unknown phase or schema is never written by the machines here.
    pub fn encode(&self) -> Bytes {
        let cluster = |name: &Option<ClusterName>| name.as_ref().map(ClusterName::to_string);
        let previous = self
            .closed
            .previous
            .iter()
            .map(|(cluster, value)| (cluster.to_string(), value.as_deref().into()));
        let previous = Value::Object(previous.collect());
        let past: Vec<Value> = self.past.iter().map(FinishedMigration::to_value).collect();
        Writing::new()
            .put("id", self.id.as_str())
            .put("phase", self.phase.to_string())
            .put("mode", self.mode.to_string())
            .put("round", self.round)
            .put_some("from", cluster(&self.from))
            .put_some("to", cluster(&self.to))
            .put_some("fromKafkaId", self.from_kafka_id.as_deref())
            .put_some("toKafkaId", self.to_kafka_id.as_deref())
            .put("topicVersion", self.topic_version)
            .put_some("tail", cluster(&self.tail))
            .put("closed", object!({ "from": self.closed.from, "to": self.closed.to, "prev": previous }))
            .put("wasClosed", self.was_closed)
            .put("legacy", self.legacy)
            .put("holdLimitMs", self.hold_limit_ms)
            .put("coordinator", self.coordinator.as_str())
            .put("startedAt", self.started_at_ms)
            .put_some("touched", self.touched.then_some(true))
            .put("history", past)
            .finish(&self.others)
    }

    /// Whether a move is running, or may be.
    pub fn is_running(&self) -> bool {
        self.phase != Phase::Idle
    }

    /// How long a producer holds sends in one fence at most, in milliseconds.
    pub fn hold_limit_ms(&self) -> u64 {
        if self.hold_limit_ms == 0 { Self::DEFAULT_HOLD_LIMIT_MS } else { self.hold_limit_ms }
    }

    /// The tag that positions fixed by this move carry; `None` if its id is none.
    pub fn tag(&self) -> Option<StartTag> {
        StartTag::new(self.id.clone()).ok()
    }

    /// The cluster that stays open in [`Phase::Closing`]: the one of `from` and `to` that is not `tail`. `None` in a
    /// record that does not say, or names a `tail` that is neither.
    pub fn kept(&self) -> Option<&ClusterName> {
        let (from, to, tail) = (self.from.as_ref()?, self.to.as_ref()?, self.tail.as_ref()?);
        if tail == from {
            Some(to)
        } else if tail == to {
            Some(from)
        } else {
            None
        }
    }

    /// Whether the move `id` of this topic is known to have been aborted. Commits that carry its tag count as none.
    pub fn was_aborted(&self, id: &str) -> bool {
        self.past.iter().any(|past| past.id == id && past.outcome == PastOutcome::Aborted)
    }

    /// The known moves of this topic that were aborted.
    pub fn aborted(&self) -> Vec<String> {
        let aborted = self.past.iter().filter(|past| past.outcome == PastOutcome::Aborted);
        aborted.map(|past| past.id.clone()).collect()
    }

    fn read(document: &Document) -> Result<Self, MetaError> {
        let phase = document.text(&PHASE)?;
        let cluster = |key| document.parsed(key, "a cluster's name", |text| ClusterName::new(text).ok());
        Ok(Self {
            id: document.text(&ID)?.unwrap_or_default(),
            phase: Phase::from_text(&phase.ok_or_else(|| document.missing(&PHASE, "a phase such as idle"))?),
            mode: Mode::from_text(document.text(&MODE)?.as_deref().unwrap_or("ordered")),
            round: document.number(&ROUND)?,
            from: cluster(&FROM)?,
            to: cluster(&TO)?,
            from_kafka_id: document.text(&FROM_KAFKA_ID)?,
            to_kafka_id: document.text(&TO_KAFKA_ID)?,
            topic_version: i32::try_from(document.number(&TOPIC_VERSION)?)
                .map_err(|_| document.wrong("topicVersion", "a node's version"))?,
            tail: cluster(&TAIL)?,
            closed: ClosedCluster::read(document),
            was_closed: document.flag(&WAS_CLOSED)?,
            legacy: document.flag(&LEGACY)?,
            hold_limit_ms: document.number(&HOLD_LIMIT_MS)?,
            coordinator: document.text(&COORDINATOR)?.unwrap_or_default(),
            started_at_ms: document.number(&STARTED_AT_MS)?,
            touched: document.flag(&TOUCHED)?,
            past: FinishedMigration::read_all(document),
            others: OtherFields::of(document, KNOWN),
        })
    }

    /// A record whose other fields may mean anything.
    fn of_unknown_schema(schema: u64) -> Self {
        let what = format!("schema {schema}");
        Self { phase: Phase::Unknown(what.clone()), mode: Mode::Unknown(what), ..Self::empty() }
    }

    /// A record of no move.
    pub(super) fn empty() -> Self {
        Self {
            id: String::new(),
            phase: Phase::Idle,
            mode: Mode::Ordered,
            round: 0,
            from: None,
            to: None,
            from_kafka_id: None,
            to_kafka_id: None,
            topic_version: 0,
            tail: None,
            closed: ClosedCluster::default(),
            was_closed: false,
            legacy: false,
            hold_limit_ms: 0,
            coordinator: String::new(),
            started_at_ms: 0,
            touched: false,
            past: Vec::new(),
            others: OtherFields::default(),
        }
    }
}

impl ClosedCluster {
    /// Nothing here decides where traffic goes, so what makes no sense counts as absent.
    fn read(document: &Document) -> Self {
        let value = document.value("closed");
        let flag = |name| value.and_then(|value| value.get(name)?.as_bool()).unwrap_or_default();
        let previous = value.and_then(|value| value.get("prev")?.as_object());
        let previous = previous.into_iter().flatten().filter_map(|(cluster, value)| {
            Some((ClusterName::new(cluster).ok()?, value.as_str().map(str::to_owned)))
        });
        Self { from: flag("from"), to: flag("to"), previous: previous.collect() }
    }
}

impl FinishedMigration {
    fn to_value(&self) -> Value {
        let outcome = match self.outcome {
            PastOutcome::Moved => "moved",
            PastOutcome::Aborted => "aborted",
        };
        object!({ "id": self.id.as_str(), "end": outcome, "at": self.ended_at_ms })
    }

    fn read(value: &Value) -> Option<Self> {
        let outcome = match value.get("end")?.as_str()? {
            "moved" => PastOutcome::Moved,
            "aborted" => PastOutcome::Aborted,
            _ => return None,
        };
        let ended_at_ms = value.get("at").and_then(Value::as_u64).unwrap_or_default();
        Some(Self { id: value.get("id")?.as_str()?.to_owned(), outcome, ended_at_ms })
    }

    /// Entries of a form that is not known here are passed over.
    fn read_all(document: &Document) -> Vec<Self> {
        let entries = document.value("history").and_then(Value::as_array);
        entries.into_iter().flatten().filter_map(Self::read).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PATH: &str = "/zms/migration/orders";

    #[test]
    fn a_record_is_read_with_what_followers_need() {
        let data = br#"{"schema":1,"id":"m7","phase":"closing","mode":"strict","round":3,"from":"a","to":"b",
            "tail":"a","closed":{"from":true},"history":[1]}"#;
        let record = Record::parse(PATH, data).unwrap().unwrap();
        let name = |name| Some(ClusterName::new(name).unwrap());
        let expected = Record {
            id: "m7".to_owned(),
            phase: Phase::Closing,
            mode: Mode::Strict,
            round: 3,
            from: name("a"),
            to: name("b"),
            tail: name("a"),
            closed: ClosedCluster { from: true, ..ClosedCluster::default() },
            ..Record::empty()
        };
        assert_eq!(record, expected);
    }

    #[test]
    fn an_idle_record_and_an_empty_node_run_no_move() {
        let record = Record::parse(PATH, br#"{"schema":1,"phase":"idle"}"#).unwrap().unwrap();
        assert!(!record.is_running());
        assert_eq!(Record::parse(PATH, b""), Ok(None));
    }

    #[test]
    fn an_unknown_phase_or_schema_is_a_value() {
        let record = Record::parse(PATH, br#"{"schema":1,"phase":"warp"}"#).unwrap().unwrap();
        assert_eq!(record.phase, Phase::Unknown("phase \"warp\"".to_owned()));
        let record = Record::parse(PATH, br#"{"schema":2,"phase":{"new":"shape"}}"#).unwrap().unwrap();
        assert_eq!(record.phase, Phase::Unknown("schema 2".to_owned()));
        assert!(record.is_running());
    }

    #[test]
    fn what_is_no_record_is_an_error_with_the_field() {
        assert!(matches!(Record::parse(PATH, b"phase=idle"), Err(MetaError::Syntax { .. })));
        let error = Record::parse(PATH, br#"{"schema":1}"#).unwrap_err().to_string();
        assert!(error.contains("phase") && error.contains(PATH), "{error}");
        let error =
            Record::parse(PATH, br#"{"schema":1,"phase":"fence","round":-1}"#).unwrap_err().to_string();
        assert!(error.contains("round"), "{error}");
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = Record::parse(PATH, &bytes);
        }
    }
}
