//! The README's commands, from older Kafka releases to the newest.

use rdkafka::{
    error::RDKafkaErrorCode,
    producer::{FutureProducer, FutureRecord},
};
use zms_integration_tests::services::{KafkaCluster, KafkaVersion, require_services};

use super::route::{block_on, client};
use crate::{operator::Operator, readme::Shell};

fn migrate_to_the_newest(version: KafkaVersion, is_fenced: bool) {
    if !require_services() {
        return;
    }
    // The README's topic names are fixed, so the clusters cannot be shared.
    let source = KafkaCluster::builder().version(version).start().unwrap();
    let target = KafkaCluster::start(1).unwrap();
    let operator = Operator::new();
    Shell { operator: &operator, clusters: [&source, &target], prelude: "" }.follow_readme();

    let producer: FutureProducer = client(&source).create().unwrap();
    let sent = block_on(producer.send_result(FutureRecord::<(), _>::to("smoke").payload("late")).unwrap());
    let error = sent.unwrap().err().and_then(|(error, _)| error.rdkafka_error_code());
    assert_eq!(error, is_fenced.then_some(RDKafkaErrorCode::MessageSizeTooLarge));
}

#[test]
fn the_readme_works_from_kafka_2_2() {
    migrate_to_the_newest(KafkaVersion::V2_2, false);
}

#[test]
fn the_readme_works_from_kafka_2_8() {
    migrate_to_the_newest(KafkaVersion::V2_8, true);
}

#[test]
fn the_readme_works_from_kafka_3_9() {
    migrate_to_the_newest(KafkaVersion::V3_9, true);
}
