//! A topic with the config fence rejects every record, and works in every other way.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, ConfigSource, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::RDKafkaErrorCode;
use zms_core::migration::{BrokerAction, WriteState};
use zms_integration_tests::services::{KafkaCluster, require_services};
use zms_integration_tests::wait::await_that;

use super::support::{TIMEOUT, client, cluster, ends, open, read, send, topic, writes};

const NAME: &str = "orders";
/// Of its own, beside the one that closing changes.
const SETTINGS: [(&str, &str); 3] =
    [("max.message.bytes", "70000"), ("retention.ms", "86400000"), ("cleanup.policy", "compact")];
/// Whatever a producer asks for and however it packs its records.
const PRODUCERS: [&[(&str, &str)]; 5] = [
    &[("acks", "0")],
    &[("acks", "1")],
    &[("acks", "all")],
    &[("acks", "all"), ("enable.idempotence", "true")],
    &[("acks", "all"), ("compression.type", "gzip")],
];

#[test]
#[ignore = "slow: ./dev test full"]
fn a_closed_topic_takes_no_record_while_reading_and_replication_go_on_and_it_opens_again() {
    if !require_services() {
        return;
    }
    let kafka = KafkaCluster::start(3).unwrap();
    kafka.create_topic_with(NAME, 2, &SETTINGS).unwrap();
    let broker = open(&kafka);
    assert_eq!(writes(&*broker, NAME), WriteState::Open { previous: Some("70000".to_owned()) });
    assert_eq!(send(&kafka, NAME, &[("acks", "all")], &[Some("before"); 10]), [Ok(()); 10]);
    let before = own_settings(&kafka);

    broker.carry_out(&topic(NAME), &BrokerAction::Close { cluster: cluster() }, TIMEOUT).unwrap();
    await_that("every leader says that it is closed", || writes(&*broker, NAME) == WriteState::Closed);

    for producer in PRODUCERS {
        // A value, an empty one, and none: the smallest record that there is.
        for outcome in send(&kafka, NAME, producer, &[Some("late"), Some(""), None]) {
            match outcome {
                // Nobody answers these.
                Ok(()) => assert_eq!(producer, PRODUCERS[0]),
                Err(code) => assert_eq!(code, RDKafkaErrorCode::MessageSizeTooLarge, "{producer:?}"),
            }
        }
    }
    assert_eq!(ends(&*broker, NAME)[0].high, 10, "nothing got in");
    assert_eq!(read(&kafka, NAME, 10), ["before"; 10]);
    a_follower_catches_up(&kafka);

    let closed = own_settings(&kafka);
    let differs = |name: &String| before.get(name) != closed.get(name);
    assert_eq!(
        closed.keys().filter(|name| differs(name)).collect::<Vec<_>>(),
        ["compression.type", "max.message.bytes"]
    );

    let open = BrokerAction::Open { cluster: cluster(), previous: Some("70000".to_owned()) };
    broker.carry_out(&topic(NAME), &open, TIMEOUT).unwrap();
    await_that("it is open again", || matches!(writes(&*broker, NAME), WriteState::Open { .. }));
    assert_eq!(own_settings(&kafka), before);
    assert_eq!(send(&kafka, NAME, PRODUCERS[2], &[Some("after")]), [Ok(())]);

    let default = BrokerAction::Open { cluster: cluster(), previous: None };
    broker.carry_out(&topic(NAME), &default, TIMEOUT).unwrap();
    await_that("it has the cluster's limit", || {
        writes(&*broker, NAME) == WriteState::Open { previous: None }
    });
}

/// A broker that was away while the topic was closed replicates it and counts as in sync.
fn a_follower_catches_up(kafka: &KafkaCluster) {
    let leader = in_sync(kafka).0;
    let follower = kafka.brokers().iter().find(|broker| broker.id() != leader).unwrap();
    follower.kill();
    await_that("the others notice", || in_sync(kafka).1 == 2);
    follower.restart().unwrap();
    await_that("the follower is in sync again", || in_sync(kafka).1 == 3);
}

/// The leader of partition 0, and how many replicas are in sync.
fn in_sync(kafka: &KafkaCluster) -> (i32, usize) {
    let asker: BaseConsumer = client(kafka).create().unwrap();
    let metadata = asker.fetch_metadata(Some(NAME), TIMEOUT).unwrap();
    let partition = &metadata.topics()[0].partitions()[0];
    (partition.leader(), partition.isr().len())
}

/// What is set for the topic itself.
fn own_settings(kafka: &KafkaCluster) -> BTreeMap<String, String> {
    let admin: AdminClient<DefaultClientContext> = client(kafka).create().unwrap();
    let options = AdminOptions::new().request_timeout(Some(Duration::from_secs(30)));
    let asked = [ResourceSpecifier::Topic(NAME)];
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let described = runtime.block_on(admin.describe_configs(&asked, &options)).unwrap().remove(0).unwrap();
    let own = described.entries.into_iter().filter(|entry| entry.source == ConfigSource::DynamicTopic);
    own.map(|entry| (entry.name, entry.value.unwrap())).collect()
}
