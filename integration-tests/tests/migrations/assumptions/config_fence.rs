//! A topic with the config fence rejects every record, and works in every other way.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::admin::{AdminOptions, ConfigSource, ResourceSpecifier};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::RDKafkaErrorCode;
use zms_core::migration::{BrokerAction, WriteState};
use zms_integration_tests::kafka::{admin, client, read_payloads};
use zms_integration_tests::services::KafkaCluster;
use zms_integration_tests::wait::{TIMEOUT, await_that, block_on};

use super::support::{cluster, ends, open, send, topic, writes};

const NAME: &str = "orders";
/// The topic's own settings, including one that the fence changes.
const SETTINGS: [(&str, &str); 3] =
    [("max.message.bytes", "70000"), ("retention.ms", "86400000"), ("cleanup.policy", "compact")];
/// Producer configurations that cover each `acks` level, idempotence and compression.
const PRODUCERS: [&[(&str, &str)]; 5] = [
    &[("acks", "0")],
    &[("acks", "1")],
    &[("acks", "all")],
    &[("acks", "all"), ("enable.idempotence", "true")],
    &[("acks", "all"), ("compression.type", "gzip")],
];

#[test]
fn fence_rejects_writes_allows_reads_and_replication_and_is_reversible() {
    let kafka = KafkaCluster::start(3).unwrap();
    kafka.create_topic_with(NAME, 2, &SETTINGS).unwrap();
    let broker = open(&kafka);
    assert_eq!(writes(&*broker, NAME), WriteState::Open { previous: Some("70000".to_owned()) });
    assert_eq!(send(&kafka, NAME, &[("acks", "all")], &[Some("before"); 10]), [Ok(()); 10]);
    let before = own_settings(&kafka);

    broker.carry_out(&topic(NAME), &BrokerAction::Close { cluster: cluster() }, TIMEOUT).unwrap();
    await_that("every leader reports the fence", || writes(&*broker, NAME) == WriteState::Closed);

    for producer in PRODUCERS {
        // A value, an empty value, and a tombstone, which is the smallest possible record.
        for outcome in send(&kafka, NAME, producer, &[Some("late"), Some(""), None]) {
            match outcome {
                // With `acks=0` the broker sends no response.
                Ok(()) => assert_eq!(producer, PRODUCERS[0]),
                Err(code) => assert_eq!(code, RDKafkaErrorCode::MessageSizeTooLarge, "{producer:?}"),
            }
        }
    }
    assert_eq!(ends(&*broker, NAME)[0].high, 10, "no record was appended");
    assert_eq!(read_payloads(&kafka, NAME, 10), ["before"; 10]);
    a_follower_catches_up(&kafka);

    let closed = own_settings(&kafka);
    let differs = |name: &String| before.get(name) != closed.get(name);
    assert_eq!(
        closed.keys().filter(|name| differs(name)).collect::<Vec<_>>(),
        ["compression.type", "max.message.bytes"]
    );

    let open = BrokerAction::Open { cluster: cluster(), previous: Some("70000".to_owned()) };
    broker.carry_out(&topic(NAME), &open, TIMEOUT).unwrap();
    await_that("the fence is removed", || matches!(writes(&*broker, NAME), WriteState::Open { .. }));
    // The answer may come from a broker that leads no partition and does not have the change yet.
    await_that("the settings are restored", || own_settings(&kafka) == before);
    assert_eq!(send(&kafka, NAME, PRODUCERS[2], &[Some("after")]), [Ok(())]);

    let default = BrokerAction::Open { cluster: cluster(), previous: None };
    broker.carry_out(&topic(NAME), &default, TIMEOUT).unwrap();
    await_that("the topic has the broker's default limit", || {
        writes(&*broker, NAME) == WriteState::Open { previous: None }
    });
}

/// Checks that a follower restarted behind the fence rejoins the in-sync replicas.
fn a_follower_catches_up(kafka: &KafkaCluster) {
    let leader = in_sync(kafka).0;
    let follower = kafka.brokers().iter().find(|broker| broker.id() != leader).unwrap();
    follower.kill();
    await_that("the follower leaves the in-sync replicas", || in_sync(kafka).1 == 2);
    follower.restart().unwrap();
    await_that("the follower is in sync again", || in_sync(kafka).1 == 3);
}

/// Returns the leader of partition 0 and the number of in-sync replicas.
fn in_sync(kafka: &KafkaCluster) -> (i32, usize) {
    let consumer: BaseConsumer = client(kafka).create().unwrap();
    let metadata = consumer.fetch_metadata(Some(NAME), TIMEOUT).unwrap();
    let partition = &metadata.topics()[0].partitions()[0];
    (partition.leader(), partition.isr().len())
}

/// Returns the topic-level configuration overrides.
fn own_settings(kafka: &KafkaCluster) -> BTreeMap<String, String> {
    let admin = admin(kafka);
    let options = AdminOptions::new().request_timeout(Some(Duration::from_secs(30)));
    let query = [ResourceSpecifier::Topic(NAME)];
    let described = block_on(admin.describe_configs(&query, &options)).unwrap().remove(0).unwrap();
    let own = described.entries.into_iter().filter(|entry| entry.source == ConfigSource::DynamicTopic);
    own.map(|entry| (entry.name, entry.value.unwrap())).collect()
}
