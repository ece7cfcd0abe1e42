//! A dead letter, as read from its topic.

use std::{fmt, str::FromStr};

use serde_json::{Map, Value, json};
use zms_sdk::{ClusterName, Message, TopicName, spi::Record};

use crate::{
    output::{
        message::{content_json, content_text},
        text::sanitize,
    },
    time::utc,
};

/// The prefix of the headers that the SDK adds to a dead letter.
pub(super) const PREFIX: &str = "__zms.dlq.";

/// The names of the fields of [`Letter::text`].
pub(super) const HEADING: &str = "ID\tFAILED\tORIGIN\tATTEMPTS\tERROR\tKEY\tPAYLOAD\tHEADERS";

/// A hash of a letter's timestamp, key, payload and headers, all of which a history copy preserves. The headers include
/// the original's offset, so the letters of two messages differ. Ids are stored, so the hash must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct LetterId(u64);

impl LetterId {
    /// Computes the 64-bit FNV-1a hash of the parts, each preceded by its length.
    fn of(record: &Record<'_>) -> Self {
        let timestamp = record.timestamp_ms.unwrap_or(-1).to_be_bytes();
        let headers = record.headers.iter().flat_map(|header| [Some(header.name.as_bytes()), header.value]);
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        for part in [Some(&timestamp[..]), record.key, record.payload].into_iter().chain(headers) {
            let length = part.map_or(u64::MAX, |part| part.len() as u64).to_be_bytes();
            for byte in length.iter().chain(part.unwrap_or_default()) {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
        Self(hash)
    }
}

impl fmt::Display for LetterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for LetterId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
        id.map(Self).ok_or("expected the 16 hexadecimal digits that `zmsctl dlq list` prints")
    }
}

/// The location of the message that failed.
pub(super) struct Origin {
    pub(super) topic: TopicName,
    cluster: String,
    pub(super) partition: i32,
    offset: i64,
    timestamp_ms: Option<i64>,
}

impl Origin {
    pub(super) fn json(&self) -> Value {
        json!({
            "cluster": self.cluster,
            "topic": self.topic.as_str(),
            "partition": self.partition,
            "offset": self.offset,
            "timestamp": self.timestamp_ms,
        })
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}@{}", self.topic, sanitize(&self.cluster), self.partition, self.offset)
    }
}

pub(super) struct Letter {
    pub(super) id: LetterId,
    /// The cluster, partition and offset of the letter itself.
    location: (ClusterName, i32, i64),
    pub(super) failed_at_ms: Option<i64>,
    pub(super) group: String,
    pub(super) origin: Origin,
    pub(super) attempts: Option<u64>,
    times: Option<u64>,
    pub(super) error: String,
    /// The original's key, payload and headers.
    pub(super) message: Message,
}

impl Letter {
    /// Returns `None` if the record's headers do not name a group and an origin.
    pub(super) fn parse(cluster: &ClusterName, record: &Record<'_>) -> Option<Self> {
        let origin = Origin {
            topic: header(record, "topic")?,
            cluster: header(record, "cluster")?,
            partition: header(record, "partition").filter(|partition| *partition >= 0)?,
            offset: header(record, "offset")?,
            timestamp_ms: header(record, "timestamp"),
        };
        Some(Self {
            id: LetterId::of(record),
            location: (cluster.clone(), record.partition, record.offset),
            failed_at_ms: record.timestamp_ms,
            group: header(record, "group")?,
            origin,
            attempts: header(record, "attempts"),
            times: header(record, "times"),
            error: header(record, "error").unwrap_or_default(),
            message: original(record),
        })
    }

    pub(super) fn text(&self, is_replayed: bool) -> String {
        let Self { id, origin, message, .. } = self;
        let state = if is_replayed { " (replayed)" } else { "" };
        let failed_at = self.failed_at_ms.map_or_else(|| "-".to_owned(), |millis| utc(millis.unsigned_abs()));
        let attempts = self.attempts.map_or_else(|| "-".to_owned(), |attempts| attempts.to_string());
        let content = content_text(bytes(message.key_bytes()), bytes(message.payload()), headers(message));
        format!("{id}{state}\t{failed_at}\t{origin}\t{attempts}\t{}\t{content}", sanitize(&self.error))
    }

    /// `topic` is the dead-letter topic. Everything that `consume` does not print is under `deadLetter`.
    pub(super) fn json(&self, topic: &TopicName, is_replayed: bool) -> Value {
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

fn header<T: FromStr>(record: &Record<'_>, name: &str) -> Option<T> {
    let found = record.headers.iter().rfind(|header| header.name.strip_prefix(PREFIX) == Some(name))?;
    String::from_utf8_lossy(found.value?).parse().ok()
}

fn original(record: &Record<'_>) -> Message {
    let mut message = record.payload.map_or_else(Message::default, |payload| Message::new(payload.to_vec()));
    if let Some(key) = record.key {
        message = message.key(key.to_vec());
    }
    let headers = record.headers.iter().filter(|header| !header.name.starts_with(PREFIX));
    headers.fold(message, |message, header| match header.value {
        Some(value) => message.header(header.name, value.to_vec()),
        None => message.null_header(header.name),
    })
}

fn bytes(part: Option<&impl AsRef<[u8]>>) -> Option<&[u8]> {
    part.map(AsRef::as_ref)
}

fn headers(message: &Message) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
    message.headers().iter().map(|header| (header.name.as_str(), header.value.as_deref()))
}

#[cfg(test)]
mod tests {
    use zms_sdk::spi::{Load, RecordsBuilder};

    use super::*;

    fn id(offset: i64, timestamp: i64, key: Option<&[u8]>, header: Option<&[u8]>) -> String {
        let mut records = RecordsBuilder::with_capacity(0, Load::default());
        records.push(offset, Some(timestamp), key, Some(b"paid"));
        records.header("h", header);
        LetterId::of(&records.build().get(0)).to_string()
    }

    #[test]
    fn an_id_depends_on_the_content_and_the_time_but_not_on_the_offset() {
        let stored = "ebf270561ff6dc8f";
        assert_eq!([id(0, 7, None, None), id(9, 7, None, None)], [stored; 2]);
        for other in [id(0, 8, None, None), id(0, 7, Some(b""), None), id(0, 7, None, Some(b""))] {
            assert_ne!(other, stored);
        }
        assert_eq!(stored.parse::<LetterId>().unwrap().to_string(), stored);
    }
}
