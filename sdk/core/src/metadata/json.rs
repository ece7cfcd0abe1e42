//! Access to nested JSON fields by path.

use crate::metadata::json_tree::{Map, Value};

/// The JSON schema that this version writes, and the highest that it reads.
pub(super) const SCHEMA: u64 = 1;

/// Returns the value at `path`. `null` counts as missing.
pub(super) fn at<'a>(object: &'a Map, path: &[&str]) -> Option<&'a Value> {
    let (first, rest) = path.split_first()?;
    let value = object.get(*first).filter(|value| !value.is_null())?;
    if rest.is_empty() { Some(value) } else { at(value.as_object()?, rest) }
}

/// Sets the value at `path`, creating intermediate objects.
pub(super) fn set(object: &mut Map, path: &[&str], value: Value) {
    let Some((first, rest)) = path.split_first() else { return };
    if rest.is_empty() {
        object.insert((*first).to_owned(), value);
        return;
    }
    let inner = object.entry((*first).to_owned()).or_insert_with(|| Value::Object(Map::new()));
    if inner.as_object().is_none() {
        *inner = Value::Object(Map::new());
    }
    if let Some(inner) = inner.as_object_mut() {
        set(inner, rest, value);
    }
}

/// Removes the value at `path`, and any intermediate object that becomes empty.
pub(super) fn remove(object: &mut Map, path: &[&str]) {
    let Some((first, rest)) = path.split_first() else { return };
    if !rest.is_empty() {
        let Some(inner) = object.get_mut(*first).and_then(Value::as_object_mut) else { return };
        remove(inner, rest);
        if !inner.is_empty() {
            return;
        }
    }
    object.shift_remove(*first);
}

/// Describes a value's type, for errors that must not quote it.
pub(super) fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "is null",
        Value::Bool(_) => "is a boolean",
        Value::Number(_) => "is a number",
        Value::String(_) => "is a string",
        Value::Array(_) => "is an array",
        Value::Object(_) => "is an object",
    }
}
