//! Formats counts, lists and untrusted text for messages.

pub(crate) mod details;
pub(crate) mod fold;

use std::fmt::Write as _;

use serde_json::{Map, Value};
use zms_core::text::is_unprintable;
pub(crate) use zms_core::text::plural;

/// Says how many topics are in a place: `1 of 2 topics is on b`.
pub(crate) fn topics_in_place(count: u64, total: u64, place: &str) -> String {
    let verb = if count == 1 || total == 1 { "is" } else { "are" };
    format!("{count} of {} {verb} {place}", plural(total, "topic"))
}

/// Prepares a name or a message for one line of output.
pub(crate) fn sanitize(text: &str) -> String {
    on_one_line(&details::shown(text))
}

/// Replaces control characters, newlines and tabs included, so that a value stays within its line and column.
fn on_one_line(text: &str) -> String {
    text.chars().map(|char| if is_unprintable(char) { '\u{FFFD}' } else { char }).collect()
}

/// Formats bytes as lossy UTF-8, and absent bytes as `(null)`.
pub(crate) fn display_bytes(bytes: Option<&[u8]>) -> String {
    bytes.map_or_else(|| "(null)".to_owned(), |bytes| on_one_line(&String::from_utf8_lossy(bytes)))
}

/// Inserts bytes into a JSON object as a string, or as hex under `<name>Hex` if they are not UTF-8.
pub(crate) fn insert_bytes(object: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    let (name, value) = match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => (name.to_owned(), Value::Null),
        Some((_, Ok(text))) => (name.to_owned(), text.into()),
        Some((bytes, Err(_))) => (format!("{name}Hex"), hex::encode(bytes).into()),
    };
    object.insert(name, value);
}

/// Lists the first five names and counts the rest: `a, b, c, d, e and 3 more`.
pub(crate) fn first_few(names: &[&str]) -> String {
    match names.split_at_checked(5) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Replaces control characters other than newline and tab, and bidirectional overrides, with `\uXXXX`. That
/// is JSON's notation, so JSON output keeps its values.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        if is_unprintable(char) && !matches!(char, '\n' | '\t') {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(char));
        } else {
            escaped.push(char);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verb_agrees_with_the_number_of_topics() {
        assert_eq!(topics_in_place(1, 1, "on b"), "1 of 1 topic is on b");
        assert_eq!(topics_in_place(1, 2, "on b"), "1 of 2 topics is on b");
        assert_eq!(topics_in_place(0, 2, "on b"), "0 of 2 topics are on b");
    }

    #[test]
    fn binary_data_is_displayed_without_control_characters() {
        assert_eq!(display_bytes(None), "(null)");
        assert_eq!(display_bytes(Some(b"")), "");
        assert_eq!(display_bytes(Some(b"a\x1b[31m\xff")), "a\u{FFFD}[31m\u{FFFD}");
        let mut object = Map::new();
        insert_bytes(&mut object, "key", Some(b"k"));
        insert_bytes(&mut object, "payload", Some(b"\xff\x00"));
        insert_bytes(&mut object, "none", None);
        assert_eq!(Value::Object(object).to_string(), r#"{"key":"k","payloadHex":"ff00","none":null}"#);
    }
}
