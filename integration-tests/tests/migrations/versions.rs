//! The getting-started guide's commands, from older Kafka releases to the newest, and on `ZooKeeper` 3.4.

use rdkafka::{
    error::RDKafkaErrorCode,
    producer::{FutureProducer, FutureRecord},
};
use zms_integration_tests::{
    cli::{Operator, Shell, block_on, client},
    resources::HEAVY,
    services::{KafkaCluster, KafkaVersion, ZooKeeperServer, ZooKeeperVersion},
};

fn migrate_to_the_newest(version: KafkaVersion, is_fenced: bool, zookeeper: ZooKeeperVersion, prelude: &str) {
    // The guide's load lasts less than a minute, and the migration must cut over in that time.
    let _turn = HEAVY.blocking_lock();
    // The getting-started guide's topic names are fixed, so the clusters cannot be shared.
    let source = KafkaCluster::builder().version(version).start().unwrap();
    let target = KafkaCluster::start(1).unwrap();
    let zookeeper = ZooKeeperServer::builder().version(zookeeper).start().unwrap();
    let operator = Operator { registry: zookeeper.connect_string() };
    Shell { operator: &operator, clusters: [&source, &target], prelude }.follow_guide();

    let producer: FutureProducer = client(&source).create().unwrap();
    let sent = block_on(producer.send_result(FutureRecord::<(), _>::to("smoke").payload("late")).unwrap());
    let error = sent.unwrap().err().and_then(|(error, _)| error.rdkafka_error_code());
    assert_eq!(error, is_fenced.then_some(RDKafkaErrorCode::MessageSizeTooLarge));
}

#[test]
fn the_guide_works_from_kafka_2_2_on_zookeeper_3_4() {
    migrate_to_the_newest(KafkaVersion::V2_2, false, ZooKeeperVersion::V3_4, "");
}

#[test]
fn the_guide_works_from_kafka_2_8_on_zookeeper_3_4_with_acls() {
    migrate_to_the_newest(KafkaVersion::V2_8, true, ZooKeeperVersion::V3_4, "export ZMS_ZK_AUTH=ops:s3cr3t");
}

#[test]
fn the_guide_works_from_kafka_3_9() {
    migrate_to_the_newest(KafkaVersion::V3_9, true, ZooKeeperVersion::V3_9, "");
}

#[test]
fn the_guide_works_from_kafka_4_1() {
    migrate_to_the_newest(KafkaVersion::V4_1, true, ZooKeeperVersion::V3_9, "");
}
