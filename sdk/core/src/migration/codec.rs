//! JSON encoding of the migration znodes. Unknown fields survive a rewrite.

use std::sync::Arc;

use bytes::Bytes;

use crate::metadata::{
    Document, MetaError,
    json_tree::{Map, Value, parse_object},
};

/// The fields of a znode that this version does not know. They are written back unchanged.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct OtherFields(Option<Arc<str>>);

impl OtherFields {
    pub(super) fn of(document: &Document, known: &[&str]) -> Self {
        let others = document.fields_but(known);
        Self((!others.is_empty()).then(|| Value::Object(others).to_string().into()))
    }

    /// Returns one of the notes that a group record keeps for the verification of a migration.
    pub(super) fn get(&self, name: &str) -> Option<Value> {
        self.fields().get(name).cloned()
    }

    /// Sets such a field, or removes it.
    pub(super) fn set(&mut self, name: &str, value: Option<Value>) {
        let mut fields = self.fields();
        match value {
            Some(value) => drop(fields.insert(name.to_owned(), value)),
            None => fields.retain(|field, _| field != name),
        }
        self.0 = (!fields.is_empty()).then(|| Value::Object(fields).to_string().into());
    }

    fn fields(&self) -> Map {
        self.0.as_deref().and_then(|text| parse_object(text.as_bytes()).ok()).unwrap_or_default()
    }

    /// Returns `true` if there are no such fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

impl std::fmt::Debug for OtherFields {
    /// Omits the content, which is arbitrary.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.is_empty() { "none" } else { "some" })
    }
}

/// Builder for the JSON data of a znode.
pub(super) struct NodeWriter(Map);

impl NodeWriter {
    pub(super) fn new() -> Self {
        Self(Map::from_iter([("schema".to_owned(), super::SCHEMA.into())]))
    }

    pub(super) fn put(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.0.insert(field.to_owned(), value.into());
        self
    }

    pub(super) fn put_some(self, field: &str, value: Option<impl Into<Value>>) -> Self {
        match value {
            Some(value) => self.put(field, value),
            None => self,
        }
    }

    pub(super) fn finish(self, others: &OtherFields) -> Bytes {
        self.finish_with(others.fields())
    }

    pub(super) fn finish_with(mut self, others: Map) -> Bytes {
        for (name, value) in others {
            self.0.entry(name).or_insert(value);
        }
        Value::Object(self.0).to_string().into()
    }
}

/// Parses a schema 1 znode other than the migration record. Returns `None` if it is empty.
pub(super) fn open(path: &str, data: &[u8]) -> Result<Option<Document>, MetaError> {
    let Some(document) = Document::parse(path, data)? else { return Ok(None) };
    document.require_json()?;
    document.check_schema()?;
    Ok(Some(document))
}

/// Reads an array of offsets. A missing field is an empty array.
pub(super) fn offsets(document: &Document, field: &str) -> Result<Vec<i64>, MetaError> {
    let read = |value: &Value| value.as_array()?.iter().map(Value::as_i64).collect::<Option<Vec<_>>>();
    let Some(value) = document.value(field) else { return Ok(Vec::new()) };
    read(value).ok_or_else(|| document.wrong(field, "an array of offsets"))
}

/// Reads an array of offsets that may contain `null`. A missing field is an empty array.
pub(super) fn known_offsets(document: &Document, field: &str) -> Result<Vec<Option<i64>>, MetaError> {
    let entry = |value: &Value| if value.is_null() { Some(None) } else { value.as_i64().map(Some) };
    let read = |value: &Value| value.as_array()?.iter().map(entry).collect::<Option<Vec<_>>>();
    let Some(value) = document.value(field) else { return Ok(Vec::new()) };
    read(value).ok_or_else(|| document.wrong(field, "an array of offsets and null"))
}

/// Reads a string. A missing field is an empty string.
pub(super) fn text(document: &Document, field: &str) -> Result<String, MetaError> {
    let Some(value) = document.value(field) else { return Ok(String::new()) };
    value.as_str().map(str::to_owned).ok_or_else(|| document.wrong(field, "a string"))
}
