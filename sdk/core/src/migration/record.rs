//! The migration record, stored at `/zms/migration/<topic>`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    Mode, Phase, SCHEMA,
    codec::{NodeWriter, OtherFields},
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

/// The state of a topic's current or latest migration.
///
/// The znode is never deleted, so its version only grows and a write for one migration cannot affect another. Clients
/// derive their routes from it with [`producer_route`](super::producer_route) and [`member_plan`](super::member_plan).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Record {
    /// The migration id, which is a [`StartTag`]. Empty if the record has none.
    pub id: String,
    /// The phase.
    pub phase: Phase,
    /// The ordering guarantee.
    pub mode: Mode,
    /// The current round. Each has a readiness check, a cutover attempt, or both.
    pub round: u64,
    /// The source cluster.
    pub from: Option<ClusterName>,
    /// The target cluster.
    pub to: Option<ClusterName>,
    /// The source's Kafka cluster id, if known.
    pub from_kafka_id: Option<String>,
    /// The target's Kafka cluster id, if known.
    pub to_kafka_id: Option<String>,
    /// The expected version of the topic's entry, incremented by the cutover. Any other version indicates an
    /// external write.
    pub topic_version: i32,
    /// In [`Phase::Closing`], the cluster that is being closed.
    pub tail: Option<ClusterName>,
    /// The clusters that are closed for writes.
    pub closed: ClosedCluster,
    /// The target was closed when the migration started, because the topic has left it before.
    pub was_closed: bool,
    /// The operator has accepted clients that do not acknowledge, such as Java producers.
    pub legacy: bool,
    /// The longest pause of producers in one cutover attempt, in milliseconds. 0 selects the default.
    pub hold_limit_ms: u64,
    /// The coordinator's display name.
    pub coordinator: String,
    /// The start time in milliseconds since the Unix epoch, by the coordinator's clock. For display only.
    pub started_at_ms: u64,
    /// In [`Phase::Closing`], the entries of the topic and its groups have been rewritten to notify Java clients.
    pub touched: bool,
    /// The last [`MAX_PAST`](Self::MAX_PAST) finished migrations, oldest first. Their offsets are in
    /// [`History`](super::History).
    pub past: Vec<FinishedMigration>,
    /// Fields that this version does not know.
    pub others: OtherFields,
}

/// The clusters on which the topic is closed for writes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ClosedCluster {
    /// The source's brokers have confirmed that it is closed.
    pub from: bool,
    /// The target's brokers have confirmed that it is closed.
    pub to: bool,
    /// The topic's previous `max.message.bytes` on each cluster that a migration has closed and none has
    /// reopened. `None` if the cluster's default applied.
    pub previous: BTreeMap<ClusterName, Option<String>>,
}

/// A finished migration in [`Record::past`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FinishedMigration {
    /// The migration id.
    pub id: String,
    /// The outcome.
    pub outcome: PastOutcome,
    /// The end time in milliseconds since the Unix epoch, by the coordinator's clock.
    pub ended_at_ms: u64,
}

/// The outcome of a finished migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PastOutcome {
    /// The topic was migrated.
    Moved,
    /// The topic stayed on the source. Committed offsets with this migration's tag are ignored.
    Aborted,
}

impl Record {
    /// The maximum length of [`past`](Self::past).
    pub const MAX_PAST: usize = 12;
    /// The default hold limit in milliseconds.
    pub const DEFAULT_HOLD_LIMIT_MS: u64 = 10_000;

    /// Parses the znode's data. Returns `None` if the znode was created but not yet filled.
    ///
    /// # Errors
    /// Returns a [`MetaError`] if the data is too large, is not JSON, or has a field of the wrong type. An
    /// unknown schema, phase or mode is not an error.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = Document::parse(path, data)? else { return Ok(None) };
        document.require_json()?;
        match document.schema()? {
            Some(schema) if schema > SCHEMA => Ok(Some(Self::of_unknown_schema(schema))),
            _ => Self::read(&document).map(Some),
        }
    }

    /// Encodes the znode's data, including unknown fields. The known fields take less than 2 KiB.
    ///
    /// The state machines never write a record with an unknown phase or schema.
    pub fn encode(&self) -> Bytes {
        let cluster = |name: &Option<ClusterName>| name.as_ref().map(ClusterName::to_string);
        let previous = self
            .closed
            .previous
            .iter()
            .map(|(cluster, value)| (cluster.to_string(), value.as_deref().into()));
        let previous = Value::Object(previous.collect());
        let past: Vec<Value> = self.past.iter().map(FinishedMigration::to_value).collect();
        NodeWriter::new()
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

    /// Returns `true` unless the phase is `idle`. An unknown phase counts as running.
    pub fn is_running(&self) -> bool {
        self.phase != Phase::Idle
    }

    /// Returns the target of a forced migration that has cut over. It may wait for its source for any time.
    pub fn failed_over_to(&self) -> Option<&ClusterName> {
        let is_waiting = self.mode == Mode::Forced && self.phase == Phase::Closing;
        self.to.as_ref().filter(|to| is_waiting && self.kept() == Some(to))
    }

    /// Returns the effective hold limit in milliseconds.
    pub fn hold_limit_ms(&self) -> u64 {
        if self.hold_limit_ms == 0 { Self::DEFAULT_HOLD_LIMIT_MS } else { self.hold_limit_ms }
    }

    /// Returns the tag for this migration's start offsets, or `None` if its id is not a valid tag.
    pub fn tag(&self) -> Option<StartTag> {
        StartTag::new(self.id.clone()).ok()
    }

    /// Returns the cluster that stays open in [`Phase::Closing`], or `None` if `tail` is neither the source
    /// nor the target.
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

    /// Returns `true` if migration `id` is known to have been aborted.
    pub fn was_aborted(&self, id: &str) -> bool {
        self.past.iter().any(|past| past.id == id && past.outcome == PastOutcome::Aborted)
    }

    /// Returns the ids of the known aborted migrations.
    pub fn aborted(&self) -> Vec<String> {
        let aborted = self.past.iter().filter(|past| past.outcome == PastOutcome::Aborted);
        aborted.map(|past| past.id.clone()).collect()
    }

    /// Returns the number of the next cutover attempt. It wraps, because a repeated number would revive acknowledgements.
    pub(super) fn next_round(&self) -> u64 {
        self.round.wrapping_add(1)
    }

    fn read(document: &Document) -> Result<Self, MetaError> {
        let phase = document.text(&PHASE)?;
        let cluster = |key| document.parsed(key, "a cluster name", |text| ClusterName::new(text).ok());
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
                .map_err(|_| document.wrong("topicVersion", "a znode version"))?,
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

    /// Returns a placeholder, since no field of an unknown schema can be trusted.
    fn of_unknown_schema(schema: u64) -> Self {
        let what = format!("schema {schema}");
        Self { phase: Phase::Unknown(what.clone()), mode: Mode::Unknown(what), ..Self::default() }
    }
}

impl ClosedCluster {
    /// Treats invalid values as absent, since routing does not depend on them.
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

    /// Skips entries of unknown form.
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
    fn parses_the_fields_that_clients_need() {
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
            ..Record::default()
        };
        assert_eq!(record, expected);
    }

    #[test]
    fn an_idle_record_and_an_empty_znode_are_not_running() {
        let record = Record::parse(PATH, br#"{"schema":1,"phase":"idle"}"#).unwrap().unwrap();
        assert!(!record.is_running());
        assert_eq!(Record::parse(PATH, b""), Ok(None));
    }

    #[test]
    fn an_unknown_phase_or_schema_is_not_an_error() {
        let record = Record::parse(PATH, br#"{"schema":1,"phase":"warp"}"#).unwrap().unwrap();
        assert_eq!(record.phase, Phase::Unknown("phase \"warp\"".to_owned()));
        let record = Record::parse(PATH, br#"{"schema":2,"phase":{"new":"shape"}}"#).unwrap().unwrap();
        assert_eq!(record.phase, Phase::Unknown("schema 2".to_owned()));
        assert!(record.is_running());
    }

    #[test]
    fn a_parse_error_names_the_field() {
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
