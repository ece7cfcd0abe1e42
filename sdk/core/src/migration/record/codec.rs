//! Parses and encodes the migration record.
//!
//! Every field is parsed into its type once. [`Record::encode`] writes the fields that every record has from
//! their values. It leaves each other field as it was read unless its value has changed, so the data of later
//! releases survives, also inside a field that this release knows.

use std::{
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use bytes::Bytes;

use super::{
    FinishedMigration, PastOutcome, Record, TopicState,
    field_table::{FIELDS, Field, Readers, Scope},
    field_values,
};
use crate::{
    metadata::{
        Document, Key, MetaError,
        json_tree::{Map, Value, object},
        name::ClusterName,
    },
    migration::{Mode, Phase, SCHEMA, codec::NodeWriter},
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
/// The fields that every record has. The others are in [`FIELDS`].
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

/// The optional and the unknown fields of a [`Record`] as they were read, in their order.
///
/// Only the codec looks at them. They take no part in comparisons, so two records are equal if they mean the
/// same to this release.
#[derive(Clone, Default)]
pub struct StoredFields(Arc<Map>);

impl StoredFields {
    /// Returns the fields as `record` would store them now.
    pub(super) fn of(record: &Record) -> Self {
        // What the stored fields mean to the record's migration. The mode makes the counts of an increase
        // that has just ended count too, so that they are removed.
        let mut as_read = Record { id: record.id.clone(), mode: Mode::Grow, ..Record::default() };
        // A client's record can have damaged fields. They look unchanged, and are written back.
        record.stored.read_into(&mut as_read, FIELDS.iter());
        let mut fields = Map::clone(&record.stored.0);
        for field in &FIELDS {
            field.update(&mut fields, &as_read, record);
        }
        Self(Arc::new(fields))
    }

    pub(super) fn remove(&mut self, name: &str) {
        Arc::make_mut(&mut self.0).shift_remove(name);
    }

    /// Parses `fields` into `record`, and returns those that are damaged.
    fn read_into<'a>(&self, record: &mut Record, fields: impl Iterator<Item = &'a Field>) -> Vec<&'a Field> {
        let is_damaged = |field: &&Field| {
            let value = self.0.get(field.name).filter(|value| !value.is_null());
            value.is_some_and(|value| field.read(record, value).is_err())
        };
        fields.filter(is_damaged).collect()
    }
}

impl PartialEq for StoredFields {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for StoredFields {}

impl Hash for StoredFields {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl fmt::Debug for StoredFields {
    /// Omits the content, which is arbitrary.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl Record {
    /// Parses the znode's data. Returns `None` if the znode was created but not yet filled.
    ///
    /// # Errors
    /// Returns a [`MetaError`] if the data is too large, is not JSON, or has a damaged field. An unknown
    /// schema, phase or mode is not an error, and nor is any other name that a later release may have added.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        Self::parse_for(Readers::Operators, path, data)
    }

    /// Like [`parse`](Self::parse), for a producer or a consumer. Damage in a field that only operators need
    /// does not stop its traffic. Such a field has its default value, and is written back as it was read.
    ///
    /// # Errors
    /// As for [`parse`](Self::parse), apart from those fields.
    pub fn parse_for_client(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        Self::parse_for(Readers::Everybody, path, data)
    }

    /// Encodes the znode's data, including unknown fields.
    ///
    /// The state machines never write a record with an unknown phase or schema.
    pub fn encode(&self) -> Bytes {
        self.encode_with(Arc::unwrap_or_clone(StoredFields::of(self).0))
    }

    /// Parses the record that a partition increase has replaced. An increase replaces only an idle record.
    /// Any other is damaged, and restoring it could hold every client.
    pub(super) fn parse_replaced(text: &str) -> Option<Self> {
        let document = Document::parse("", text.as_bytes()).ok()??;
        document.require_json().and_then(|()| document.check_schema()).ok()?;
        let mut record = Self::read_known(&document).ok().filter(|record| !record.is_running())?;
        // An increase restores neither of the two parts of this field, but writes them back.
        let _ = document.value("closed").map(|closed| field_values::read_closed(&mut record, closed));
        Some(record)
    }

    /// Encodes the fields that every record has, followed by `others`.
    pub(super) fn encode_with(&self, others: Map) -> Bytes {
        let cluster = |name: &Option<ClusterName>| name.as_ref().map(ClusterName::to_string);
        let previous = self
            .topic
            .previous_limits
            .iter()
            .map(|(cluster, value)| (cluster.to_string(), value.as_deref().into()));
        let previous = Value::Object(previous.collect());
        let past: Vec<Value> = self.topic.past.iter().map(FinishedMigration::to_value).collect();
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
            .finish_with(others)
    }

    /// Fails for damage in a field that `readers` need.
    fn parse_for(readers: Readers, path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = Document::parse(path, data)? else { return Ok(None) };
        document.require_json()?;
        if let Some(schema) = document.schema()?.filter(|schema| *schema > SCHEMA) {
            return Ok(Some(Self::of_unknown_schema(schema)));
        }
        let mut record = Self::read_known(&document)?;
        let closed = document.value("closed").map(|closed| field_values::read_closed(&mut record, closed));
        if closed.is_some_and(|read| read.is_err()) && readers == Readers::Operators {
            return Err(document.wrong("closed", "two flags and the previous size limits"));
        }
        let stored = StoredFields(Arc::new(document.fields_but(KNOWN)));
        let mut damaged = stored.read_into(&mut record, FIELDS.iter());
        if let Some(replaced) = &mut record.replaced {
            // The fields of the last migration stay in their places during an increase, under its id.
            let of_migration = FIELDS.iter().filter(|field| field.scope == Scope::Migration);
            damaged.extend(stored.read_into(replaced, of_migration));
        }
        let is_needed = |field: &&Field| readers == Readers::Operators || field.readers == Readers::Everybody;
        match damaged.into_iter().find(is_needed) {
            Some(field) => Err(document.invalid_field(field.name, "is damaged", field.form)),
            None => Ok(Some(Self { stored, ..record })),
        }
    }

    fn read_known(document: &Document) -> Result<Self, MetaError> {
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
            was_closed: document.flag(&WAS_CLOSED)?,
            legacy: document.flag(&LEGACY)?,
            hold_limit_ms: document.number(&HOLD_LIMIT_MS)?,
            coordinator: document.text(&COORDINATOR)?.unwrap_or_default(),
            started_at_ms: document.number(&STARTED_AT_MS)?,
            touched: document.flag(&TOUCHED)?,
            topic: TopicState { past: FinishedMigration::read_all(document), ..TopicState::default() },
            ..Self::default()
        })
    }

    /// Returns a placeholder, since no field of an unknown schema can be trusted.
    fn of_unknown_schema(schema: u64) -> Self {
        let what = format!("schema {schema}");
        Self { phase: Phase::Unknown(what.clone()), mode: Mode::Unknown(what), ..Self::default() }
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
