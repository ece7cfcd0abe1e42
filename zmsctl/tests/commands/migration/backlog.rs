//! Which records a group must consume on the source before it follows.

use std::time::{SystemTime, UNIX_EPOCH};

use rdkafka::{
    Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer},
    producer::{BaseProducer, BaseRecord, Producer},
};
use zms_integration_tests::{
    services::{Shared, require_services},
    wait::await_that,
};

use super::route::{Route, TIMEOUT, client};
use crate::operator::{end, interrupt};

#[test]
fn stopped_groups_without_usable_offsets_keep_their_backlog() {
    if !require_services() {
        return;
    }
    let source = Shared::get().a();
    let route = Route::new(source, Shared::get().b(), "");
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
    let producer: BaseProducer = client(source).create().unwrap();
    for (payload, age) in [("old", 9000), ("new", 1000)] {
        producer
            .send(BaseRecord::<str, _>::to(&route.topic).partition(0).timestamp(now - age).payload(payload))
            .unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
    let (between, after) = (format!("timestamp:{}", now - 5000), format!("timestamp:{now}"));
    for (group, from) in [
        ("between", between.as_str()),
        ("after", &after),
        ("latest", "latest"),
        ("partial", "latest"),
        ("beyond", "earliest"),
    ] {
        route.done(&format!("group add $T-{group} --topic $T --consume-from {from}"));
    }
    for (group, partition, offset) in [("partial", 1, 0), ("beyond", 0, 99)] {
        let consumer: BaseConsumer =
            client(source).set("group.id", format!("{}-{group}", route.topic)).create().unwrap();
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(&route.topic, partition, Offset::Offset(offset)).unwrap();
        await_that("the offset is committed", || consumer.commit(&offsets, CommitMode::Sync).is_ok());
    }

    let migration = route.start("");
    route.await_status(|status| {
        let clusters: Vec<_> =
            status["groups"].as_array().into_iter().flatten().map(|group| &group["cluster"]).collect();
        // In the order after, between, beyond, latest, partial.
        clusters == ["b", "a", "a", "b", "a"] && status["waitsFor"].as_array().unwrap().len() == 3
    });
    for (group, count) in [("between", 1), ("beyond", 2), ("partial", 2)] {
        let consumed = route.done(&format!("consume $T-{group} --max {count}"));
        assert!(consumed.contains("new") && consumed.contains("old") == (count == 2), "{group}: {consumed}");
    }
    end(migration).expect(0);
}

#[test]
fn a_transaction_marker_is_passed_with_rights_on_the_registered_groups_only() {
    if !require_services() {
        return;
    }
    let (route, user, source) = (Route::empty(), Shared::unique_user(), Shared::authorized());
    route.operator.add_cluster_as(&user, "a", source);
    route.done(&format!("cluster add b --bootstrap {}", Shared::get().b().bootstrap()));
    source.acls().add(&format!("allow {user} All topic {}", route.topic));
    source.acls().add(&format!("allow {user} Read group {}-*", route.topic));
    route.create(source, "--cluster a --register");
    let producer: BaseProducer = client(source).set("transactional.id", &route.topic).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    producer.send(BaseRecord::<str, _>::to(&route.topic).partition(0).payload("committed")).unwrap();
    producer.commit_transaction(TIMEOUT).unwrap();

    // The coordinator checks the gap of a stopped group, and a running consumer checks its own.
    route.done("group add $T-stopped --topic $T");
    route.done("group add $T-running --topic $T");
    let stopped: BaseConsumer =
        client(source).set("group.id", format!("{}-stopped", route.topic)).create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(&route.topic, 0, Offset::Offset(1)).unwrap();
    await_that("the offset is committed", || stopped.commit(&offsets, CommitMode::Sync).is_ok());
    let running = route.spawn("consume $T-running");
    await_that("the consumer is registered", || route.done("clients --group $T-running").contains("zmsctl"));
    let migrated = route.migrate("--accept-stranded-producers");
    interrupt(&running);
    migrated.expect(0);
    assert!(end(running).stdout.contains("committed"));
}
