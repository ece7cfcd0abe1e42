//! Parses the servers' JSON, in which a map's keys may be bare numbers or whole objects.

use std::str::FromStr;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Malformed;

/// Deeper than any response. `serde_json` has the same limit.
const MAX_DEPTH: usize = 128;

/// Parses a body. A key that is not a string is passed on as its own JSON text.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Malformed> {
    parse_strictly(&quote_keys(body)?)
}

/// Reads a value of a table of strings, in which a later release may have a number or a boolean instead.
pub(crate) fn scalar<T: FromStr>(value: &Value) -> Option<T> {
    match value {
        Value::String(text) => text.parse().ok(),
        Value::Number(_) | Value::Bool(_) => value.to_string().parse().ok(),
        _ => None,
    }
}

pub(super) fn parse_strictly<T: DeserializeOwned>(json: &[u8]) -> Result<T, Malformed> {
    // The error's own text may quote a string of any length.
    serde_json::from_slice(json).map_err(|error| {
        Malformed(format!("unexpected JSON ({:?} error at column {})", error.classify(), error.column()))
    })
}

fn quote_keys(mut rest: &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut quoted = Vec::with_capacity(rest.len());
    let (mut open, mut expects_key) = (Vec::new(), false);
    while let Some(&byte) = rest.first() {
        let length = match byte {
            b'"' => string_length(rest),
            b'{' | b'-' | b'0'..=b'9' if expects_key => key_length(rest),
            _ => 1,
        };
        let (token, after) = rest.split_at(length);
        if expects_key && matches!(byte, b'{' | b'-' | b'0'..=b'9') {
            serde_json::to_writer(&mut quoted, &String::from_utf8_lossy(token)).expect("a string serializes");
        } else {
            quoted.extend_from_slice(token);
            match byte {
                b'{' | b'[' if open.len() == MAX_DEPTH => {
                    return Err(Malformed("JSON is too deep".to_owned()));
                }
                b'{' | b'[' => open.push(byte),
                b'}' | b']' => drop(open.pop()),
                _ => {}
            }
        }
        if !byte.is_ascii_whitespace() {
            expects_key = matches!(token, b"{" | b",") && open.last() == Some(&b'{');
        }
        rest = after;
    }
    Ok(quoted)
}

/// Returns the length of the string at the start of `json`, with its quotes.
fn string_length(json: &[u8]) -> usize {
    let mut at = 1;
    while let Some(&byte) = json.get(at) {
        at += if byte == b'\\' { 2 } else { 1 };
        if byte == b'"' {
            break;
        }
    }
    at.min(json.len())
}

/// Returns the length of the number or the object at the start of `json`, which a colon ends.
fn key_length(json: &[u8]) -> usize {
    let (mut at, mut depth) = (0, 0_usize);
    while let Some(&byte) = json.get(at) {
        match byte {
            b':' if depth == 0 => break,
            b'{' => depth += 1,
            b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        at += if byte == b'"' { string_length(&json[at..]) } else { 1 };
    }
    at
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_and_objects_become_string_keys() {
        let body = br#"{"a@g":{0:5,
            -1:[1,{2:"x:{\"}"}]},{"queueId":0,"topic":"t:}"}:7}"#;
        let expected =
            json!({ "a@g": { "0": 5, "-1": [1, { "2": "x:{\"}" }] }, r#"{"queueId":0,"topic":"t:}"}"#: 7 });
        assert_eq!(parse::<Value>(body), Ok(expected));
    }

    #[test]
    fn damaged_bodies_are_errors() {
        for body in [&b""[..], b"{", b"{0", b"{{", b"{\"a\\", b"}", &[b'['; 1000]] {
            assert!(parse::<Value>(body).is_err(), "{body:?}");
        }
    }
}
