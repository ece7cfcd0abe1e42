//! Formats the content and the location of a message. `produce --input json` reads the JSON form.

use serde_json::{Map, Value, json};
use zms_sdk::Receipt;

use crate::text::{display_bytes, insert_bytes, sanitize};

/// Formats the key, the payload and each header, separated by tabs.
pub(crate) fn content_text<'a>(
    key: Option<&[u8]>,
    payload: Option<&[u8]>,
    headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
) -> String {
    let headers = headers.map(|(name, value)| format!("{}={}", sanitize(name), display_bytes(value)));
    [display_bytes(key), display_bytes(payload)].into_iter().chain(headers).collect::<Vec<_>>().join("\t")
}

/// Returns the fields `key`, `payload` and `headers`, which preserve every byte.
pub(crate) fn content_json<'a>(
    key: Option<&[u8]>,
    payload: Option<&[u8]>,
    headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
) -> Map<String, Value> {
    let mut object = Map::new();
    insert_bytes(&mut object, "key", key);
    insert_bytes(&mut object, "payload", payload);
    let headers = headers.map(|(name, value)| {
        let mut shown = Map::from_iter([("name".to_owned(), name.into())]);
        insert_bytes(&mut shown, "value", value);
        Value::Object(shown)
    });
    object.insert("headers".to_owned(), headers.collect());
    object
}

pub(crate) fn location(receipt: &Receipt) -> String {
    let offset = receipt.offset.map_or_else(|| "?".to_owned(), |offset| offset.to_string());
    format!("{}/{}@{offset}", receipt.cluster, receipt.partition)
}

pub(crate) fn receipt_json(receipt: &Receipt) -> Value {
    json!({
        "cluster": receipt.cluster.as_str(),
        "topic": receipt.topic.as_str(),
        "partition": receipt.partition,
        "offset": receipt.offset,
        "timestamp": receipt.timestamp_ms,
    })
}
