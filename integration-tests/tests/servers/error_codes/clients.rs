//! The Kafka engine's clients of one trial, which are opened on first use.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use zms_core::metadata::{ChangeId, ClusterSpec, SecretsMark};
use zms_integration_tests::{engine::produce, proxy::RewritingProxy};
use zms_sdk::{GroupName, Message, TopicName, kafka::KafkaEngine, producer::FailureKind};
use zms_sdk_client::engine::{
    AssignmentListener, CommittedOffset, ConsumerClient, ConsumerControl, ConsumerSpec, Engine, Membership,
    Outcome, ProducerClient, ProducerSpec, Start,
    migration::{MigrationClient, MigrationEngine},
};

pub(super) type Properties = &'static [(&'static str, &'static str)];

/// Each topic has these partitions.
pub(super) const PARTITIONS: [i32; 2] = [0, 1];
/// The topic that consumers read. Its first partition has one record.
pub(super) const READ: &str = "read";
pub(super) const WRITTEN: &str = "written";
pub(super) const FENCED: &str = "fenced";

/// Clients recover soon, and cause little load while they wait.
const TIMING: Properties = &[
    ("retry.backoff.ms", "20"),
    ("reconnect.backoff.ms", "20"),
    ("fetch.error.backoff.ms", "20"),
    ("fetch.wait.max.ms", "250"),
];

pub(super) struct Clients<'a> {
    pub(super) broker: &'a RewritingProxy,
    pub(super) engine: KafkaEngine,
    pub(super) spec: ConsumerSpec,
    producer: Option<Arc<dyn ProducerClient>>,
    consumer: Option<Box<dyn ConsumerClient>>,
    controller: Option<Arc<dyn MigrationClient>>,
}

impl<'a> Clients<'a> {
    /// `properties` apply to the producer and the consumer.
    pub(super) fn new(group: &str, properties: Properties, broker: &'a RewritingProxy) -> Self {
        let cluster = ClusterSpec {
            name: "a".parse().unwrap(),
            bootstrap: broker.proxy().address(),
            kafka_id: None,
            properties: owned(TIMING).collect(),
            secrets: SecretsMark::default(),
            changed: ChangeId::default(),
        };
        let spec = ConsumerSpec {
            cluster: Arc::new(cluster),
            client_id: group.to_owned(),
            group: GroupName::new(group).unwrap(),
            topic: topic(READ),
            membership: Membership::Group,
            properties: owned(properties).collect(),
        };
        Self { broker, engine: KafkaEngine::new(), spec, producer: None, consumer: None, controller: None }
    }

    /// Like the SDK, this replaces a producer only after a fatal error.
    pub(super) fn producer(&mut self) -> &dyn ProducerClient {
        if let Some(failed) = self.producer.take_if(|it| it.fatal().is_some()) {
            failed.close(Duration::ZERO);
        }
        let open = || {
            let spec = ProducerSpec {
                cluster: Arc::clone(&self.spec.cluster),
                client_id: self.spec.client_id.clone(),
                properties: owned(&[("enable.idempotence", "true"), ("message.timeout.ms", "5000")])
                    .chain(self.spec.properties.clone())
                    .collect(),
            };
            self.engine.open_producer(&spec).unwrap()
        };
        &**self.producer.get_or_insert_with(open)
    }

    pub(super) fn consumer(&mut self) -> &mut dyn ConsumerClient {
        let open = || self.engine.open_consumer(&self.spec, Arc::new(FromEarliest)).unwrap();
        &mut **self.consumer.get_or_insert_with(open)
    }

    pub(super) fn controller(&mut self) -> Arc<dyn MigrationClient> {
        Arc::clone(
            self.controller.get_or_insert_with(|| self.engine.open_for_moves(&self.spec.cluster).unwrap()),
        )
    }

    /// Waits for the result without a timeout, because every send must end.
    pub(super) fn send(&mut self, name: &str) -> Result<()> {
        let outcome = produce(self.producer(), &topic(name), Message::new("x").partition(0))?.recv()?;
        ensure!(matches!(outcome, Outcome::Delivered { .. }), "{outcome:?}");
        Ok(())
    }

    /// Fetches the record anew, and commits it.
    pub(super) fn consume(&mut self, timeout: Duration) -> Result<()> {
        // This fails until the partition is assigned, and an assignment also starts at the first record.
        let _ = self.consumer().seek(0, Start::Earliest, timeout);
        self.await_record(timeout)?;
        let offset = CommittedOffset { partition: 0, offset: 1, metadata: String::new() };
        self.consumer().commit(&[offset]).context("commit")
    }

    /// Like the SDK, this replaces a consumer only if it has failed fatally or was fenced.
    fn await_record(&mut self, timeout: Duration) -> Result<()> {
        let began = Instant::now();
        let mut records = Vec::new();
        let mut last_error = None;
        while records.is_empty() {
            ensure!(began.elapsed() < timeout, "no record has arrived; the last error is {last_error:?}");
            match self.consumer().poll(Duration::from_millis(250), 1, &mut records) {
                Err(error) if matches!(error.kind, FailureKind::Fatal | FailureKind::Fenced) => {
                    self.close();
                    bail!(error);
                }
                result => last_error = result.err().or(last_error),
            }
        }
        Ok(())
    }

    pub(super) fn close(&mut self) {
        self.controller = None;
        if let Some(producer) = self.producer.take() {
            producer.close(Duration::ZERO);
        }
        if let Some(consumer) = self.consumer.take() {
            consumer.close();
        }
    }
}

pub(super) fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

fn owned(properties: Properties) -> impl Iterator<Item = (String, String)> {
    properties.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
}

struct FromEarliest;

impl AssignmentListener for FromEarliest {
    fn assigned(&self, _: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
        partitions.iter().map(|partition| (*partition, Start::Earliest)).collect()
    }

    fn revoked(&self, _: &dyn ConsumerControl, _: &[i32], _: bool) {}
}
