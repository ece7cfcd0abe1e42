//! The coordinator's broker client, and a producer that reports each result.

use std::collections::BTreeMap;
use std::sync::Arc;

use rdkafka::ClientContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};
use zms_core::metadata::{ChangeId, ClusterSpec};
use zms_core::migration::{BrokerQuery, BrokerResponse, PartitionEnds, WriteState};
use zms_integration_tests::kafka::client_with;
use zms_integration_tests::services::KafkaCluster;
use zms_integration_tests::wait::TIMEOUT;
use zms_sdk::kafka::KafkaEngine;
use zms_sdk::{ClusterName, TopicName};
use zms_sdk_client::engine::migration::{MigrationClient, MigrationEngine as _};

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
    let config = client_with(kafka, settings);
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
