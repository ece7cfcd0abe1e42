//! The process of the SDK's or rdkafka's producer.

use clap::ValueEnum;
use rdkafka::{
    ClientConfig, ClientContext,
    producer::{BaseRecord, DeliveryResult, ProducerContext, ThreadedProducer},
};
use serde::{Deserialize, Serialize};
use zms_sdk::{Message, Zms};

use super::load::{PAYLOAD, Pace, Sent, offer};
use crate::{Failure, workloads};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub(super) enum Side {
    /// The SDK with its defaults.
    Ours,
    /// Kafka's Java producer with its defaults.
    Java,
    /// The same with `linger.ms=0`.
    JavaNoLinger,
    /// One rdkafka producer with idempotence.
    Rdkafka,
    /// The same with `linger.ms=0`.
    RdkafkaNoLinger,
    /// Confluent's Rust client with its defaults.
    Confluent,
    /// The same with `linger.ms=0`.
    ConfluentNoLinger,
}

impl Side {
    /// Returns the peer's `linger.ms`, or `default`.
    pub(super) fn linger(self) -> &'static str {
        if matches!(self, Self::JavaNoLinger | Self::RdkafkaNoLinger | Self::ConfluentNoLinger) {
            "0"
        } else {
            "default"
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct DistanceJob {
    pub(super) side: Side,
    pub(super) bootstrap: String,
    pub(super) registry: String,
    /// The first is the quiet one.
    pub(super) topics: Vec<String>,
    pub(super) rate: u32,
    pub(super) callers: u32,
}

struct Reports;

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = Box<Sent>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<Sent>) {
        sent.end(result.as_ref().map(drop).map_err(|(error, _)| error));
    }
}

pub(crate) fn serve(job: &str) -> Result<(), Failure> {
    let job: DistanceJob = serde_json::from_str(job)?;
    let pace = Pace { rate: job.rate, callers: job.callers };
    if matches!(job.side, Side::Rdkafka | Side::RdkafkaNoLinger) {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &job.bootstrap).set("enable.idempotence", "true");
        if job.side == Side::RdkafkaNoLinger {
            config.set("linger.ms", job.side.linger());
        }
        let producer: ThreadedProducer<Reports> = config.create_with_context(Reports)?;
        return offer(pace, &job.topics, |topic, key, sent| {
            let record = BaseRecord::with_opaque_to(topic, Box::new(sent)).key(&key).payload(&PAYLOAD);
            producer.send(record).map_err(|(error, _)| error.into())
        });
    }
    let runtime = workloads::runtime()?;
    let zms = runtime.block_on(Zms::builder().zookeeper(&job.registry).without_snapshot().connect())?;
    offer(pace, &job.topics, |topic, key, sent| {
        let message = Message::new(PAYLOAD.to_vec()).key(key);
        runtime.block_on(zms.send_with(topic, message, move |result| sent.end(result.map(drop))));
        Ok(())
    })
}
