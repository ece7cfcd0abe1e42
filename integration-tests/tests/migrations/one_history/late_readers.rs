//! Readers that did not keep up with a migration, or did not exist then.

use zms_integration_tests::{
    cli::{QUICK, assert_contains},
    recorder::Recorder,
    services::Shared,
    wait::{await_that, block_on, within},
};
use zms_sdk::{
    Zms,
    consumer::{ConsumeFrom, SeekTo},
};

use super::topic::Topic;

const RETIRE: &str = "topic retire $T --cluster a --accept-auto-creation --yes";

/// Twenty messages precede the migration, and five follow it. Returns the time of the tenth.
fn migrated(options: &str) -> (Topic, i64) {
    let topic = Topic::new("");
    topic.send(10);
    let time = Topic::now();
    topic.send(10);
    topic.migrate("b", options);
    topic.send(5);
    topic.fixture.done("group add $T --topic $T");
    (topic, time)
}

#[test]
fn every_kind_of_reader_gets_the_records_before_a_migration() {
    let (topic, time) = migrated("");
    assert_contains(&topic.lag(), "total lag 25");
    assert_contains(&topic.fixture.run(RETIRE).expect(5).stdout, "20 unread records");
    topic.read(Zms::subscribe).expect(0..25);
    assert_contains(&topic.lag(), "total lag 0");
    topic.read(|zms, name| zms.subscribe(name).broadcast()).expect(0..25);
    topic.read(|zms, name| zms.standalone(name).consume_from(ConsumeFrom::Timestamp(time))).expect(10..25);

    topic.fixture.done(&format!("group reset-offsets $T --to timestamp:{time}"));
    assert_contains(&topic.lag(), "total lag 15");
    assert_contains(
        &topic.fixture.run("group reset-offsets $T --shift-by 1").expect(5).stderr,
        "--cluster a",
    );
    topic.read(Zms::subscribe).expect(10..25);

    // A group that has finished the former cluster does not need it any more.
    topic.way_to_a().cut();
    topic.send(1);
    topic.read(Zms::subscribe).expect(25..26);
}

#[test]
fn a_seek_reaches_the_records_before_a_migration() {
    let (topic, time) = migrated("");
    let reader = topic.read(Zms::subscribe);
    await_that("everything is handled", || reader.calls.finished().len() == 25);
    for partition in 0..2 {
        block_on(reader.subscription.seek(partition, SeekTo::Timestamp(time))).unwrap();
    }
    await_that("the seek has repeated its messages", || reader.calls.finished().len() == 40);
    let calls = reader.stop();
    for (key, numbers) in calls.numbers_by_key() {
        let once: Vec<_> = (0..25).filter(|number| (number % 7).to_string().as_bytes() == key).collect();
        let again: Vec<_> = once.iter().copied().filter(|number| *number >= 10).collect();
        assert_eq!(numbers, [once, again].concat());
    }
}

#[test]
fn a_seek_to_the_end_from_a_former_cluster_passes_the_later_ones_too() {
    let (topic, _) = migrated("");
    let calls = Recorder::new();
    calls.hold_all();
    let reader = topic.read_into(&calls, Zms::standalone);
    await_that("both partitions have begun", || (0..2).all(|it| !calls.started(it).is_empty()));
    let before = Topic::now() - 60_000;
    for partition in 0..2 {
        block_on(reader.subscription.seek(partition, SeekTo::Latest)).unwrap();
    }
    // These come after the seek, whatever their timestamps say.
    topic.send_with(7, |message| message.timestamp_ms(before));
    calls.release_all();
    let after_migration = || calls.numbers().into_iter().filter(|number| *number >= 20).collect::<Vec<_>>();
    await_that("the new messages are handled", || after_migration().len() >= 7);
    reader.stop();
    assert!(after_migration().iter().all(|number| *number >= 25), "{:?}", after_migration());
}

#[test]
fn a_seek_to_a_time_from_a_former_cluster_finds_its_record_on_a_later_one() {
    let (topic, _) = migrated("");
    let time = Topic::now();
    topic.send(7);
    let calls = Recorder::new();
    calls.hold_all();
    let reader = topic.read_into(&calls, Zms::standalone);
    await_that("both partitions have begun", || (0..2).all(|it| !calls.started(it).is_empty()));
    for partition in 0..2 {
        block_on(reader.subscription.seek(partition, SeekTo::Timestamp(time))).unwrap();
    }
    calls.release_all();
    let after_migration = || calls.numbers().into_iter().filter(|number| *number >= 20).collect::<Vec<_>>();
    await_that("the messages from that time are handled", || after_migration().len() >= 7);
    reader.stop();
    assert!(after_migration().iter().all(|number| *number >= 25), "{:?}", after_migration());
}

#[test]
fn a_cluster_stays_registered_while_a_stopped_reader_has_records_there() {
    let topic = Topic::new("");
    topic.send(4);
    let start = || topic.read(|zms, name| zms.standalone(name).positions_as(format!("{name}-table")));
    start().expect(0..4);
    topic.send(6);
    topic.migrate("b", "");
    assert_contains(&topic.fixture.run("cluster remove a").expect(5).stderr, "6 unread records");
    topic.way_to_a().cut();
    let unknown = topic.fixture.run("cluster remove a --wait 2s").expect(5);
    assert_contains(&unknown.stderr, "may have unhandled messages");
    topic.way_to_a().restore().unwrap();
    start().expect(4..10);
}

#[test]
fn the_next_owner_of_a_partition_repeats_an_unfinished_seek_once() {
    let (topic, _) = migrated("");
    let reader = topic.read(Zms::subscribe);
    await_that("everything is handled", || reader.calls.finished().len() == 25);
    topic.way_to_a().cut();
    for partition in 0..2 {
        block_on(reader.subscription.seek(partition, SeekTo::Earliest)).unwrap();
    }
    assert_eq!(reader.stop().count(), 25);
    topic.way_to_a().restore().unwrap();
    assert_contains(&topic.fixture.run("group lag $T").stderr, "a seek has yet to read");
    topic.read(Zms::subscribe).expect(0..25);
    topic.send(1);
    topic.read(Zms::subscribe).expect(25..26);
}

#[test]
fn a_log_that_another_cluster_has_interrupted_is_not_copied_unasked() {
    let (topic, _) = migrated("");
    topic.read(Zms::subscribe).expect(0..25);
    topic.migrate("a", "");
    let plan = topic.fixture.run("topic migrate $T --to b --copy-history --plan");
    assert_contains(&plan.expect(5).stdout, "the copy would lack the records on b");
}

#[test]
fn a_log_with_records_from_before_added_partitions_is_not_copied_unasked() {
    let topic = Topic::new("");
    topic.send(10);
    topic.fixture.done("topic grow $T --partitions 3");
    let plan = topic.fixture.run("topic migrate $T --to b --copy-history --plan");
    assert_contains(&plan.expect(5).stdout, "from before partitions were added");
}

#[test]
fn doctor_takes_a_group_that_reads_a_former_copy_for_healthy() {
    let (topic, _) = migrated("");
    let calls = Recorder::new();
    calls.hold_all();
    let reader = topic.read_into(&calls, Zms::subscribe);
    await_that("the group has begun", || calls.count() > 0);
    let report = topic.fixture.done("doctor --topic $T");
    assert!(!report.contains("which the topic has left"), "{report}");
    calls.release_all();
    reader.expect(0..25);
}

#[test]
fn a_copied_history_is_read_once_and_needs_no_source() {
    let (topic, time) = migrated("--copy-history");
    topic.way_to_a().cut();
    topic.read(Zms::subscribe).expect(0..25);
    topic.read(Zms::standalone).expect(0..25);
    topic.fixture.done(&format!("group reset-offsets $T --to timestamp:{time}"));
    topic.read(Zms::subscribe).expect(10..25);
}

#[test]
fn a_new_group_waits_for_an_unreachable_former_cluster() {
    let (topic, _) = migrated("");
    topic.way_to_a().cut();
    let reader = topic.read(Zms::subscribe);
    await_that("the health names the cluster", || reader.waits_for("a"));
    assert_contains(&topic.fixture.run("group lag $T --wait 2s").stderr, "at least 5");
    assert_eq!(reader.calls.count(), 0);
    topic.way_to_a().restore().unwrap();
    reader.expect(0..25);
}

#[test]
fn a_former_copy_whose_retention_has_passed_needs_no_connection() {
    let topic = Topic::new("--config retention.ms=1");
    topic.send(3);
    topic.fixture.create(topic.fixture.target(), "--cluster b");
    topic.migrate("b", "");
    topic.way_to_a().cut();
    topic.send(2);
    topic.fixture.done("group add $T --topic $T");
    topic.read(Zms::subscribe).expect(3..5);
}

#[test]
fn a_longer_retention_keeps_a_former_copy_in_the_history() {
    let (topic, _) = migrated("");
    let expires = || topic.fixture.node("/zms/migration/$T/history").unwrap().contains("expiresAt");
    assert!(expires());
    topic.fixture.done("topic alter $T --config retention.ms=-1");
    assert!(!expires());
}

#[test]
fn a_reader_that_is_stuck_in_a_migration_finishes_the_source() {
    let topic = Topic::new("");
    topic.send(20);
    let calls = Recorder::new();
    calls.hold_all();
    let limit = std::time::Duration::from_millis(200);
    let reader = topic.read_into(&calls, |zms, name| zms.standalone(name).switch_limit(limit));
    await_that("the reader has begun", || calls.count() > 0);
    topic.migrate("b", "--copy-history");
    topic.send(5);
    await_that("the health names the source", || reader.waits_for("a"));
    calls.release_all();
    reader.expect(0..25);
}

#[test]
fn a_reader_whose_source_is_retired_reads_the_copy() {
    let topic = Topic::new("");
    topic.send(20);
    let calls = Recorder::new();
    let reader = topic.read_into(&calls, Zms::standalone);
    await_that("the reader has caught up", || calls.finished().len() == 20);
    reader.subscription.pause();
    topic.send(20);
    topic.migrate("b", "--copy-history");
    topic.fixture.done(RETIRE);
    await_that("the reader has left the source", || reader.subscription.inspect().cluster.as_str() == "b");
    reader.subscription.resume();
    await_that("the reader has read the copy", || calls.finished().len() == 20 + 40);
    assert_eq!(reader.subscription.inspect().counts.forced_switches, 0);
    reader.stop();
}

#[test]
fn a_standalone_reader_follows_a_failover_at_once_and_finishes_the_source_later() {
    let topic = Topic::new("");
    topic.fixture.create(topic.fixture.target(), "--cluster b");
    let reader = topic.read(Zms::standalone);
    block_on(reader.subscription.ready()).unwrap();
    reader.subscription.pause();
    topic.send(10);
    topic.way_to_a().cut();
    let failover = topic.fixture.background(&format!("topic migrate $T --to b --mode forced {QUICK}"));
    await_that("the reader is on the standby", || reader.subscription.inspect().cluster.as_str() == "b");
    topic.send(5);
    reader.subscription.resume();
    await_that("the new messages are handled", || {
        reader.calls.numbers().iter().filter(|it| **it >= 10).count() == 5
    });
    topic.way_to_a().restore().unwrap();
    failover.wait().expect(0);
    await_that("the source's messages are handled", || reader.calls.finished().len() >= 15);
    reader.stop().assert_once(0..15);
}

#[test]
fn a_group_that_restarts_in_a_failover_waits_for_the_older_copy_that_it_has_not_finished() {
    let (topic, _) = migrated("");
    let (fixture, standby) = (&topic.fixture, Shared::oldest());
    fixture.done(&format!("cluster add c --bootstrap {}", standby.direct_bootstrap()));
    fixture.create(standby, "--cluster c --replication 1");
    let calls = Recorder::new();
    let reader = topic.read_into(&calls, |zms, name| zms.subscribe(name).rate_limit(1, 1));
    await_that("the group has begun", || !calls.finished().is_empty());
    reader.stop();

    topic.way_to_a().cut();
    let _failover = fixture.background(&format!("topic migrate $T --to c --mode forced {QUICK}"));
    await_that("the group is on the standby", || {
        fixture.run("group show $T -o json").json()["cluster"] == "c"
    });
    let reader = topic.read_into(&calls, Zms::subscribe);
    await_that("the health names the older cluster", || reader.waits_for("a"));
    topic.way_to_a().restore().unwrap();
    await_that("the older copy is read", || (0..20).all(|number| calls.numbers().contains(&number)));
    reader.stop();
}

#[test]
fn a_reader_has_caught_up_only_with_the_records_of_all_clusters() {
    let (topic, _) = migrated("");
    let readers = [topic.read(Zms::subscribe), topic.read(Zms::standalone)];
    let assert_caught_up = || {
        for reader in &readers {
            block_on(within("the reader has caught up", reader.subscription.caught_up())).unwrap();
            assert_eq!(reader.calls.finished().len(), topic.sent());
        }
    };
    assert_caught_up();

    let mut migration = topic.fixture.background(&format!("topic migrate $T --to a {QUICK}"));
    while migration.exit_status().is_none() {
        topic.send(1);
        assert_caught_up();
    }
    migration.wait().expect(0);
    for reader in readers {
        reader.expect(0..topic.sent());
    }
}
