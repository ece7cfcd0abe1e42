//! Broadcast and standalone consumers in a migration.

use std::collections::BTreeMap;

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{GroupName, Message, Subscriber, admin::Safety, testing::Sandbox};

use super::{
    fixture::{Fixture, Migration},
    traffic::{PROGRESS, consume, load, reader_workload},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broadcast_instances_migrate_with_their_own_offsets() {
    let fixture = Fixture::start(["billing"]).await;
    let group = GroupName::new("billing").unwrap();
    fixture.sandbox.admin().set_group(&group, Safety::Checked, |meta| meta.broadcast = true).await.unwrap();
    let handles = [fixture.sandbox.connect().await.unwrap(), fixture.sandbox.connect().await.unwrap()];
    let one = reader_workload("one");
    let two = reader_workload("two");
    let named = handles[0].subscribe("billing").instance_id("one");
    let _subscriptions = [consume(&one, named).await, consume(&two, handles[1].subscribe("billing")).await];
    let traffic = load(&one).also_for(&two).start(&[&handles[0]]).await;
    for (number, from, to) in [(1, "a", "b"), (2, "b", "a")] {
        traffic.until_progress(PROGRESS).await;
        fixture.migrate(Migration::new(number, from, to)).await;
    }
    traffic.finish_without_failures().await;
    one.assert_handled_once().await;
    two.assert_handled_once().await;
    for zms in handles {
        zms.close(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_restarted_after_a_migration_drains_the_source_first() {
    let fixture = Fixture::start([]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let steady = reader_workload("steady");
    let restarted = reader_workload("restarted");
    let _reader = consume(&steady, zms.standalone("orders")).await;
    let first = consume(&restarted, zms.standalone("orders")).await;
    let traffic = load(&steady).also_for(&restarted).start(&[&zms]).await;
    restarted.recorder().at_least(101).await;
    first.shutdown(TIMEOUT).await.unwrap();
    traffic.until_progress(PROGRESS).await;
    fixture.migrate(Migration::new(1, "a", "b")).await;
    traffic.until_progress(PROGRESS).await;
    traffic.finish_without_failures().await;
    steady.assert_handled_once().await;
    let mut offsets = BTreeMap::new();
    for call in restarted.recorder().finished() {
        offsets.insert(call.partition(), call.offset() + 1);
    }
    let _second = consume(&restarted, zms.standalone("orders").start_at("a", offsets)).await;
    restarted.assert_handled_once().await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_missed_several_migrations_reads_them_in_order() {
    let sandbox = Sandbox::start(["a", "b", "c"]).await.unwrap();
    sandbox.topic("orders", 1, "a").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    for (stay, cluster) in (0..).zip(["a", "b", "a", "c", "b"]) {
        if stay > 0 {
            sandbox.migrate("orders", cluster).await.unwrap();
        }
        for number in 3 * stay..3 * stay + 3 {
            zms.send("orders", Message::new(format!("{number}"))).await.unwrap();
        }
    }
    for (start_at, first) in [(&[("a", 1)][..], 1), (&[("a", 3), ("b", 2)], 5), (&[("a", 4), ("b", 3)], 7)] {
        let calls = Recorder::new();
        let start =
            |reader: Subscriber, (cluster, offset): &(&str, i64)| reader.start_at(*cluster, [(0, *offset)]);
        let reader = calls.attach(start_at.iter().fold(zms.standalone("orders"), start)).await;
        eventually("the last message is handled", || calls.numbers().contains(&14)).await;
        assert_eq!(calls.numbers(), (first..15).collect::<Vec<_>>(), "{start_at:?}");
        assert_eq!(reader.inspect().counts.forced_switches, 0);
        reader.shutdown(TIMEOUT).await.unwrap();
    }
    zms.close(TIMEOUT).await.unwrap();
}
