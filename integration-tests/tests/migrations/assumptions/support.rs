//! Plain librdkafka clients, and the coordinator's broker client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Message as _};
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use zms_core::metadata::{ChangeId, ClusterSpec};
use zms_core::migration::{BrokerQuery, BrokerResponse, PartitionEnds, WriteState};
use zms_integration_tests::services::KafkaCluster;
use zms_sdk::kafka::KafkaEngine;
use zms_sdk::spi::{MigrationClient, MigrationEngine as _};
use zms_sdk::{ClusterName, TopicName};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn cluster() -> ClusterName {
    ClusterName::new("a").unwrap()
}

pub(crate) fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

/// Opens the client that a migration's coordinator uses.
pub(crate) fn open(kafka: &KafkaCluster) -> Arc<dyn MigrationClient> {
    let spec = ClusterSpec {
        name: cluster(),
        bootstrap: kafka.bootstrap(),
        kafka_id: None,
        properties: BTreeMap::new(),
        secrets: zms_core::metadata::SecretsMark::default(),
        changed: ChangeId::default(),
    };
    KafkaEngine::new().open_for_moves(&spec).unwrap()
}

pub(crate) fn client(kafka: &KafkaCluster) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", kafka.bootstrap()).set("log_level", "0");
    config
}

pub(crate) fn ends(client: &dyn MigrationClient, name: &str) -> Vec<PartitionEnds> {
    match client.answer(&topic(name), &BrokerQuery::Ends { cluster: cluster() }, TIMEOUT).unwrap() {
        BrokerResponse::Ends(ends) => ends,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn writes(client: &dyn MigrationClient, name: &str) -> WriteState {
    match client.answer(&topic(name), &BrokerQuery::Writes { cluster: cluster() }, TIMEOUT).unwrap() {
        BrokerResponse::Writes(writes) => writes,
        other => panic!("{other:?}"),
    }
}

/// Collects the delivery reports.
#[derive(Default)]
struct Reports(std::sync::Mutex<Vec<Result<(), RDKafkaErrorCode>>>);

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let code = |error: &KafkaError| error.rdkafka_error_code().unwrap();
        self.0.lock().unwrap().push(result.as_ref().map(drop).map_err(|(error, _)| code(error)));
    }
}

/// Sends records to partition 0 with these producer properties, and returns each result.
pub(crate) fn send(
    kafka: &KafkaCluster,
    name: &str,
    settings: &[(&str, &str)],
    payloads: &[Option<&str>],
) -> Vec<Result<(), RDKafkaErrorCode>> {
    let mut config = client(kafka);
    for (setting, value) in settings {
        config.set(*setting, *value);
    }
    let producer: ThreadedProducer<Reports> = config.create_with_context(Reports::default()).unwrap();
    for payload in payloads {
        let record = BaseRecord::<str, str>::to(name).key("key").partition(0);
        let record = payload.iter().fold(record, |record, payload| record.payload(payload));
        producer.send(record).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
    let reports = producer.context().0.lock().unwrap().clone();
    assert_eq!(reports.len(), payloads.len());
    reports
}

/// Reads `wanted` messages from the start of partition 0.
pub(crate) fn read(kafka: &KafkaCluster, name: &str, wanted: usize) -> Vec<String> {
    let reader: BaseConsumer = client(kafka).set("group.id", "reader").create().unwrap();
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(name, 0, Offset::Beginning).unwrap();
    reader.assign(&assignment).unwrap();
    let (mut found, deadline) = (Vec::new(), Instant::now() + TIMEOUT);
    while found.len() < wanted && Instant::now() < deadline {
        if let Some(Ok(message)) = reader.poll(Duration::from_millis(100)) {
            found.push(String::from_utf8(message.payload().unwrap_or_default().to_vec()).unwrap());
        }
    }
    found
}
