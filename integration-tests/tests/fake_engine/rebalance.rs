//! Assignments and revocations while handlers run.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use zms_core::metadata::ConsumeFrom;
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::producer::FailureKind;

use crate::{
    fake::{Event, failure},
    fixture::{Fixture, counts, partition},
};

#[tokio::test]
async fn reassigned_partition_is_not_confused_with_its_earlier_assignment() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    cluster.fill(0, 3);
    let script = Recorder::new();
    script.hold(0, 0);
    let sub = script.subscribe_blocking(fixture.subscriber().drain_limit(Duration::from_millis(50)));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("the first message is being handled", || script.started(0) == [0]).await;
    cluster.push_event(0, Event::Revoke(vec![0]));
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("the partition is reassigned", || {
        counts(&sub).assignments == 2 && !sub.inspect().partitions.is_empty()
    })
    .await;
    eventually("its messages are there again", || partition(&sub, 0).queued_messages == 3).await;
    assert_eq!(script.started(0), [0], "the second delivery waits for the first run");

    script.release(0, 0);
    eventually("all is done", || cluster.committed(0) == Some(3)).await;
    assert_eq!(script.started(0), [0, 0, 1, 2]);
    assert_eq!((script.overlaps(), counts(&sub).late_completions), (0, 1));
    assert_eq!(counts(&sub).handled, 3);
    cluster.fill(0, 1);
    eventually("handling continues", || cluster.committed(0) == Some(4)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn completion_after_a_loss_is_not_committed() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    cluster.fill(0, 1);
    let script = Recorder::new();
    script.hold(0, 0);
    let sub = script.subscribe_blocking(fixture.subscriber().drain_limit(Duration::from_millis(50)));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("it is being handled", || script.started(0) == [0]).await;
    cluster.push_event(0, Event::Lose(vec![0]));
    eventually("it is lost", || counts(&sub).losses == 1 && cluster.state().members[0].held.is_empty()).await;
    script.release(0, 0);
    eventually("the late completion is counted", || counts(&sub).late_completions == 1).await;
    assert_eq!(cluster.committed(0), Some(0), "only the start was ever committed");
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(cluster.committed(0), Some(0));
}

#[tokio::test]
async fn late_completion_does_not_change_the_new_owners_offset() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|p| cluster.fill(p, 10));
    let script = Recorder::new();
    script.hold(1, 3);
    let limit = Duration::from_millis(50);
    let first = script.subscribe_blocking(fixture.subscriber().drain_limit(limit));
    eventually("one message is stuck", || script.started(1).len() == 4).await;
    let other = Recorder::new();
    let second = other.subscribe(fixture.subscriber());
    eventually("the new owner has handled it all", || cluster.committed(1) == Some(10)).await;
    assert_eq!(other.started(1), (3..10).collect::<Vec<_>>());
    script.release(1, 3);
    eventually("the late completion is counted", || counts(&first).late_completions == 1).await;
    first.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(cluster.committed(1), Some(10));
    assert_eq!((counts(&first).drain_timeouts, counts(&first).order_breaks), (1, 1));
    second.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn call_that_completes_within_the_drain_timeout_is_committed() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|p| cluster.fill(p, 10));
    let script = Recorder::new();
    script.hold(1, 3);
    let first = script.subscribe(fixture.subscriber().commit_interval(Duration::from_secs(3600)));
    eventually("one message is being handled", || script.started(1).len() == 4).await;
    let other = Recorder::new();
    let second = other.subscribe(fixture.subscriber());
    let shown = || first.inspect().partitions.iter().any(|view| view.partition == 1);
    eventually("its partition is being revoked", || !shown()).await;
    script.release(1, 3);
    eventually("the new owner is done", || cluster.committed(1) == Some(10)).await;
    assert_eq!(script.started(1), [0, 1, 2, 3], "what was queued behind it is left to the new owner");
    assert_eq!(other.started(1), (4..10).collect::<Vec<_>>());
    assert_eq!(counts(&first).late_completions, 0);
    first.shutdown(TIMEOUT).await.unwrap();
    second.shutdown(TIMEOUT).await.unwrap();
    assert_eq!((cluster.committed(0), script.started(0).len() + other.started(0).len()), (Some(10), 10));
}

#[tokio::test]
async fn other_partitions_continue_while_one_is_drained() {
    let (fixture, cluster) = Fixture::new(2);
    let cluster = cluster.manual_assignment();
    (0..2).for_each(|p| cluster.fill(p, 5));
    let script = Recorder::new();
    script.hold(1, 0);
    let sub = script.subscribe(fixture.subscriber().drain_limit(Duration::from_millis(100)));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0, 1]));
    eventually("one message is stuck", || script.started(1) == [0]).await;
    cluster.push_event(0, Event::Revoke(vec![1]));
    cluster.fill(0, 50);
    eventually("the other partition is handled", || cluster.committed(0) == Some(55)).await;
    assert_eq!(script.started(1), [0], "queued messages of the revoked partition are skipped");
    script.release(1, 0);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn commit_rejected_during_a_revocation_does_not_stop_the_member() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    cluster.fill(0, 5);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(Duration::from_secs(3600)));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("all is done", || counts(&sub).handled == 5).await;
    cluster.state().commit_errors.push_back(failure(FailureKind::Superseded));
    cluster.push_event(0, Event::Revoke(vec![0]));
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("it is handled again", || counts(&sub).handled == 10).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(cluster.committed(0), Some(5));
}

#[tokio::test]
async fn repeated_rebalances_keep_order_without_duplicates() {
    let (fixture, cluster) = Fixture::new(6);
    let script = Recorder::new();
    let steady = script.subscribe(fixture.subscriber());
    for round in 1..=8 {
        (0..6).for_each(|p| cluster.fill(p, 200));
        let transient = script.subscribe(fixture.subscriber());
        transient.ready().await.unwrap();
        eventually("this round is handled", || (0..6).all(|p| cluster.committed(p) == Some(round * 200)))
            .await;
        transient.shutdown(TIMEOUT).await.unwrap();
    }
    for p in 0..6 {
        assert_eq!(script.started(p), (0..1600).collect::<Vec<_>>(), "partition {p}: each once and in order");
    }
    assert_eq!(script.overlaps(), 0);
    steady.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_partition_that_is_added_later_is_handled_from_its_first_message() {
    let (fixture, cluster) = Fixture::new(2);
    let cluster = cluster.manual_assignment();
    fixture.change(|route| route.consume_from = ConsumeFrom::Latest);
    cluster.fill(0, 5);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    // More members than partitions, at first.
    cluster.push_event(0, Event::Assign(vec![]));
    sub.ready().await.unwrap();
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("it begins at the end", || cluster.committed(0) == Some(5)).await;
    // Producers use the new partition before it is assigned.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    cluster.state().epoch_ms = i64::try_from(now).unwrap();
    cluster.fill(1, 5);
    cluster.push_event(0, Event::Assign(vec![1]));
    eventually("all of it is handled", || cluster.committed(1) == Some(5)).await;
    assert_eq!(script.started(1), [0, 1, 2, 3, 4]);
    assert_eq!(script.started(0), Vec::<i64>::new());
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_short_poll_interval_from_the_registry_shortens_the_wait_for_handlers() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    let settings = [("maxPollInterval", "6000"), ("sessionTimeout", "6000")];
    fixture.change(|route| {
        route.consumer = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    });
    cluster.fill(0, 1);
    let script = Recorder::new();
    script.hold(0, 0);
    let sub = script.subscribe(fixture.subscriber().drain_limit(TIMEOUT * 2));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("a handler runs", || script.count() == 1).await;
    cluster.push_event(0, Event::Revoke(vec![0]));
    eventually("the drain times out", || counts(&sub).drain_timeouts == 1).await;
    script.release(0, 0);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn uncommitted_start_at_latest_skips_nothing_on_reassignment() {
    let (fixture, cluster) = Fixture::new(2);
    let cluster = cluster.manual_assignment();
    fixture.change(|route| route.consume_from = ConsumeFrom::Latest);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(TIMEOUT));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    sub.ready().await.unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    cluster.state().epoch_ms = i64::try_from(now).unwrap();
    // A rebalance starts while the start offset is being committed.
    cluster.state().commit_errors.push_back(failure(FailureKind::Superseded));
    cluster.push_event(0, Event::Assign(vec![1]));
    eventually("the commit was rejected", || cluster.state().commit_errors.is_empty()).await;
    cluster.push_event(0, Event::Lose(vec![1]));
    eventually("it is lost", || counts(&sub).losses == 1).await;
    cluster.fill(1, 5);
    cluster.push_event(0, Event::Assign(vec![1]));
    eventually("all of it is handled", || script.started(1).len() == 5).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn new_group_at_latest_ignores_record_timestamps() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    fixture.change(|route| route.consume_from = ConsumeFrom::Latest);
    // Timestamps in the future.
    cluster.state().epoch_ms = i64::MAX / 2;
    cluster.fill(0, 5);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("its start is committed", || cluster.committed(0).is_some()).await;
    assert_eq!((cluster.committed(0), script.count()), (Some(5), 0));
    sub.shutdown(TIMEOUT).await.unwrap();
}
