//! A consumer at the barrier of a partition increase.

use std::sync::Arc;

use zms_core::migration::{ActiveMigration, Record, Versioned};
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Subscription, status::PauseReason};

use crate::{fake::Event, fixture::Fixture};

/// Publishes a record with these fields.
fn set_record(fixture: &Fixture, fields: &str) {
    let record = Record::parse("record", format!(r#"{{"schema":1,{fields}}}"#).as_bytes()).unwrap().unwrap();
    let record = Versioned::new(record, 1);
    let migration = ActiveMigration::new(record);
    fixture.change(|route| route.moving = Some(Arc::new(migration)));
}

/// Publishes a finished increase by one partition.
fn set_barrier(fixture: &Fixture, offsets: &[i64]) {
    let partitions = offsets.len() + 1;
    let barrier =
        format!(r#"{{"id":"g1","cluster":"a","offsets":{offsets:?},"partitions":{partitions},"at":0}}"#);
    set_record(fixture, &format!(r#""phase":"idle","barriers":[{barrier}]"#));
}

async fn until_at_barrier(subscription: &Subscription, partitions: &[i32]) {
    eventually("the partitions wait at the barrier", || {
        let views = subscription.inspect().partitions.into_iter();
        let waiting =
            views.filter(|view| view.paused == Some(PauseReason::Barrier) && view.queued_messages == 0);
        waiting.map(|view| view.partition).eq(partitions.iter().copied())
    })
    .await;
}

#[tokio::test]
async fn a_member_waits_for_the_commits_of_the_others_and_buffers_nothing() {
    let (fixture, cluster) = Fixture::new(3);
    let cluster = cluster.manual_assignment();
    (0..3).for_each(|partition| cluster.fill(partition, 50));
    set_barrier(&fixture, &[10, 20]);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.state().committed.insert(1, 19);
    cluster.push_event(0, Event::Assign(vec![0, 2]));
    eventually("its own part is committed", || cluster.committed(0) == Some(10)).await;
    until_at_barrier(&sub, &[0, 2]).await;
    assert_eq!(script.count(), 10);

    cluster.state().committed.insert(1, 20);
    eventually("the rest is handled", || {
        cluster.committed(0) == Some(50) && cluster.committed(2) == Some(50)
    })
    .await;
    assert_eq!([script.started(0), script.started(2)], [(); 2].map(|()| (0..50).collect::<Vec<_>>()));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn gaps_and_deleted_records_before_the_barrier_do_not_block() {
    let (fixture, cluster) = Fixture::new(5);
    let cluster = cluster.manual_assignment();
    // The last records before the barrier are at offset 8, and only partition 0 has later ones.
    cluster.append(0, 10, 2, 0);
    cluster.append(1, 5, 2, 0);
    cluster.append(2, 5, 2, 0);
    cluster.truncate(3, 10);
    cluster.fill(4, 3);
    set_barrier(&fixture, &[10, 10, 10, 10]);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.state().committed.insert(2, 9);
    cluster.push_event(0, Event::Assign(vec![0, 1, 4]));
    eventually("everything is handled", || script.count() == 18).await;
    assert_eq!(script.started(0), (0..20).step_by(2).collect::<Vec<_>>());
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_busy_topic_that_was_created_again_ignores_the_old_barrier() {
    let (fixture, cluster) = Fixture::new(2);
    let cluster = cluster.manual_assignment();
    cluster.fill(1, 5);
    set_barrier(&fixture, &[1_000_000_000]);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![1]));
    eventually("the new partition is handled while another member keeps committing", || {
        cluster.fill(0, 1);
        *cluster.state().committed.entry(0).or_default() += 1;
        script.count() == 5
    })
    .await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn the_barrier_is_checked_with_the_credentials_of_the_subscription() {
    let (fixture, cluster) = Fixture::new(2);
    cluster.state().admin_user = Some("billing".to_owned());
    (0..2).for_each(|partition| cluster.fill(partition, 20));
    set_barrier(&fixture, &[10]);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().property("sasl.username", "billing"));
    eventually("everything is handled", || script.count() == 40).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_standalone_reader_waits_only_for_its_own_partitions() {
    let (fixture, cluster) = Fixture::new(4);
    (0..4).for_each(|partition| cluster.fill(partition, 20));
    set_barrier(&fixture, &[10, 10, 10]);
    let script = Recorder::new();
    script.hold(0, 9);
    let sub = script.subscribe(fixture.subscriber().workers(4).standalone().partitions([0, 1, 3]));
    eventually("both old partitions reach the barrier", || script.count() == 20).await;
    until_at_barrier(&sub, &[1, 3]).await;
    assert_eq!(script.count(), 20);
    script.release(0, 9);
    eventually("the rest is handled", || script.count() == 60).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn nothing_is_delivered_while_the_barrier_is_unknown() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    let phase = |phase| format!(r#""id":"g1","phase":"{phase}","mode":"grow","from":"a","to":"a""#);
    set_record(&fixture, &phase("fence"));
    until_at_barrier(&sub, &[0]).await;
    cluster.fill(0, 5);
    let polls = cluster.state().members[0].polls;
    eventually("the member has polled again", || cluster.state().members[0].polls > polls + 2).await;
    assert_eq!(script.count(), 0);
    set_record(&fixture, &phase("prepare"));
    eventually("the round has ended", || script.count() == 5).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}
