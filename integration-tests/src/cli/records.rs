//! Writes and reads records with plain `rdkafka` clients.

use rdkafka::{
    Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    message::{Header, Headers, OwnedHeaders},
    producer::{FutureProducer, FutureRecord},
};

use super::kafka::{REQUEST_TIMEOUT, block_on, client};
use crate::services::KafkaCluster;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlainRecord {
    pub key: Option<Vec<u8>>,
    pub payload: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl PlainRecord {
    pub fn text(key: &str, payload: &str) -> Self {
        Self { key: Some(key.into()), payload: Some(payload.into()), headers: Vec::new() }
    }

    /// Records that a conversion to text, or a confusion of null and empty, would change.
    pub fn awkward() -> Vec<Self> {
        let binary: Vec<u8> = (0..=255).collect();
        let headers: [(_, Option<&[u8]>); 6] = [
            ("h", Some(b"1")),
            ("null", None),
            ("h", Some(b"")),
            ("", Some(&binary)),
            ("订\t", Some(b"\0")),
            ("h", Some(b"1")),
        ];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.map(<[u8]>::to_vec))).to_vec();
        vec![
            Self { key: Some(binary.clone()), payload: Some(binary), headers: headers.clone() },
            Self::default(),
            Self::text("", ""),
            Self { payload: None, headers, ..Self::text("tombstone", "") },
            Self { key: None, ..Self::text("", "{\r\n\t\"total\": 12\n}\n") },
            Self::text("null", "\u{FEFF}\0\u{1b}[2J\u{7f}\u{9b}\u{202e}\\u0041 😀 "),
        ]
    }
}

/// Appends records to one partition.
pub fn write_records(cluster: &KafkaCluster, topic: &str, partition: i32, records: &[PlainRecord]) {
    let producer: FutureProducer = client(cluster).set("enable.idempotence", "true").create().unwrap();
    let send = |plain: &PlainRecord| {
        let add = |all: OwnedHeaders, (key, value): &(String, Option<Vec<u8>>)| {
            all.insert(Header { key, value: value.as_ref() })
        };
        let mut record = FutureRecord::to(topic)
            .partition(partition)
            .headers(plain.headers.iter().fold(OwnedHeaders::new(), add));
        (record.key, record.payload) = (plain.key.as_ref(), plain.payload.as_ref());
        producer.send_result(record).unwrap()
    };
    for sent in records.iter().map(send).collect::<Vec<_>>() {
        block_on(sent).unwrap().unwrap();
    }
}

/// Returns all records of a partition that has no transaction markers.
pub fn read_records(cluster: &KafkaCluster, topic: &str, partition: i32) -> Vec<PlainRecord> {
    let consumer: BaseConsumer =
        client(cluster).set("group.id", "plain-reader").set("enable.auto.commit", "false").create().unwrap();
    let (low, high) = consumer.fetch_watermarks(topic, partition, REQUEST_TIMEOUT).unwrap();
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, partition, Offset::Offset(low)).unwrap();
    consumer.assign(&assignment).unwrap();
    let read = |_| {
        let message = consumer.poll(REQUEST_TIMEOUT).unwrap().unwrap();
        let headers = message.headers().into_iter().flat_map(Headers::iter);
        PlainRecord {
            key: message.key().map(<[u8]>::to_vec),
            payload: message.payload().map(<[u8]>::to_vec),
            headers: headers
                .map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec)))
                .collect(),
        }
    };
    (low..high).map(read).collect()
}
