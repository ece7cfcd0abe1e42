//! A service that stores its offsets, and whose database is restored or emptied.

use std::{collections::BTreeMap, convert::Infallible, future::ready, ops::Range};

use rdkafka::{
    Offset, TopicPartitionList,
    admin::AdminOptions,
    producer::{BaseProducer, BaseRecord, Producer},
};
use zms_integration_tests::{
    cli::assert_contains,
    kafka::{admin, client_with},
    recorder::Recorder,
    wait::{TIMEOUT, await_that, block_on},
};
use zms_sdk::Zms;

use super::topic::{Reader, Topic};

/// The next offset of each log.
pub(super) type Rows = BTreeMap<String, i64>;

/// Returns the rows of a service that has begun with `rows`, and has made these calls.
pub(super) fn rows_after(mut rows: Rows, calls: &Recorder) -> Rows {
    rows.extend(calls.finished().iter().map(|it| (it.log_id().to_owned(), it.offset() + 1)));
    rows
}

/// Starts the service on a database that has `rows`.
pub(super) fn serve(topic: &Topic, group: &str, rows: &Rows) -> Reader {
    let (calls, rows) = (Recorder::new(), rows.clone());
    let database = calls.clone();
    let load = move |_| ready(Ok::<_, Infallible>(rows_after(rows.clone(), &database)));
    topic.read_into(&calls, |zms, _| zms.subscribe(&topic.fixture.expand(group)).start_offsets(load))
}

#[track_caller]
fn book(topic: &Topic, rows: &Rows, numbers: Range<usize>) -> Rows {
    let service = serve(topic, "$T", rows);
    let calls = service.calls.clone();
    service.expect(numbers);
    rows_after(rows.clone(), &calls)
}

#[test]
fn a_restored_or_emptied_database_gets_its_records_again() {
    let topic = Topic::new("");
    topic.fixture.done("group add $T --topic $T");
    topic.send(5);
    let early = book(&topic, &Rows::new(), 0..5);
    topic.send(6);
    let complete = book(&topic, &early, 5..11);
    topic.migrate("b", "");
    topic.send(20);
    book(&topic, &complete, 11..31);

    book(&topic, &complete, 11..31);
    book(&topic, &early, 5..31);
    book(&topic, &Rows::new(), 0..31);
}

#[test]
fn the_lag_of_a_restored_service_covers_the_former_cluster() {
    let topic = Topic::new("");
    topic.fixture.done("group add $T --topic $T");
    topic.send(10);
    let rows = book(&topic, &Rows::new(), 0..10);
    topic.migrate("b", "");
    topic.send(5);
    book(&topic, &rows, 10..15);
    assert_contains(&topic.lag(), "total lag 0");

    let calls = Recorder::new();
    calls.hold_all();
    let empty = |_| ready(Ok::<_, Infallible>(Rows::new()));
    let service = topic.read_into(&calls, |zms, name| zms.subscribe(name).start_offsets(empty));
    await_that("the service has gone back", || calls.count() > 0);
    assert_contains(&topic.lag(), "total lag 10");
    calls.release_all();
    service.expect(0..15);
}

#[test]
fn an_emptied_database_gets_the_keys_of_a_grown_topic_in_order() {
    let topic = Topic::new("");
    topic.fixture.done("group add $T --topic $T");
    topic.send(70);
    topic.fixture.done("topic grow $T --partitions 5");
    topic.send(70);
    book(&topic, &Rows::new(), 0..140);
    book(&topic, &Rows::new(), 0..140);
}

#[test]
fn a_group_that_begins_to_store_its_offsets_continues_at_its_commit() {
    let topic = Topic::new("");
    topic.fixture.done("group add $T --topic $T");
    topic.send(10);
    topic.read(Zms::subscribe).expect(0..10);
    topic.send(10);
    book(&topic, &Rows::new(), 10..20);
    book(&topic, &Rows::new(), 10..20);
}

#[test]
fn a_deleted_transaction_marker_is_no_lost_record() {
    let topic = Topic::new("");
    let (name, source) = (&topic.fixture.topic, topic.fixture.source());
    topic.fixture.done("group add $T --topic $T");
    let producer: BaseProducer = client_with(source, &[("transactional.id", name)]).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    producer.send(BaseRecord::<(), _>::to(name).partition(0).payload("0")).unwrap();
    producer.commit_transaction(TIMEOUT).unwrap();
    let is_past_marker = |service: &Reader| {
        service
            .subscription
            .inspect()
            .partitions
            .iter()
            .any(|it| it.committed == Some(2) && it.paused.is_none())
    };
    let service = serve(&topic, "$T", &Rows::new());
    await_that("the group has committed past the marker", || is_past_marker(&service));
    let rows = rows_after(Rows::new(), &service.stop());

    let mut all = TopicPartitionList::new();
    all.add_partition_offset(name, 0, Offset::End).unwrap();
    block_on(admin(source).delete_records(&all, &AdminOptions::new())).unwrap();
    let service = serve(&topic, "$T", &rows);
    topic.send(7);
    await_that("the new messages are handled", || service.calls.finished().len() == 7);
    assert_eq!(service.subscription.inspect().counts.passed_over_retention, 0);
    service.stop();
}
