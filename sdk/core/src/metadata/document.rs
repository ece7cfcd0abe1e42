//! A format-independent view of a node's data that preserves unknown content.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{Hash, Hasher},
};

use bytes::Bytes;

use super::{
    error::{MetaError, shown},
    java, json,
    properties::Properties,
};
use crate::{
    metadata::json_tree::{Map, Value, parse_object},
    text::has_wide_mark,
};

/// The largest node data accepted, in bytes. `ZooKeeper`'s own limit is about 1 MiB.
pub const MAX_SIZE: usize = 256 * 1024;

pub(super) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The encoding of a node's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    /// A JSON object. ZMS's Java clients cannot read it.
    #[default]
    Json,
    /// Java's `.properties` text, as ZMS writes it.
    Properties,
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Json => "json",
            Self::Properties => "properties",
        })
    }
}

/// The name of a field in each format.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key {
    /// The `.properties` key. For a table, the prefix of its keys.
    pub(crate) properties: &'static str,
    /// The path of JSON fields.
    pub(crate) json: &'static [&'static str],
}

impl Key {
    pub(super) fn is_table(&self) -> bool {
        self.properties.ends_with('.')
    }

    /// Shows how the key is written in `format`.
    pub(super) fn example(&self, format: Format) -> String {
        match (format, self.json) {
            (Format::Properties, _) if self.is_table() => format!("{}NAME", self.properties),
            (Format::Properties, _) => self.properties.to_owned(),
            (Format::Json, [table]) if self.is_table() => format!(r#""{table}": {{"NAME": …}}"#),
            (Format::Json, [parent, field]) => format!(r#""{parent}": {{"{field}": …}}"#),
            (Format::Json, path) => format!(r#""{}""#, path.join(".")),
        }
    }
}

/// The parsed data of a node.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Document {
    pub(super) path: String,
    /// The original bytes, until the first change.
    pub(super) original: Option<Bytes>,
    pub(super) body: Body,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Body {
    Json(Map),
    Properties(Properties),
}

impl Document {
    /// Parses a node's data. Returns `None` if it is blank, which means that the node was created but not yet written.
    pub(crate) fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        if data.len() > MAX_SIZE {
            return Err(MetaError::TooLarge { path: path.to_owned(), size: data.len(), limit: MAX_SIZE });
        }
        if data.trim_ascii().is_empty() {
            return Ok(None);
        }
        if is_wide(data) {
            return Err(MetaError::Encoding { path: path.to_owned() });
        }
        let text = data.strip_prefix(BYTE_ORDER_MARK).unwrap_or(data);
        let body = match text.trim_ascii_start() {
            [b'{', ..] => {
                Body::Json(parse_object(text).map_err(|error| syntax_error(path, Format::Json, error))?)
            }
            _ => Body::Properties(parse_properties(path, text)?),
        };
        Ok(Some(Self { path: path.to_owned(), original: Some(Bytes::copy_from_slice(data)), body }))
    }

    /// Creates an empty document for a new node.
    pub(crate) fn new(path: &str, format: Format) -> Self {
        let body = match format {
            Format::Json => Body::Json(Map::from_iter([("schema".to_owned(), json::SCHEMA.into())])),
            Format::Properties => Body::Properties(Properties::default()),
        };
        Self { path: path.to_owned(), original: None, body }
    }

    pub(crate) fn format(&self) -> Format {
        match self.body {
            Body::Json(_) => Format::Json,
            Body::Properties(_) => Format::Properties,
        }
    }

    /// Fails unless the document is JSON.
    pub(crate) fn require_json(&self) -> Result<(), MetaError> {
        match self.body {
            Body::Json(_) => Ok(()),
            Body::Properties(_) => Err(syntax_error(&self.path, Format::Json, "it does not begin with '{'")),
        }
    }

    /// Fails for a JSON document with an unsupported schema.
    pub(crate) fn check_schema(&self) -> Result<(), MetaError> {
        match self.schema()? {
            Some(schema) if schema != json::SCHEMA => {
                let path = self.path.clone();
                Err(MetaError::Schema { path, found: schema.to_string(), supported: json::SCHEMA })
            }
            _ => Ok(()),
        }
    }

    /// Returns the schema of a JSON document, or `None` for `.properties`.
    pub(crate) fn schema(&self) -> Result<Option<u64>, MetaError> {
        let Body::Json(object) = &self.body else { return Ok(None) };
        match object.get("schema") {
            None => Err(self.missing_field("schema", &format!("the number {}", json::SCHEMA))),
            Some(value) => match value.as_u64() {
                None | Some(0) => Err(self.invalid_field("schema", "is not a positive integer", "1")),
                schema => Ok(schema),
            },
        }
    }

    /// Returns a trimmed string, or `None` if it is missing or empty.
    pub(crate) fn text(&self, key: &Key) -> Result<Option<String>, MetaError> {
        let text = match &self.body {
            Body::Properties(properties) => {
                properties.value(key.properties).filter(|text| !java::is_null(key, text))
            }
            Body::Json(object) => match json::at(object, key.json) {
                None => None,
                Some(Value::String(text)) => Some(text.as_str()),
                Some(other) => return Err(self.invalid(key, json::kind(other), "a string")),
            },
        };
        Ok(text.map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned))
    }

    /// Parses a string field. `accepted` describes the valid values for the error.
    pub(crate) fn parsed<T>(
        &self,
        key: &Key,
        accepted: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, MetaError> {
        let Some(text) = self.text(key)? else { return Ok(None) };
        parse(&text).map(Some).ok_or_else(|| self.invalid(key, &shown(&text), accepted))
    }

    /// Returns a boolean, which defaults to `false`.
    pub(crate) fn flag(&self, key: &Key) -> Result<bool, MetaError> {
        if let Body::Json(object) = &self.body {
            return match json::at(object, key.json) {
                None => Ok(false),
                Some(Value::Bool(flag)) => Ok(*flag),
                Some(other) => Err(self.invalid(key, json::kind(other), "true or false")),
            };
        }
        let flag = self.parsed(key, "true or false", |text| text.to_ascii_lowercase().parse().ok())?;
        Ok(flag.unwrap_or(false))
    }

    /// Returns an unsigned integer, which defaults to 0.
    pub(crate) fn number(&self, key: &Key) -> Result<u64, MetaError> {
        let Body::Json(object) = &self.body else {
            return Ok(self.parsed(key, "a whole number", |text| text.parse().ok())?.unwrap_or(0));
        };
        let Some(value) = json::at(object, key.json) else { return Ok(0) };
        value.as_u64().ok_or_else(|| self.invalid(key, json::kind(value), "a whole number"))
    }

    /// Returns the non-empty strings of a JSON array, or of a list separated by commas or whitespace.
    pub(crate) fn list(&self, key: &Key) -> Result<Vec<String>, MetaError> {
        let Body::Json(object) = &self.body else {
            let text = self.text(key)?.unwrap_or_default();
            let entries = text.split(|char: char| char == ',' || char.is_whitespace());
            return Ok(entries.filter(|entry| !entry.is_empty()).map(str::to_owned).collect());
        };
        let invalid = |value| self.invalid(key, json::kind(value), "an array of strings");
        let Some(value) = json::at(object, key.json) else { return Ok(Vec::new()) };
        let entries = value.as_array().ok_or_else(|| invalid(value))?;
        let entries = entries.iter().map(|entry| entry.as_str().ok_or_else(|| invalid(entry)));
        let entries: Vec<&str> = entries.collect::<Result<_, _>>()?;
        Ok(entries.into_iter().map(str::trim).filter(|entry| !entry.is_empty()).map(str::to_owned).collect())
    }

    /// Returns a table with its values as strings. Errors never quote a value.
    pub(crate) fn table(&self, key: &Key) -> Result<BTreeMap<String, String>, MetaError> {
        let object = match &self.body {
            Body::Json(object) => object,
            Body::Properties(properties) => {
                let entries = properties.pairs().filter_map(|(name, value)| {
                    let name = name.strip_prefix(key.properties).filter(|name| !name.is_empty())?;
                    Some((name.to_owned(), value.to_owned()))
                });
                return Ok(entries.collect());
            }
        };
        let Some(value) = json::at(object, key.json) else { return Ok(BTreeMap::new()) };
        let accepted = "an object of strings, numbers and booleans";
        let entries = value.as_object().ok_or_else(|| self.invalid(key, json::kind(value), accepted))?;
        let mut table = BTreeMap::new();
        for (name, value) in entries.iter().filter(|(_, value)| !value.is_null()) {
            let text = match value {
                Value::String(text) | Value::Number(text) => text.clone(),
                Value::Bool(flag) => flag.to_string(),
                _ => {
                    let field = format!("{}.{name}", self.field(key));
                    return Err(self.invalid_field(&field, json::kind(value), "a string"));
                }
            };
            table.insert(name.clone(), text);
        }
        Ok(table)
    }

    /// Returns a top-level JSON field, or `None` for `.properties`.
    pub(crate) fn value(&self, field: &str) -> Option<&Value> {
        let Body::Json(object) = &self.body else { return None };
        object.get(field).filter(|value| !value.is_null())
    }

    /// Returns the top-level JSON fields that are not in `known`.
    pub(crate) fn fields_but(&self, known: &[&str]) -> Map {
        let Body::Json(object) = &self.body else { return Map::new() };
        let others = object.iter().filter(|(name, _)| !known.contains(&name.as_str()));
        others.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// Returns the error for a missing or mistyped JSON field.
    pub(crate) fn wrong(&self, field: &str, accepted: &str) -> MetaError {
        let found = self.value(field).map_or("is missing", json::kind);
        self.invalid_field(field, found, accepted)
    }

    /// Encodes the document. If nothing changed, returns the original bytes.
    pub(crate) fn encode(&self) -> Bytes {
        if let Some(original) = &self.original {
            return original.clone();
        }
        match &self.body {
            Body::Json(object) => Value::Object(object.clone()).to_string().into(),
            Body::Properties(properties) => encode_properties(properties).into(),
        }
    }

    /// Returns the error for a required field that is missing or empty.
    pub(crate) fn missing(&self, key: &Key, accepted: &str) -> MetaError {
        self.missing_field(&self.field(key), accepted)
    }

    /// Returns the field's name in this document's format.
    pub(super) fn field(&self, key: &Key) -> String {
        match self.format() {
            Format::Json => key.json.join("."),
            Format::Properties => key.properties.trim_end_matches('.').to_owned(),
        }
    }

    fn invalid(&self, key: &Key, found: &str, accepted: &str) -> MetaError {
        self.invalid_field(&self.field(key), found, accepted)
    }

    pub(crate) fn invalid_field(&self, field: &str, found: &str, accepted: &str) -> MetaError {
        MetaError::Invalid {
            path: self.path.clone(),
            field: field.to_owned(),
            found: found.to_owned(),
            accepted: accepted.to_owned(),
        }
    }

    fn missing_field(&self, field: &str, accepted: &str) -> MetaError {
        MetaError::Missing { path: self.path.clone(), field: field.to_owned(), accepted: accepted.to_owned() }
    }
}

impl Hash for Document {
    /// Hashes the encoded form, which is the same for equal documents.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.path.hash(state);
        self.encode().hash(state);
    }
}

impl fmt::Debug for Document {
    /// Omits the content, which may contain plain-text secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Document")
            .field("path", &self.path)
            .field("format", &self.format())
            .finish_non_exhaustive()
    }
}

/// Returns whether a node is UTF-16 or UTF-32. Without a byte order mark, its first character has a zero
/// byte. Almost any bytes are valid `.properties`, so such a node would otherwise read as an entry without
/// fields.
fn is_wide(data: &[u8]) -> bool {
    has_wide_mark(data) || matches!(data, [0, ..] | [_, 0, ..])
}

fn syntax_error(path: &str, format: Format, reason: impl fmt::Display) -> MetaError {
    MetaError::Syntax { path: path.to_owned(), format, reason: reason.to_string() }
}

/// An edit can change how the text starts. A comment line then keeps it from being read in another format or encoding.
fn encode_properties(properties: &Properties) -> Vec<u8> {
    let data = properties.encode();
    let is_ambiguous =
        is_wide(&data) || data.starts_with(BYTE_ORDER_MARK) || data.trim_ascii_start().starts_with(b"{");
    if is_ambiguous { [b"#\n", &data[..]].concat() } else { data }
}

fn parse_properties(path: &str, data: &[u8]) -> Result<Properties, MetaError> {
    let properties = Properties::parse(data).map_err(|malformed| {
        let reason = format!("line {}: \\u is not followed by four hexadecimal digits", malformed.line);
        syntax_error(path, Format::Properties, reason)
    })?;
    // Almost any text is valid `.properties`, including JSON after a comment or inside a Markdown fence.
    let is_json = properties.pairs().any(|(key, _)| key.starts_with('{'))
        && properties.pairs().all(|(key, _)| !key.starts_with(char::is_alphabetic));
    if is_json {
        return Err(syntax_error(path, Format::Json, "remove the text before '{'; JSON has no comments"));
    }
    Ok(properties)
}
