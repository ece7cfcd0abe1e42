//! The log end offset covers every acknowledged record, despite open transactions and leader changes.

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use zms_integration_tests::kafka::client;
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_integration_tests::wait::{TIMEOUT, await_that};

use super::support::{ends, open, send, topic};

#[test]
fn end_offset_includes_an_open_transaction_and_stable_offset_does_not() {
    let kafka = Shared::get().a();
    let name = Shared::unique("orders");
    kafka.create_topic(&name, 1).unwrap();
    assert_eq!(send(kafka, &name, &[("acks", "all")], &[Some("plain"); 3]), [Ok(()); 3]);
    let producer: BaseProducer = client(kafka).set("transactional.id", &name).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    for _ in 0..4 {
        let record = BaseRecord::<str, str>::to(&name).payload("open").partition(0);
        producer.send(record).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();

    let broker = open(kafka);
    let found = ends(&*broker, &name)[0];
    assert_eq!((found.start, found.stable, found.high), (0, 3, 7));

    producer.commit_transaction(TIMEOUT).unwrap();
    await_that("the last stable offset catches up", || {
        let found = ends(&*broker, &name)[0];
        found.stable == found.high
    });
    // The commit marker has its own offset.
    assert_eq!(ends(&*broker, &name)[0].high, 8);
}

#[test]
fn end_offset_covers_acknowledged_records_after_a_leader_failure() {
    let kafka = KafkaCluster::start(3).unwrap();
    kafka.create_topic("orders", 1).unwrap();
    assert_eq!(send(&kafka, "orders", &[("acks", "all")], &[Some("kept"); 100]), vec![Ok(()); 100]);
    let dead = leader(&kafka).unwrap();
    kafka.brokers().iter().find(|broker| broker.id() == dead).unwrap().kill();
    await_that("another broker leads", || leader(&kafka).is_some_and(|leader| leader != dead));

    let broker = open(&kafka);
    // A new leader may not know its high watermark yet. It then returns an error, never a lower offset.
    let query = zms_core::migration::BrokerQuery::Ends { cluster: super::support::cluster() };
    await_that("the new leader returns its end offset", || {
        broker.answer(&topic("orders"), &query, TIMEOUT).is_ok()
    });
    assert_eq!(ends(&*broker, "orders")[0].high, 100);
}

fn leader(kafka: &KafkaCluster) -> Option<i32> {
    let consumer: BaseConsumer = client(kafka).create().unwrap();
    let metadata = consumer.fetch_metadata(Some("orders"), TIMEOUT).ok()?;
    Some(metadata.topics().first()?.partitions().first()?.leader()).filter(|leader| *leader > 0)
}
