//! Backpressure: which partitions are paused, and when they resume.

use std::time::Duration;

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{consumer::Ordering, status::PauseReason};

use crate::{
    fake::Event,
    fixture::{Fixture, counts, partition},
};

#[tokio::test]
async fn stuck_message_fills_only_its_partitions_quota() {
    let (fixture, cluster) = Fixture::new(4);
    (0..4).for_each(|p| cluster.fill(p, 3000));
    let script = Recorder::new();
    script.hold(0, 0);
    let sub = script.subscribe(fixture.subscriber().workers(2).max_buffered_messages(400));
    eventually("the other worker's partitions are done", || {
        [1, 3].iter().all(|p| cluster.committed(*p) == Some(3000))
    })
    .await;
    eventually("the stuck partition is paused", || partition(&sub, 0).paused == Some(PauseReason::ShareFull))
        .await;
    for p in [0, 2] {
        assert!(partition(&sub, p).queued_messages <= 100, "{:?}", partition(&sub, p));
    }
    let stuck = partition(&sub, 0);
    assert_eq!(stuck.oldest.map(|oldest| oldest.offset), Some(0));
    assert!(script.started(2).len() <= 100);
    script.release(0, 0);
    eventually("everything is done", || (0..4).all(|p| cluster.committed(p) == Some(3000))).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn byte_limit_holds_regardless_of_the_message_count() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|p| cluster.append(p, 1000, 1, 10_000));
    let script = Recorder::new();
    (0..2).for_each(|p| script.hold(p, 0));
    let sub = script.subscribe(fixture.subscriber().max_buffered_bytes(300_000));
    eventually("both are paused", || {
        let view = sub.inspect();
        view.partitions.len() == 2 && view.partitions.iter().all(|p| p.paused.is_some())
    })
    .await;
    assert!(sub.inspect().buffered_bytes <= 300_000, "{}", sub.inspect().buffered_bytes);
    (0..2).for_each(|p| script.release(p, 0));
    let mut highest = 0;
    eventually("all is done", || {
        highest = highest.max(sub.inspect().buffered_bytes);
        (0..2).all(|p| cluster.committed(p) == Some(1000))
    })
    .await;
    assert!(highest <= 300_000, "{highest}");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn partitions_assigned_while_the_buffer_is_full_resume_later() {
    let (fixture, cluster) = Fixture::new(4);
    let cluster = cluster.manual_assignment();
    (0..4).for_each(|p| cluster.fill(p, 10_000));
    let script = Recorder::new();
    (0..4).for_each(|p| script.hold(p, 0));
    let sub = script.subscribe(fixture.subscriber().workers(4).max_buffered_messages(1000));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    let paused = || sub.inspect().partitions.iter().filter(|p| p.paused.is_some()).count();
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("the first is paused", || paused() == 1).await;
    cluster.push_event(0, Event::Assign(vec![1, 2, 3]));
    eventually("all four are paused", || paused() == 4).await;
    assert!(sub.inspect().buffered_messages <= 1000, "quotas shrink, but the total limit holds");
    (0..4).for_each(|p| script.release(p, 0));
    eventually("everything is done", || (0..4).all(|p| cluster.committed(p) == Some(10_000))).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn paused_partition_resumes_after_reassignment() {
    let (fixture, cluster) = Fixture::new(2);
    let cluster = cluster.manual_assignment();
    (0..2).for_each(|p| cluster.fill(p, 1000));
    let script = Recorder::new();
    (0..2).for_each(|p| script.hold(p, 0));
    let limit = Duration::from_millis(50);
    let sub = script.subscribe(fixture.subscriber().max_buffered_messages(100).drain_limit(limit));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0, 1]));
    eventually("both are paused", || cluster.state().members[0].paused.len() == 2).await;
    cluster.push_event(0, Event::Revoke(vec![0, 1]));
    eventually("both are revoked", || counts(&sub).revocations == 1).await;
    (0..2).for_each(|p| script.release(p, 0));
    cluster.push_event(0, Event::Assign(vec![0, 1]));
    eventually("all is done", || (0..2).all(|p| cluster.committed(p) == Some(1000))).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn revoked_partition_frees_its_memory_although_its_worker_is_stuck() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    cluster.fill(0, 10_000);
    let script = Recorder::new();
    script.hold(0, 0);
    let limit = Duration::from_millis(10);
    let sub = script.subscribe(fixture.subscriber().max_buffered_messages(3000).drain_limit(limit));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    for round in 1..=5 {
        cluster.push_event(0, Event::Assign(vec![0]));
        eventually("it is full", || sub.inspect().partitions.iter().any(|p| p.paused.is_some())).await;
        cluster.push_event(0, Event::Revoke(vec![0]));
        eventually("the partition is revoked", || counts(&sub).revocations == round).await;
        eventually("its messages are gone", || sub.inspect().buffered_messages <= 64).await;
    }
    script.release(0, 0);
    eventually("all are gone", || sub.inspect().buffered_messages == 0).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn polling_continues_while_all_handlers_are_stuck() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 100);
    let script = Recorder::new();
    script.hold(0, 0);
    let sub = script.subscribe(fixture.subscriber().max_buffered_messages(10));
    eventually("it is full", || sub.inspect().partitions.iter().any(|p| p.paused.is_some())).await;
    let polls = cluster.state().members[0].polls;
    eventually("polling continues", || cluster.state().members[0].polls > polls + 20).await;
    assert_eq!(script.started(0), [0]);
    script.release(0, 0);
    eventually("all is done", || cluster.committed(0) == Some(100)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_suspended_group_stays_joined_and_handles_nothing() {
    let (fixture, cluster) = Fixture::new(1);
    fixture.change(|route| route.suspended = true);
    cluster.fill(0, 5);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    eventually("it is paused", || {
        sub.inspect().partitions.iter().any(|p| p.paused == Some(PauseReason::Suspended))
    })
    .await;
    let calls = script.count();
    assert_eq!(calls, 0);
    fixture.change(|route| route.suspended = false);
    eventually("handling continues", || cluster.committed(0) == Some(5)).await;
    fixture.change(|route| route.suspended = true);
    eventually("it is paused again", || partition(&sub, 0).paused == Some(PauseReason::Suspended)).await;
    cluster.fill(0, 5);
    fixture.change(|route| route.suspended = false);
    eventually("handling resumes again", || cluster.committed(0) == Some(10)).await;
    assert_eq!(script.started(0), (0..10).collect::<Vec<_>>());
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn stuck_key_does_not_use_the_quota_of_other_partitions() {
    let (fixture, cluster) = Fixture::new(2);
    cluster.fill_keys(0, (0..2_000).map(|number| (number % 10).to_string()));
    let script = Recorder::new();
    script.hold(0, 0);
    let subscriber = fixture.subscriber().ordering(Ordering::Key).workers(2).max_buffered_messages(400);
    let sub = script.subscribe(subscriber);
    let is_full = |paused| matches!(paused, Some(PauseReason::ShareFull | PauseReason::BufferFull));
    eventually("the partition with the key waits", || {
        sub.inspect().partitions.iter().any(|of| of.partition == 0 && is_full(of.paused))
    })
    .await;
    cluster.fill(1, 2_000);
    eventually("the other one is done", || cluster.committed(1) == Some(2_000)).await;
    script.release(0, 0);
    eventually("everything is done", || cluster.committed(0) == Some(2_000)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}
