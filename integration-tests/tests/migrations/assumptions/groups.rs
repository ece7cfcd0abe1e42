//! Which clients may commit a group's offsets, and how remaining records are detected.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::{Offset, TopicPartitionList};
use zms_core::consumer::commit_metadata::StartTag;
use zms_core::migration::{BrokerAction, BrokerQuery, BrokerResponse, Commit, GroupMembers};
use zms_integration_tests::kafka::client;
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_integration_tests::wait::{TIMEOUT, await_some, await_that};
use zms_sdk::GroupName;
use zms_sdk_client::engine::migration::MigrationClient;

use super::support::{cluster, ends, open, send, topic};

const COMMITS_TOPIC: &str = "assumptions-commits";
const GAPS_TOPIC: &str = "assumptions-gaps";
const GROUP: &str = "assumptions-billing";

#[test]
fn outside_commits_succeed_only_while_the_group_is_empty() {
    let kafka = Shared::get().a();
    kafka.create_topic(COMMITS_TOPIC, 2).unwrap();
    assert_eq!(send(kafka, COMMITS_TOPIC, &[("acks", "all")], &[Some("message"); 9]), vec![Ok(()); 9]);
    let broker = open(kafka);
    assert_eq!(members(&*broker), GroupMembers::default(), "the group does not exist yet");
    assert_eq!(committed(&*broker), [None, None]);

    commit_from_outside(kafka, 2).unwrap();
    assert_eq!(committed(&*broker)[0], Some(Commit { offset: 2, tag: None }));
    start(&*broker, [5, 0]).unwrap();
    let tag = StartTag::new("m7").ok();
    let both = [Some(Commit { offset: 5, tag: tag.clone() }), Some(Commit { offset: 0, tag })];
    assert_eq!(committed(&*broker), both);
    start(&*broker, [3, 0]).unwrap();
    assert_eq!(committed(&*broker), both, "an offset is not moved back");

    let member: BaseConsumer = client(kafka).set("group.id", GROUP).create().unwrap();
    member.subscribe(&[COMMITS_TOPIC]).unwrap();
    await_that("the member has joined", || {
        drop(member.poll(Duration::from_millis(50)));
        member.assignment().unwrap().count() == 2
    });
    let found = members(&*broker);
    assert_eq!(found.count, 1, "{found:?}");
    assert!(commit_from_outside(kafka, 1).is_err(), "the group has a member");
    let refused = start(&*broker, [7, 7]).unwrap_err();
    assert!(refused.contains(GROUP) && refused.contains("live members"), "{refused}");
    assert_eq!(committed(&*broker), both);

    drop(member);
    await_that("the member has left", || members(&*broker).count == 0);
    commit_from_outside(kafka, 8).unwrap();
}

#[test]
fn aborted_records_do_not_count_as_remaining() {
    let kafka = Shared::get().a();
    kafka.create_topic(GAPS_TOPIC, 1).unwrap();
    assert_eq!(send(kafka, GAPS_TOPIC, &[("acks", "all")], &[Some("message"); 3]), [Ok(()); 3]);
    aborted_transaction(kafka);
    let broker = open(kafka);
    // The transaction coordinator writes the marker after it has acknowledged the abort.
    await_that("the marker is written", || ends(&*broker, GAPS_TOPIC)[0].stable == 5);
    let remains = |from, to| {
        let query = BrokerQuery::Remainder { cluster: cluster(), partition: 0, from, to };
        broker.answer(&topic(GAPS_TOPIC), &query, TIMEOUT).unwrap()
    };
    assert_eq!(remains(2, 3), BrokerResponse::Remainder(true));
    // An aborted record and its marker are invisible, both at the log end and before a later message.
    assert_eq!(remains(3, 5), BrokerResponse::Remainder(false));
    assert_eq!(send(kafka, GAPS_TOPIC, &[("acks", "all")], &[Some("message")]), [Ok(())]);
    assert_eq!(remains(3, 5), BrokerResponse::Remainder(false));
    assert_eq!(remains(3, 6), BrokerResponse::Remainder(true));
}

fn aborted_transaction(kafka: &KafkaCluster) {
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
    let producer: BaseProducer = client(kafka).set("transactional.id", GAPS_TOPIC).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    let record = BaseRecord::<str, str>::to(GAPS_TOPIC).payload("aborted").partition(0);
    producer.send(record).map_err(|(error, _)| error).unwrap();
    producer.flush(TIMEOUT).unwrap();
    producer.abort_transaction(TIMEOUT).unwrap();
}

fn billing() -> GroupName {
    GroupName::new(GROUP).unwrap()
}

fn start(broker: &dyn MigrationClient, offsets: [i64; 2]) -> Result<(), String> {
    let action = BrokerAction::CommitAsMember {
        cluster: cluster(),
        group: billing(),
        offsets: offsets.into(),
        tag: StartTag::new("m7").ok(),
        aborted: vec!["m6".to_owned()],
    };
    broker.carry_out(&topic(COMMITS_TOPIC), &action, TIMEOUT).map_err(|error| error.to_string())
}

fn members(broker: &dyn MigrationClient) -> GroupMembers {
    match answer(broker, &BrokerQuery::Members { cluster: cluster(), group: billing() }) {
        BrokerResponse::Members(members) => members,
        other => panic!("{other:?}"),
    }
}

fn committed(broker: &dyn MigrationClient) -> Vec<Option<Commit>> {
    match answer(broker, &BrokerQuery::Committed { cluster: cluster(), group: billing() }) {
        BrokerResponse::Committed(commits) => commits,
        other => panic!("{other:?}"),
    }
}

/// Retries, because a new cluster briefly has no group coordinator.
fn answer(broker: &dyn MigrationClient, query: &BrokerQuery) -> BrokerResponse {
    await_some("the group's coordinator answers", || {
        broker.answer(&topic(COMMITS_TOPIC), query, TIMEOUT).ok()
    })
}

/// Commits from a client that never joined the group.
fn commit_from_outside(kafka: &KafkaCluster, offset: i64) -> Result<(), String> {
    let outsider: BaseConsumer = client(kafka).set("group.id", GROUP).create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(COMMITS_TOPIC, 0, Offset::Offset(offset)).unwrap();
    outsider.commit(&offsets, CommitMode::Sync).map_err(|error| error.to_string())
}
