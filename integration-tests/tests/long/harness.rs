//! Tests of the harness's Kafka clusters.

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_integration_tests::wait::{TIMEOUT, await_that};

#[test]
fn broker_keeps_its_data_through_a_kill_and_hangs_while_paused() {
    let cluster = KafkaCluster::start(1).unwrap();
    let (bootstrap, broker) = (cluster.bootstrap(), cluster.broker(0));
    cluster.create_topic("kept", 2).unwrap();
    assert!(cluster.create_topic("kept", 2).is_err(), "a topic that exists is not created again");
    send(&bootstrap, "kept", 100).unwrap();

    let first = broker.pid().unwrap();
    broker.kill();
    assert!(cluster.pids().is_empty());
    broker.restart().unwrap();
    assert_ne!(broker.pid(), Some(first));
    assert_eq!(cluster.bootstrap(), bootstrap);
    assert_eq!(count(&bootstrap, "kept", 100), 100);
    assert_eq!(cluster_id(&bootstrap), cluster.id());

    broker.pause().unwrap();
    assert!(send(&bootstrap, "kept", 1).is_err());
    broker.resume().unwrap();
    send(&bootstrap, "kept", 10).unwrap();

    broker.stop().unwrap();
    broker.restart().unwrap();
    assert!(count(&bootstrap, "kept", 110) >= 110);
}

#[test]
fn a_cut_proxy_hides_a_broker_from_clients_but_not_from_the_direct_listener() {
    let cluster = KafkaCluster::builder().proxied().start().unwrap();
    cluster.create_topic("hidden", 1).unwrap();
    send(&cluster.bootstrap(), "hidden", 10).unwrap();

    cluster.broker(0).proxy().unwrap().cut();
    assert!(send(&cluster.bootstrap(), "hidden", 1).is_err());
    send(&cluster.direct_bootstrap(), "hidden", 10).unwrap();

    cluster.broker(0).proxy().unwrap().restore().unwrap();
    assert_eq!(count(&cluster.bootstrap(), "hidden", 20), 20);
}

#[test]
fn three_brokers_survive_the_loss_of_one() {
    let cluster = KafkaCluster::start(3).unwrap();
    assert_eq!(cluster.pids().len(), 3);
    cluster.create_topic("spread", 6).unwrap();
    send(&cluster.bootstrap(), "spread", 60).unwrap();

    cluster.broker(1).kill();
    assert_eq!(cluster.pids().len(), 2);
    assert!(count(&cluster.bootstrap(), "spread", 60) >= 60);
    send(&cluster.bootstrap(), "spread", 60).unwrap();
    cluster.broker(1).restart().unwrap();
    assert_eq!(cluster.pids().len(), 3);
}

#[test]
fn shared_clusters_are_distinct_and_names_are_unique() {
    let shared = Shared::get();
    assert_ne!(shared.a().id(), shared.b().id());
    assert_ne!(Shared::unique("topic"), Shared::unique("topic"));
    assert!(shared.zookeeper().pid().is_some());
}

/// Sends `count` messages with `acks=all`. Fails after a few seconds if the cluster is unreachable, and otherwise after
/// a minute.
fn send(bootstrap: &str, topic: &str, count: u32) -> Result<(), String> {
    let reachable =
        client(bootstrap).create::<BaseConsumer>().unwrap().fetch_metadata(Some(topic), TIMEOUT / 12);
    reachable.map_err(|error| error.to_string())?;
    let producer: BaseProducer = client(bootstrap).set("enable.idempotence", "true").create().unwrap();
    for number in 0..count {
        let key = number.to_string();
        producer
            .send(BaseRecord::to(topic).key(&key).payload(&key))
            .map_err(|(error, _)| error.to_string())?;
    }
    producer.flush(TIMEOUT).map_err(|error| error.to_string())
}

/// Reads a topic from its start until it has `wanted` messages, and returns the count.
fn count(bootstrap: &str, topic: &str, wanted: usize) -> usize {
    let consumer: BaseConsumer =
        client(bootstrap).set("group.id", "count").set("auto.offset.reset", "earliest").create().unwrap();
    let metadata = consumer.fetch_metadata(Some(topic), TIMEOUT).unwrap();
    let mut assignment = rdkafka::TopicPartitionList::new();
    for partition in metadata.topics()[0].partitions() {
        assignment.add_partition_offset(topic, partition.id(), rdkafka::Offset::Beginning).unwrap();
    }
    consumer.assign(&assignment).unwrap();
    let mut found = 0;
    await_that("the messages are read", || {
        let polled = std::iter::from_fn(|| consumer.poll(Duration::ZERO));
        found += polled.flatten().filter(|message| message.payload().is_some()).count();
        found >= wanted
    });
    found
}

fn cluster_id(bootstrap: &str) -> String {
    let client: BaseConsumer = client(bootstrap).create().unwrap();
    client.client().fetch_cluster_id(TIMEOUT).unwrap()
}

fn client(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("log_level", "0");
    config
}
