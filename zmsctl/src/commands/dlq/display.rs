//! Formats a dead letter as text and as JSON.

use std::fmt;

use serde_json::{Map, Value, json};
use zms_sdk_client::{Message, TopicName};

use crate::{
    ops::backlog::failures::letter::{Letter, Origin},
    output::message::{content_json, content_text},
    text::sanitize,
    time::utc,
};

/// The names of the fields of [`Letter::text`].
pub(super) const HEADING: &str = "ID\tFAILED\tORIGIN\tATTEMPTS\tERROR\tKEY\tPAYLOAD\tHEADERS";

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}@{}", self.topic, sanitize(&self.cluster), self.partition, self.offset)
    }
}

impl Letter {
    pub(crate) fn text(&self, is_replayed: bool) -> String {
        let Self { id, origin, message, .. } = self;
        let state = if is_replayed { " (replayed)" } else { "" };
        let failed_at = self.failed_at_ms.map_or_else(|| "-".to_owned(), |millis| utc(millis.unsigned_abs()));
        let attempts = self.attempts.map_or_else(|| "-".to_owned(), |attempts| attempts.to_string());
        let content = content_text(bytes(message.key_bytes()), bytes(message.payload()), headers(message));
        format!("{id}{state}\t{failed_at}\t{origin}\t{attempts}\t{}\t{content}", sanitize(&self.error))
    }

    /// `topic` is the dead-letter topic. Everything that `consume` does not print is under `deadLetter`.
    pub(crate) fn json(&self, topic: &TopicName, is_replayed: bool) -> Value {
        let Self { location: (cluster, partition, offset), message, .. } = self;
        let mut object = Map::new();
        object.insert("cluster".to_owned(), cluster.as_str().into());
        object.insert("topic".to_owned(), topic.as_str().into());
        object.insert("partition".to_owned(), json!(partition));
        object.insert("offset".to_owned(), json!(offset));
        object.insert("timestamp".to_owned(), json!(self.failed_at_ms));
        object.extend(content_json(bytes(message.key_bytes()), bytes(message.payload()), headers(message)));
        let failure = json!({
            "id": self.id.to_string(),
            "group": self.group,
            "origin": self.origin.json(),
            "attempts": self.attempts,
            "times": self.times,
            "error": self.error,
            "replayed": is_replayed,
        });
        object.insert("deadLetter".to_owned(), failure);
        Value::Object(object)
    }
}

fn bytes(part: Option<&impl AsRef<[u8]>>) -> Option<&[u8]> {
    part.map(AsRef::as_ref)
}

fn headers(message: &Message) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
    message.headers().iter().map(|header| (header.name.as_str(), header.value.as_deref()))
}
