//! Writes TOML with one table for each entry and one line for each setting, so that a change shows as a small diff.

use std::fmt::Write as _;

use serde_json::Value;

use super::fields::Fields;
use crate::text::escape;

pub(crate) fn table(section: &str, name: &str, fields: &Fields) -> String {
    let mut text = format!("\n[{section}.{}]\n", key(name));
    for (key, field) in flatten(fields) {
        let _ = writeln!(text, "{key} = {}", value(field));
    }
    text
}

/// Returns each value under its dotted key.
pub(crate) fn flatten(fields: &Fields) -> Vec<(String, &Value)> {
    let mut lines = Vec::new();
    for (name, field) in fields {
        match field {
            Value::Object(inner) => {
                lines.extend(inner.iter().map(|(inner, it)| (format!("{name}.{}", key(inner)), it)));
            }
            _ => lines.push((name.clone(), field)),
        }
    }
    lines
}

pub(crate) fn value(field: &Value) -> String {
    match field {
        Value::Array(items) => format!("[{}]", items.iter().map(value).collect::<Vec<_>>().join(", ")),
        // Spares JSON text its escapes. The output's own escapes would have no meaning in a literal string.
        Value::String(text) if escape(text) == *text => toml::Value::from(text.as_str()).to_string(),
        // TOML has all of JSON's escapes.
        other => escape(&other.to_string()),
    }
}

fn key(name: &str) -> String {
    let is_bare =
        !name.is_empty() && name.chars().all(|char| char.is_ascii_alphanumeric() || "_-".contains(char));
    if is_bare { name.to_owned() } else { escape(&Value::from(name).to_string()) }
}
