//! Separates the fields of an entry that this crate does not interpret, so that a backup can carry them.
//!
//! They are exchanged as text in the entry's own format: a JSON object, or `.properties` lines with their comments.

use bytes::Bytes;

use super::{
    cluster,
    convert::is_property,
    document::{Body, Document, Format, Key},
    error::MetaError,
    group, json,
    json_tree::{Map, Value},
    path,
    properties::Properties,
    topic,
};

const SCHEMA: Key = Key { properties: "schema", json: &["schema"] };
const TYPE: Key = Key { properties: "type", json: &["type"] };

/// Returns the unknown fields of a cluster, topic or group entry. Empty if it has none.
///
/// # Errors
/// [`MetaError`] if the data is malformed.
pub fn unknown_fields(path: &str, data: &[u8]) -> Result<String, MetaError> {
    Ok(Document::parse(path, data)?.map_or_default(|document| text(&unknown_part(&document))))
}

/// Returns the entry with `fields` in place of its unknown fields. The data is unchanged if they are the same.
///
/// # Errors
/// [`MetaError`] if `fields` is malformed, is not in the entry's format, or has a field that this crate interprets.
pub fn with_unknown_fields(path: &str, data: &[u8], fields: &str) -> Result<Bytes, MetaError> {
    let mut entry = Document::parse(path, data)?.unwrap_or_else(|| Document::new(path, Format::Json));
    let format = entry.format();
    let invalid =
        |reason: &str| MetaError::Syntax { path: path.to_owned(), format, reason: reason.to_owned() };
    let given = Document::parse(path, fields.as_bytes())?;
    let wanted = unknown_part(given.as_ref().unwrap_or(&Document::new(path, format)));
    if given.is_some_and(|given| field_count(&given.body) != field_count(&wanted)) {
        return Err(invalid("a field is repeated, or is one that the SDK interprets"));
    }
    let current = unknown_part(&entry);
    if text(&wanted) == text(&current) {
        return Ok(entry.encode());
    }
    let known = known_keys(path, format);
    match (&mut entry.body, current, wanted) {
        (Body::Json(object), Body::Json(current), Body::Json(wanted)) => {
            for (field, _) in leaves(&current, &known) {
                json::remove(object, &field);
            }
            for (field, value) in leaves(&wanted, &known) {
                json::set(object, &field, value.clone());
            }
        }
        (Body::Properties(properties), _, Body::Properties(wanted)) => {
            let kept = properties.pairs().filter(|(name, _)| is_property(&known, name));
            *properties = lines(&wanted.comments(), kept.chain(wanted.pairs()));
        }
        _ => return Err(invalid("the fields are not in the entry's format")),
    }
    entry.original = None;
    Ok(entry.encode())
}

/// The keys that an entry's type reads or writes by itself.
fn known_keys(entry: &str, format: Format) -> Vec<Key> {
    let parent = entry.rsplit_once('/').map_or("", |(parent, _)| parent);
    let mut keys = match parent {
        path::CLUSTERS => [cluster::KEYS, &[cluster::SERVER_IPS], &super::pool::KEYS].concat(),
        path::TOPICS => topic::KEYS.to_vec(),
        _ => group::KEYS.to_vec(),
    };
    keys.push(super::settings::MARKER);
    match format {
        Format::Json => keys.push(SCHEMA),
        Format::Properties => keys.extend((parent != path::CLUSTERS).then_some(TYPE)),
    }
    keys
}

fn unknown_part(document: &Document) -> Body {
    let known = known_keys(&document.path, document.format());
    match &document.body {
        Body::Json(object) => {
            let mut object = object.clone();
            for key in &known {
                json::remove(&mut object, key.json);
            }
            // Readers ignore a `gate` that is not an object.
            object.retain(|name, value| !is_parent(&known, name) || value.as_object().is_some());
            Body::Json(object)
        }
        Body::Properties(properties) => {
            let unknown = properties.pairs().filter(|(name, _)| !is_property(&known, name));
            Body::Properties(lines(&properties.comments(), unknown))
        }
    }
}

fn lines<'a>(comments: &[String], pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Properties {
    // Comments have no escapes, so they always parse.
    let mut properties = Properties::parse(comments.join("\n").as_bytes()).unwrap_or_default();
    pairs.for_each(|(name, value)| properties.set(name, value));
    properties
}

/// Returns the path and value of each field, and descends only into objects that also hold known fields.
fn leaves<'a>(object: &'a Map, known: &[Key]) -> Vec<(Vec<&'a str>, &'a Value)> {
    let mut leaves = Vec::new();
    for (name, value) in object {
        match value.as_object().filter(|_| is_parent(known, name)) {
            Some(inner) => leaves.extend(inner.iter().map(|(field, value)| (vec![&**name, &**field], value))),
            None => leaves.push((vec![name.as_str()], value)),
        }
    }
    leaves
}

fn is_parent(known: &[Key], name: &str) -> bool {
    known.iter().any(|key| matches!(key.json, [parent, _] if *parent == name))
}

fn field_count(body: &Body) -> usize {
    match body {
        Body::Json(object) => object.values().map(|value| 1 + value.as_object().map_or(0, Map::len)).sum(),
        Body::Properties(properties) => properties.pairs().count(),
    }
}

fn text(body: &Body) -> String {
    match body {
        Body::Json(object) if object.is_empty() => String::new(),
        Body::Json(object) => Value::Object(object.clone()).to_string(),
        Body::Properties(properties) => String::from_utf8_lossy(&properties.encode()).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: &str = "/zms/topic/t";

    #[test]
    fn unknown_fields_move_to_another_entry() {
        for (data, fields, other, expected) in [
            (
                r#"{"schema":1,"id":1.50,"cluster":"a","gate":{"cluster":"b","note":[null]}}"#,
                r#"{"id":1.50,"gate":{"note":[null]}}"#,
                r#"{"schema":1,"cluster":"c","old":1}"#,
                r#"{"schema":1,"cluster":"c","id":1.50,"gate":{"note":[null]}}"#,
            ),
            (
                "clusterName=a\r\n# east\r\ntype=topic\r\nowner : x\r\nproducer.linger=1\r\nsdkSettingsSince=3",
                "# east\nowner=x",
                "# old\nold=1\nclusterName=c",
                "# east\nclusterName=c\nowner=x",
            ),
        ] {
            assert_eq!(unknown_fields(TOPIC, data.as_bytes()).unwrap(), fields);
            assert_eq!(with_unknown_fields(TOPIC, data.as_bytes(), fields).unwrap(), data);
            assert_eq!(with_unknown_fields(TOPIC, other.as_bytes(), fields).unwrap(), expected);
            let emptied = with_unknown_fields(TOPIC, data.as_bytes(), "").unwrap();
            assert_eq!(unknown_fields(TOPIC, &emptied).unwrap(), "");
        }
    }

    #[test]
    fn unknown_fields_cannot_change_a_route() {
        let (json, properties) = (r#"{"schema":1,"cluster":"a"}"#, "clusterName=a");
        for (data, fields) in [
            (json, r#"{"cluster":"b"}"#),
            (json, r#"{"gate":{"cluster":"b","note":1}}"#),
            (json, r#"{"gate":1}"#),
            (json, "owner=x"),
            (properties, "clusterName=b"),
            (properties, r#"{"owner":"x"}"#),
        ] {
            assert!(with_unknown_fields(TOPIC, data.as_bytes(), fields).is_err(), "{fields}");
        }
    }
}
