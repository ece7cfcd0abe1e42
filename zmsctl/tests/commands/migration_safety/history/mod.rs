//! `--copy-history`, checked with plain rdkafka clients.

mod faults;
mod live;
mod plan;
mod records;

use std::{
    collections::BTreeSet,
    process::Child,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier},
    client::DefaultClientContext,
    consumer::{BaseConsumer, Consumer},
    error::KafkaError,
    message::{Header, Headers, OwnedHeaders},
    producer::{BaseProducer, BaseRecord, Producer},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use zms_integration_tests::{
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that},
};

use crate::operator::{Ended, Operator, end};

const QUICK: [&str; 4] = ["--replica-lag", "1s", "--linger", "1s"];
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
/// Keeps the copy of [`Fixture::fill`] running for minutes.
const SLOW: [&str; 2] = ["--copy-rate", "1KiB"];
const FAST: [&str; 2] = ["--copy-rate", "1GiB"];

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

/// A topic of two partitions on cluster a, in a registry of its own.
struct Fixture {
    operator: Operator,
    topic: String,
    source: &'static KafkaCluster,
    target: &'static KafkaCluster,
}

/// A running command, which is killed with SIGKILL when it is dropped.
struct Running(Option<Child>);

impl Running {
    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.0.as_ref().unwrap()), signal).unwrap();
    }

    #[track_caller]
    fn end(mut self) -> Ended {
        end(self.0.take().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill();
            eprintln!("{}", String::from_utf8_lossy(&child.wait_with_output().unwrap().stderr));
        }
    }
}

impl Fixture {
    fn new(settings: &[(&str, &str)]) -> Self {
        Self::between(Operator::with_clusters(), Shared::get().a(), Shared::get().b(), settings)
    }

    fn between(
        operator: Operator,
        source: &'static KafkaCluster,
        target: &'static KafkaCluster,
        settings: &[(&str, &str)],
    ) -> Self {
        let topic = Shared::unique("history");
        source.create_topic_with(&topic, 2, settings).unwrap();
        operator.done(&["topic", "add", &topic, "--cluster", "a"]);
        Self { operator, topic, source, target }
    }

    fn add_group(&self, more: &[&str]) -> String {
        let group = Shared::unique("history-group");
        self.operator.done(&[&["group", "add", &group, "--topic", &self.topic], more].concat());
        group
    }

    fn spawn(&self, command: &[&str], more: &[&str]) -> Running {
        Running(Some(self.operator.spawn(&[command, &QUICK, more].concat())))
    }

    fn migrate(&self, more: &[&str]) -> Running {
        self.spawn(&["topic", "migrate", &self.topic, "--to", "b"], more)
    }

    fn copy(&self, more: &[&str]) -> Running {
        self.migrate(&[&["--copy-history"], more].concat())
    }

    fn resume(&self, more: &[&str]) -> Running {
        self.spawn(&["migrate", "resume", &self.topic], more)
    }

    /// Fills the source, starts a slow copy, and waits for its first checkpoint.
    fn start_slow_copy(&self, more: &[&str]) -> Running {
        self.fill();
        let running = self.copy(&[&SLOW, more].concat());
        self.await_copied(1);
        running
    }

    fn status(&self) -> Value {
        self.operator.json(&["migrate", "status", &self.topic, "-o", "json"])
    }

    fn await_copied(&self, offsets: u64) {
        await_that("the copy advances", || self.status()["copy"]["copied"].as_u64() >= Some(offsets));
    }

    fn fill(&self) {
        let record =
            |number: i32| Record::new(number % 2, &format!("key-{number}"), format!("{number:0200}"));
        self.send(&producer(self.source, &[]), (0..1000).map(record));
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

    /// Returns the committed records, ordered by partition and offset.
    fn read(&self, cluster: &KafkaCluster) -> Vec<Record> {
        let properties = [
            ("group.id", "history-check"),
            ("enable.auto.commit", "false"),
            ("enable.partition.eof", "true"),
            ("fetch.queue.backoff.ms", "10"),
            ("fetch.wait.max.ms", "20"),
        ];
        let consumer: BaseConsumer = config(cluster, &properties).create().unwrap();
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
        let (source, target) = (self.read(self.source), self.read(self.target));
        assert_eq!((source.len(), target.len()), (count, count));
        assert_eq!(source.iter().zip(&target).position(|(original, copy)| original != copy), None);
    }

    /// Replaces all settings of the topic on the target.
    fn configure_target(&self, name: &str, value: &str) {
        let (admin, resource) = (admin(self.target), ResourceSpecifier::Topic(&self.topic));
        let change = AlterConfig::new(resource).set(name, value);
        block_on(admin.alter_configs([&change], &AdminOptions::new())).unwrap().remove(0).unwrap();
        await_that("the broker has the setting", || {
            let described = block_on(admin.describe_configs([&resource], &AdminOptions::new()));
            described.unwrap().remove(0).unwrap().get(name).unwrap().value.as_deref() == Some(value)
        });
    }
}

fn config(cluster: &KafkaCluster, properties: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", cluster.direct_bootstrap());
    for (name, value) in properties {
        config.set(*name, *value);
    }
    config
}

fn producer(cluster: &KafkaCluster, properties: &[(&str, &str)]) -> BaseProducer {
    config(cluster, properties).set("enable.idempotence", "true").create().unwrap()
}

fn admin(cluster: &KafkaCluster) -> AdminClient<DefaultClientContext> {
    config(cluster, &[]).create().unwrap()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().unwrap().block_on(future)
}

#[track_caller]
fn assert_fails_with(ended: &Ended, text: &str) {
    assert!(
        ended.code != 0 && (ended.stdout.contains(text) || ended.stderr.contains(text)),
        "{text}: {ended:?}"
    );
}
