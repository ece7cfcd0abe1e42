//! Which records a group must consume on the source before it follows.

use std::time::{SystemTime, UNIX_EPOCH};

use rdkafka::{
    Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer},
    producer::{BaseProducer, BaseRecord, Producer},
};
use zms_integration_tests::{
    cli::{QUICK, REQUEST_TIMEOUT, admin, check, client},
    deployment::Deployment,
    services::{KafkaCluster, Shared},
    wait::await_that,
};

fn commit(fixture: &Deployment, cluster: &KafkaCluster, group: &str, partition: i32, offset: i64) {
    let consumer: BaseConsumer =
        client(cluster).set("group.id", format!("{}-{group}", fixture.topic)).create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(&fixture.topic, partition, Offset::Offset(offset)).unwrap();
    await_that("the offset is committed", || consumer.commit(&offsets, CommitMode::Sync).is_ok());
}

/// Writes one record to partition 0, and leaves its transaction open.
fn open_transaction(fixture: &Deployment, cluster: &KafkaCluster) -> BaseProducer {
    let producer: BaseProducer = client(cluster)
        .set("transactional.id", &fixture.topic)
        .set("transaction.timeout.ms", "300000")
        .create()
        .unwrap();
    producer.init_transactions(REQUEST_TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    producer.send(BaseRecord::<str, _>::to(&fixture.topic).partition(0).payload("committed")).unwrap();
    producer.flush(REQUEST_TIMEOUT).unwrap();
    producer
}

#[test]
fn stopped_groups_without_usable_offsets_keep_their_backlog() {
    let source = Shared::get().a();
    let fixture = Deployment::new(source, Shared::get().b(), "");
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
    let producer: BaseProducer = client(source).create().unwrap();
    for (payload, age) in [("old", 9000), ("new", 1000)] {
        producer
            .send(BaseRecord::<str, _>::to(&fixture.topic).partition(0).timestamp(now - age).payload(payload))
            .unwrap();
    }
    producer.flush(REQUEST_TIMEOUT).unwrap();
    let (between, after) = (format!("timestamp:{}", now - 5000), format!("timestamp:{now}"));
    for (group, from) in [
        ("between", between.as_str()),
        ("after", &after),
        ("latest", "latest"),
        ("partial", "latest"),
        ("beyond", "earliest"),
    ] {
        fixture.done(&format!("group add $T-{group} --topic $T --consume-from {from}"));
    }
    commit(&fixture, source, "partial", 1, 0);
    commit(&fixture, source, "beyond", 0, 99);

    let migration = fixture.start("");
    fixture.await_status(|status| {
        let clusters: Vec<_> =
            status["groups"].as_array().into_iter().flatten().map(|group| &group["cluster"]).collect();
        // In the order after, between, beyond, latest, partial.
        clusters == ["b", "a", "a", "b", "a"] && status["waitsFor"].as_array().unwrap().len() == 3
    });
    for (group, count) in [("between", 1), ("beyond", 2), ("partial", 2)] {
        let consumed = fixture.done(&format!("consume $T-{group} --max {count}"));
        assert!(consumed.contains("new") && consumed.contains("old") == (count == 2), "{group}: {consumed}");
    }
    migration.wait().expect(0);
}

#[test]
fn a_transaction_marker_is_passed_with_rights_on_the_registered_groups_only() {
    let (fixture, user, source) = (Deployment::empty(), Shared::unique_user(), Shared::authorized());
    fixture.operator.add_cluster_as(&user, "a", source);
    fixture.done(&format!("cluster add b --bootstrap {}", Shared::get().b().bootstrap()));
    source.acls().add(&format!("allow {user} All topic {}", fixture.topic));
    source.acls().add(&format!("allow {user} Read group {}-*", fixture.topic));
    fixture.create(source, "--cluster a --register");
    open_transaction(&fixture, source).commit_transaction(REQUEST_TIMEOUT).unwrap();
    await_that("the marker is written", || {
        matches!(admin(source).inner().fetch_watermarks(&fixture.topic, 0, REQUEST_TIMEOUT), Ok((_, 2)))
    });

    // The coordinator checks the gap of a stopped group, and a running consumer checks its own.
    fixture.done("group add $T-stopped --topic $T");
    fixture.done("group add $T-running --topic $T");
    commit(&fixture, source, "stopped", 0, 1);
    let running = fixture.consume("$T-running");
    fixture.migrate("--accept-stranded-producers").expect(0);
    assert!(running.stop().stdout.contains("committed"));
}

/// A group is one record behind on a source that the operator may not read.
fn lagging_without_read() -> Deployment {
    let (fixture, user, source) = (Deployment::empty(), Shared::unique_user(), Shared::authorized());
    fixture.operator.add_cluster_as(&user, "a", source);
    fixture.done(&format!("cluster add b --bootstrap {}", Shared::get().b().bootstrap()));
    source.acls().add(&format!("allow {user} All topic {}", fixture.topic));
    source.acls().add(&format!("deny {user} Read topic {}", fixture.topic));
    source.acls().add(&format!("allow {user} Read group {}-*", fixture.topic));
    fixture.create(source, "--cluster a --register");
    fixture.done("produce $T --partition 0 unread");
    fixture.done("group add $T-lagging --topic $T");
    commit(&fixture, source, "lagging", 0, 0);
    fixture
}

#[test]
fn a_running_group_is_awaited_without_read_on_the_source() {
    let fixture = lagging_without_read();
    let group = format!("{}-lagging", fixture.topic);
    let registration = format!("/zms/consumergroup/{group}/10.0.0.1||java||1||t||2");
    fixture.operator.create_nodes(&[(&registration, "")]);
    let mut migration = fixture.start("--legacy --accept-stranded-producers");
    let cause = migration.stderr_lines().await_line("the cause is shown", |line| {
        line.contains("cannot check the backlog") || line.contains("--source-is-dead")
    });
    assert!(cause.contains("skip-group"), "{cause}");
    commit(&fixture, Shared::authorized(), "lagging", 0, 1);
    await_that("the group has switched", || {
        fixture.run("group show $T-lagging -o json").json()["cluster"] == "b"
    });
}

#[test]
fn a_stopped_group_can_be_skipped_without_read_on_the_source() {
    let fixture = lagging_without_read();
    let stopped = fixture.migrate("--accept-stranded-producers").expect(5);
    let remedy = stopped.stderr.lines().rfind(|line| line.contains("--skip-group"));
    assert!(stopped.stderr.contains("needs Read on topic") && remedy.is_some(), "{stopped:?}");
    fixture.paste(&format!("{} {QUICK}", remedy.unwrap())).expect(0);
}

#[test]
fn a_gap_that_cannot_be_checked_is_shown_with_its_cause() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T-stopped --topic $T");
    fixture.done("group add $T-running --topic $T");
    let mut running = fixture.consume("$T-running");
    let mut log = running.stderr_lines();
    let producer = open_transaction(&fixture, Shared::get().a());
    let _migration = fixture.start("--accept-stranded-producers");
    fixture.await_status(|status| status["waitsFor"].to_string().contains("hides the later records"));
    let warning = log.await_containing("cannot check for unread");
    assert!(warning.contains("an open transaction"), "{warning}");
    producer.abort_transaction(REQUEST_TIMEOUT).unwrap();
}

#[test]
fn the_plan_names_backlogs_that_the_migration_would_not_wait_for() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T-latest --topic $T --consume-from latest");
    fixture.done("group add $T-later --topic $T --consume-from 2100-01-01T00:00:00Z");
    fixture.done("group add $T-cache --topic $T --broadcast");
    fixture.done("produce $T --partition 0 unread");
    commit(&fixture, Shared::get().a(), "cache.pod-1", 0, 0);
    let plan = fixture.migrate("--plan -o json").expect(5).json();
    check(&plan, "block", "cache.pod-1 is stopped");
    fixture.paste(check(&plan, "warn", "starts at latest")["remedy"].as_str().unwrap()).expect(0);
    commit(&fixture, Shared::get().a(), "cache.pod-1", 0, 1);
    let plan = fixture.migrate("--plan -o json").expect(0).json();
    let backlogs = plan["checks"].as_array().unwrap().iter().filter(|check| check["name"] == "backlog");
    assert_eq!(backlogs.collect::<Vec<_>>(), [check(&plan, "warn", "latest has no running consumer")]);
}
