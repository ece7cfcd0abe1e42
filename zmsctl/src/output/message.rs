//! Formats the content and the location of a message. `produce --input json` reads the JSON form.

use serde_json::{Map, Value, json};
use zms_sdk_client::{ClusterName, Receipt, TopicName, engine::Record};

use crate::text::{display_bytes, insert_bytes, sanitize};

/// Formats a record as `consume` and `topic tail` print it.
pub(crate) fn record_text(cluster: &ClusterName, record: &Record<'_>) -> String {
    let content = content_text(record.key, record.payload, headers(record));
    format!("{cluster}/{}@{}\t{content}", record.partition, record.offset)
}

pub(crate) fn record_json(cluster: &ClusterName, topic: &TopicName, record: &Record<'_>) -> Value {
    let mut object = Map::new();
    object.insert("cluster".to_owned(), cluster.as_str().into());
    object.insert("topic".to_owned(), topic.as_str().into());
    object.insert("partition".to_owned(), record.partition.into());
    object.insert("offset".to_owned(), record.offset.into());
    object.insert("timestamp".to_owned(), json!(record.timestamp_ms));
    object.extend(content_json(record.key, record.payload, headers(record)));
    Value::Object(object)
}

fn headers<'a>(record: &Record<'a>) -> impl Iterator<Item = (&'a str, Option<&'a [u8]>)> {
    record.headers.iter().map(|header| (header.name, header.value))
}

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
