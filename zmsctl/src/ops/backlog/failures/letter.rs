//! A dead letter, as read from its topic.

use std::{fmt, str::FromStr};

use serde_json::{Value, json};
use zms_sdk_client::{ClusterName, Message, TopicName, engine::Record};

/// The prefix of the headers that the SDK adds to a dead letter.
pub(crate) const PREFIX: &str = "__zms.dlq.";

/// A hash of a letter's timestamp, key, payload and headers, all of which a history copy preserves. The headers include
/// the original's offset, so the letters of two messages differ. Ids are stored, so the hash must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct LetterId(u64);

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
pub(crate) struct Origin {
    pub(crate) topic: TopicName,
    pub(crate) cluster: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: Option<i64>,
}

impl Origin {
    pub(crate) fn json(&self) -> Value {
        json!({
            "cluster": self.cluster,
            "topic": self.topic.as_str(),
            "partition": self.partition,
            "offset": self.offset,
            "timestamp": self.timestamp_ms,
        })
    }
}

pub(crate) struct Letter {
    pub(crate) id: LetterId,
    /// The cluster, partition and offset of the letter itself.
    pub(crate) location: (ClusterName, i32, i64),
    pub(crate) failed_at_ms: Option<i64>,
    pub(crate) group: String,
    pub(crate) origin: Origin,
    pub(crate) attempts: Option<u64>,
    pub(crate) times: Option<u64>,
    pub(crate) error: String,
    /// The original's key, payload and headers.
    pub(crate) message: Message,
}

impl Letter {
    /// Returns `None` if the record's headers do not name a group and an origin.
    pub(crate) fn parse(cluster: &ClusterName, record: &Record<'_>) -> Option<Self> {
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
            message: message_of(record, |name| !name.starts_with(PREFIX)),
        })
    }
}

fn header<T: FromStr>(record: &Record<'_>, name: &str) -> Option<T> {
    let found = record.headers.iter().rfind(|header| header.name.strip_prefix(PREFIX) == Some(name))?;
    String::from_utf8_lossy(found.value?).parse().ok()
}

/// Returns a record's key and payload, and the headers whose names pass `keeps`.
pub(crate) fn message_of(record: &Record<'_>, keeps: impl Fn(&str) -> bool) -> Message {
    let mut message = record.payload.map_or_else(Message::default, |payload| Message::new(payload.to_vec()));
    if let Some(key) = record.key {
        message = message.key(key.to_vec());
    }
    let headers = record.headers.iter().filter(|header| keeps(header.name));
    headers.fold(message, |message, header| match header.value {
        Some(value) => message.header(header.name, value.to_vec()),
        None => message.null_header(header.name),
    })
}

#[cfg(test)]
mod tests {
    use zms_core::consumer::backpressure::Load;
    use zms_sdk_client::engine::RecordsBuilder;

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
