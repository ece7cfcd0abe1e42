//! `--copy-history`, checked with plain rdkafka clients.

mod faults;
mod live;
mod managed;
mod plan;
mod records;

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rdkafka::{
    Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    error::KafkaError,
    message::{Header, Headers, OwnedHeaders},
    producer::{BaseProducer, BaseRecord, Producer},
};
use zms_integration_tests::{
    cli::{Background, Exited, Operator},
    deployment::Deployment,
    kafka::client_with,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that},
};

const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
/// Keeps the copy of [`Deployment::fill`] running for minutes.
const SLOW: &str = "--copy-rate 1KiB";
const FAST: &str = "--copy-rate 1GiB";

/// Everything that a copy preserves.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Record {
    partition: i32,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
    timestamp: Option<i64>,
}

impl Record {
    fn new(partition: i32, key: &str, value: impl Into<Vec<u8>>) -> Self {
        let yesterday = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() - 86_400_000;
        let timestamp = Some(yesterday.try_into().unwrap());
        Self { partition, key: Some(key.into()), value: Some(value.into()), headers: Vec::new(), timestamp }
    }
}

/// Creates a topic with two partitions and these settings on the shared cluster a.
fn deployment(settings: &[(&str, &str)]) -> Deployment {
    deployment_between(Operator::with_clusters(), Shared::get().a(), Shared::get().b(), settings)
}

fn deployment_between<'a>(
    operator: Operator,
    source: &'a KafkaCluster,
    target: &'a KafkaCluster,
    settings: &[(&str, &str)],
) -> Deployment {
    let fixture = Deployment::between(operator, source, target);
    source.create_topic_with(&fixture.topic, 2, settings).unwrap();
    fixture.done("topic add $T --cluster a");
    fixture
}

/// Steps that the tests of the history copy share.
trait HistorySteps {
    fn new_group(&self, options: &str) -> String;
    fn copy(&self, options: &str) -> Background;
    /// Fills the source, starts a slow copy, and waits for its first checkpoint.
    fn start_slow_copy(&self, options: &str) -> Background;
    fn await_copied(&self, offsets: u64);
    fn fill(&self);
    fn send(&self, producer: &BaseProducer, records: impl IntoIterator<Item = Record>);
    /// Returns the committed records, ordered by partition and offset.
    fn read(&self, cluster: &KafkaCluster) -> Vec<Record>;
    fn assert_copied(&self, count: usize);
}

impl HistorySteps for Deployment {
    fn new_group(&self, options: &str) -> String {
        let group = Shared::unique("history-group");
        self.done(&format!("group add {group} --topic $T {options}"));
        group
    }

    fn copy(&self, options: &str) -> Background {
        self.start(&format!("--copy-history {options}"))
    }

    fn start_slow_copy(&self, options: &str) -> Background {
        self.fill();
        let running = self.copy(&format!("{SLOW} {options}"));
        self.await_copied(1);
        running
    }

    fn await_copied(&self, offsets: u64) {
        await_that("the copy advances", || self.status()["copy"]["copied"].as_u64() >= Some(offsets));
    }

    fn fill(&self) {
        let record =
            |number: i32| Record::new(number % 2, &format!("key-{number}"), format!("{number:0200}"));
        self.send(&producer(self.source(), &[]), (0..1000).map(record));
    }

    fn send(&self, producer: &BaseProducer, records: impl IntoIterator<Item = Record>) {
        for record in records {
            let headers = record.headers.iter().map(|(key, value)| Header { key, value: value.as_ref() });
            let record = BaseRecord {
                key: record.key.as_ref(),
                payload: record.value.as_ref(),
                timestamp: Some(record.timestamp.unwrap_or(-1)),
                headers: Some(headers.fold(OwnedHeaders::new(), OwnedHeaders::insert)),
                ..BaseRecord::to(&self.topic).partition(record.partition)
            };
            producer.send(record).unwrap();
            while producer.in_flight_count() > 50_000 {
                producer.poll(Duration::from_millis(10));
            }
        }
        producer.flush(TIMEOUT).unwrap();
    }

    fn read(&self, cluster: &KafkaCluster) -> Vec<Record> {
        let properties = [
            ("group.id", "history-check"),
            ("enable.auto.commit", "false"),
            ("enable.partition.eof", "true"),
            ("fetch.queue.backoff.ms", "10"),
            ("fetch.wait.max.ms", "20"),
        ];
        let consumer: BaseConsumer = client_with(cluster, &properties).create().unwrap();
        let metadata = consumer.fetch_metadata(Some(&self.topic), TIMEOUT).unwrap();
        let mut open: BTreeSet<i32> = (0..).take(metadata.topics()[0].partitions().len()).collect();
        let mut partitions = TopicPartitionList::new();
        for partition in &open {
            partitions.add_partition_offset(&self.topic, *partition, Offset::Beginning).unwrap();
        }
        consumer.assign(&partitions).unwrap();
        let (mut records, owned) = (Vec::new(), |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec));
        while !open.is_empty() {
            match consumer.poll(TIMEOUT).unwrap() {
                Ok(message) => {
                    let headers = message.headers().into_iter().flat_map(Headers::iter);
                    records.push(Record {
                        partition: message.partition(),
                        key: owned(message.key()),
                        value: owned(message.payload()),
                        headers: headers.map(|header| (header.key.to_owned(), owned(header.value))).collect(),
                        timestamp: message.timestamp().to_millis(),
                    });
                }
                Err(KafkaError::PartitionEOF(partition)) => drop(open.remove(&partition)),
                Err(error) => panic!("{error}"),
            }
        }
        records.sort_by_key(|record| record.partition);
        records
    }

    #[track_caller]
    fn assert_copied(&self, count: usize) {
        let (source, target) = (self.read(self.source()), self.read(self.target()));
        assert_eq!((source.len(), target.len()), (count, count));
        assert_eq!(source.iter().zip(&target).position(|(original, copy)| original != copy), None);
    }
}

fn producer(cluster: &KafkaCluster, properties: &[(&str, &str)]) -> BaseProducer {
    client_with(cluster, properties).set("enable.idempotence", "true").create().unwrap()
}

#[track_caller]
fn assert_fails_with(ended: &Exited, text: &str) {
    assert!(
        ended.code != 0 && (ended.stdout.contains(text) || ended.stderr.contains(text)),
        "{text}: {ended:?}"
    );
}
