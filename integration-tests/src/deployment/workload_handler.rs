//! Reports the messages of a workload's group to its checkers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use rdkafka::message::Headers as _;
use zms_core::verify::Position;
use zms_sdk::Delivery;

use super::{HandlerStats, stamp};
use crate::guarantees::{Guarantees, Record};
use crate::recorder::Recorder;

/// The handler of a [`Workload`](super::Workload), for tests that write their own handler around it. Clones
/// share their state.
#[derive(Clone, Debug)]
pub struct WorkloadHandler {
    pub(super) guarantees: Guarantees,
    pub(super) handled: HandlerStats,
    pub(super) recorder: Recorder,
    pub(super) acknowledged: Arc<AtomicU64>,
    pub(super) has_several_topics: bool,
    pub(super) time: fn(&Record) -> Duration,
}

impl WorkloadHandler {
    /// Handles a message. The call takes the workload's handler time, and blocks while the recorder holds the
    /// message.
    pub async fn call(self, delivery: Delivery) {
        let Some(record) = self.read(&delivery) else {
            self.recorder.call(&delivery).await;
            return self.handled.record_foreign();
        };
        let call = self.guarantees.handling(&record);
        self.recorder.call(&delivery).await;
        let time = (self.time)(&record);
        if !time.is_zero() {
            tokio::time::sleep(time).await;
        }
        self.handled.record(delivery.cluster().as_str());
        call.done();
    }

    /// Reports a call that ends at once.
    pub fn record(&self, delivery: &Delivery) {
        self.recorder.record(delivery);
        self.complete(delivery.cluster().as_str(), self.read(delivery));
    }

    /// Reports a message that a plain Kafka consumer of the group has read from `cluster`.
    pub fn record_plain(&self, cluster: &str, message: &impl rdkafka::Message) {
        let at = Position {
            cluster: cluster.to_owned(),
            partition: message.partition(),
            offset: message.offset(),
        };
        let header = |name: &str| message.headers()?.iter().find(|header| header.key == name)?.value;
        let record = stamp::read(at, message.key(), message.payload(), header);
        self.complete(cluster, record.map(|record| self.within_topic(message.topic(), record)));
    }

    pub(super) fn acknowledge(&self, topic: &str, record: Record) {
        self.guarantees.acknowledged(&self.within_topic(topic, record));
        self.acknowledged.fetch_add(1, SeqCst);
    }

    fn complete(&self, cluster: &str, record: Option<Record>) {
        let Some(record) = record else { return self.handled.record_foreign() };
        let call = self.guarantees.handling(&record);
        self.handled.record(cluster);
        call.done();
    }

    fn read(&self, delivery: &Delivery) -> Option<Record> {
        let at = Position {
            cluster: delivery.cluster().to_string(),
            partition: delivery.partition(),
            offset: delivery.offset(),
        };
        let record = stamp::read(at, delivery.key(), delivery.payload(), |name| delivery.header(name))?;
        Some(self.within_topic(delivery.topic().as_str(), record))
    }

    /// The checkers know nothing of topics, so the keys and partitions of different topics get different
    /// names.
    fn within_topic(&self, topic: &str, mut record: Record) -> Record {
        if self.has_several_topics {
            record.stream.key = format!("{topic}/{}", record.stream.key);
            record.at.cluster = format!("{}/{topic}", record.at.cluster);
        }
        record
    }
}
