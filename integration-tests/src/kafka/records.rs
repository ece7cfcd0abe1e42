//! Writes and reads records with plain `rdkafka` clients.

use std::{collections::BTreeMap, time::Duration};

use rdkafka::{
    Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    message::{BorrowedMessage, Header, Headers, OwnedHeaders},
    producer::{FutureProducer, FutureRecord},
};

use super::{REQUEST_TIMEOUT, client, consumer, leaders};
use crate::{
    services::KafkaCluster,
    wait::{TIMEOUT, await_some, block_on, retry},
};

const READER: &str = "plain-reader";
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// A record's content, without its position and its timestamp.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlainRecord {
    /// The key, or `None` if it is null.
    pub key: Option<Vec<u8>>,
    /// The payload, or `None` for a tombstone.
    pub payload: Option<Vec<u8>>,
    /// The headers in their order. A name may repeat, and a value may be null.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl PlainRecord {
    /// Creates a record without headers.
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

    fn of(message: &BorrowedMessage<'_>) -> Self {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let headers = message.headers().into_iter().flat_map(Headers::iter);
        Self {
            key: owned(message.key()),
            payload: owned(message.payload()),
            headers: headers.map(|header| (header.key.to_owned(), owned(header.value))).collect(),
        }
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
    read_all(&consumer(cluster, READER), topic, partition)
}

/// Returns all records of a topic that has no transaction markers, by partition.
pub fn read_topic(cluster: &KafkaCluster, topic: &str) -> BTreeMap<i32, Vec<PlainRecord>> {
    let reader = consumer(cluster, READER);
    let partitions = leaders(cluster, topic).into_keys();
    partitions.map(|partition| (partition, read_all(&reader, topic, partition))).collect()
}

/// Waits for the first `count` records of partition 0, and returns their payloads as text.
pub fn read_payloads(cluster: &KafkaCluster, topic: &str, count: usize) -> Vec<String> {
    let records = read_first(&consumer(cluster, READER), topic, 0, count);
    records.into_iter().map(|record| String::from_utf8(record.payload.unwrap()).unwrap()).collect()
}

fn read_all(reader: &BaseConsumer, topic: &str, partition: i32) -> Vec<PlainRecord> {
    // A broker lists a new partition before it has opened the log.
    let (low, high) = await_some("the leader reports its offsets", || {
        reader.fetch_watermarks(topic, partition, REQUEST_TIMEOUT).ok()
    });
    read_first(reader, topic, partition, usize::try_from(high - low).unwrap())
}

fn read_first(reader: &BaseConsumer, topic: &str, partition: i32, count: usize) -> Vec<PlainRecord> {
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, partition, Offset::Beginning).unwrap();
    reader.assign(&assignment).unwrap();
    let read = |index| {
        // The client reports broken connections as errors, and recovers from them.
        let mut last_error = None;
        let polled = retry(TIMEOUT, Duration::ZERO, || {
            reader.poll(POLL_TIMEOUT).ok_or(())?.map_err(|error| last_error = Some(error))
        });
        let Ok(message) = polled else {
            panic!("read {index} of {count} records of {topic}/{partition}; last error: {last_error:?}");
        };
        PlainRecord::of(&message)
    };
    (0..count).map(read).collect()
}
