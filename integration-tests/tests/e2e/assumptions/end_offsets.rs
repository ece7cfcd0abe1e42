//! Ends of a log are those of everything that was acknowledged, whatever transactions hide and whoever leads.

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use zms_integration_tests::services::{KafkaCluster, Shared, require_services};
use zms_integration_tests::wait::await_that;

use super::support::{TIMEOUT, client, ends, open, send, topic};

#[test]
fn ends_count_what_an_open_transaction_has_written_and_tell_where_it_begins() {
    if !require_services() {
        return;
    }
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
    await_that("nothing is hidden any more", || {
        let found = ends(&*broker, &name)[0];
        found.stable == found.high
    });
    // The mark of the end has an offset of its own.
    assert_eq!(ends(&*broker, &name)[0].high, 8);
}

#[test]
#[ignore = "slow: ./dev test full"]
fn what_was_acknowledged_is_below_the_end_also_after_its_leader_died() {
    if !require_services() {
        return;
    }
    let kafka = KafkaCluster::start(3).unwrap();
    kafka.create_topic("orders", 1).unwrap();
    assert_eq!(send(&kafka, "orders", &[("acks", "all")], &[Some("kept"); 100]), vec![Ok(()); 100]);
    let dead = leader(&kafka).unwrap();
    kafka.brokers().iter().find(|broker| broker.id() == dead).unwrap().kill();
    await_that("another broker leads", || leader(&kafka).is_some_and(|leader| leader != dead));

    let broker = open(&kafka);
    // A new leader may not know its end yet. Then it says so, and nobody takes a lower one for it.
    let asked = zms_core::migration::BrokerQuery::Ends { cluster: super::support::cluster() };
    await_that("the new leader tells its end", || broker.answer(&topic("orders"), &asked, TIMEOUT).is_ok());
    assert_eq!(ends(&*broker, "orders")[0].high, 100);
}

fn leader(kafka: &KafkaCluster) -> Option<i32> {
    let asker: BaseConsumer = client(kafka).create().unwrap();
    let metadata = asker.fetch_metadata(Some("orders"), TIMEOUT).ok()?;
    Some(metadata.topics().first()?.partitions().first()?.leader()).filter(|leader| *leader > 0)
}
