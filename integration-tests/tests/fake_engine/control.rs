//! Pausing, resuming, seeking and suspending a running subscription.

use std::time::Duration;

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Subscription,
    consumer::{SeekError, SeekTo},
    producer::FailureKind,
    status::{PauseReason, State},
};

use crate::{
    fake::{Event, failure},
    fixture::{Fixture, counts, partition},
};

const NEVER: Duration = Duration::from_secs(3600);

fn is_paused(sub: &Subscription, number: i32) -> bool {
    partition(sub, number).paused == Some(PauseReason::Requested)
}

#[tokio::test]
async fn a_paused_subscription_fetches_nothing_and_stays_in_the_group() {
    let (fixture, cluster) = Fixture::new(2);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("both are assigned", || sub.inspect().partitions.len() == 2).await;
    sub.pause();
    eventually("both are paused", || (0..2).all(|p| is_paused(&sub, p))).await;
    (0..2).for_each(|p| cluster.fill(p, 5));
    let polls = cluster.state().members[0].polls;
    eventually("polling continues", || cluster.state().members[0].polls > polls + 5).await;
    assert_eq!(script.count(), 0);
    assert!(!cluster.state().members[0].left);
    sub.resume();
    eventually("all is handled", || (0..2).all(|p| cluster.committed(p) == Some(5))).await;
    assert_eq!(counts(&sub).handled, 10);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn paused_partition_stays_paused_across_a_rebalance() {
    let (fixture, cluster) = Fixture::new(2);
    let cluster = cluster.manual_assignment();
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    sub.pause_partitions(&[1, 7]);
    eventually("it has joined", || !cluster.state().members.is_empty()).await;
    (0..2).for_each(|p| cluster.fill(p, 5));
    cluster.push_event(0, Event::Assign(vec![0, 1]));
    eventually("the other partition is handled", || cluster.committed(0) == Some(5)).await;
    assert!(is_paused(&sub, 1));
    cluster.push_event(0, Event::Revoke(vec![1]));
    cluster.push_event(0, Event::Assign(vec![1]));
    eventually("the partition is reassigned", || counts(&sub).assignments == 2).await;
    cluster.fill(0, 5);
    eventually("the other partition continues", || cluster.committed(0) == Some(10)).await;
    assert!(is_paused(&sub, 1));
    assert_eq!(script.started(1).len(), 0);
    sub.resume();
    cluster.fill(0, 1);
    eventually("the other partition continues", || cluster.committed(0) == Some(11)).await;
    assert!(is_paused(&sub, 1), "resume() does not undo pause_partitions()");
    sub.resume_partitions(&[1]);
    eventually("it flows", || cluster.committed(1) == Some(5)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn pause_delays_a_switch_instead_of_abandoning_messages() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().switch_limit(Duration::from_secs(2)));
    sub.ready().await.unwrap();
    sub.pause();
    eventually("it is paused", || is_paused(&sub, 0)).await;
    old.fill(0, 5);
    new.fill(0, 5);
    fixture.switch_to("b");
    eventually("it is switching", || sub.inspect().state == State::Switching).await;
    // Longer than the switch timeout.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(new.state().members.is_empty());
    sub.resume();
    eventually("both are handled", || old.committed(0) == Some(5) && new.committed(0) == Some(5)).await;
    assert_eq!(counts(&sub).forced_switches, 0);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn suspended_group_stays_joined_and_resumes() {
    let (fixture, cluster) = Fixture::new(2);
    fixture.change(|route| route.suspended = true);
    (0..2).for_each(|p| cluster.fill(p, 5));
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    eventually("both are suspended", || {
        let held = sub.inspect().partitions;
        held.len() == 2 && held.iter().all(|p| p.paused == Some(PauseReason::Suspended))
    })
    .await;
    let polls = cluster.state().members[0].polls;
    eventually("polling continues", || cluster.state().members[0].polls > polls + 5).await;
    assert_eq!((script.count(), cluster.state().members[0].left), (0, false));
    fixture.change(|route| route.suspended = false);
    eventually("all is handled", || (0..2).all(|p| cluster.committed(p) == Some(5))).await;
    assert_eq!((counts(&sub).assignments, counts(&sub).rebuilds), (2, 0), "one for each partition");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn seek_backwards_redelivers_and_lowers_the_committed_offset() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("all is handled", || cluster.committed(0) == Some(10)).await;
    script.hold(0, 4);
    assert_eq!(sub.seek(0, SeekTo::Offset(3)).await, Ok(3));
    eventually("the committed offset moves back", || cluster.committed(0) == Some(4)).await;
    script.release(0, 4);
    eventually("all is handled again", || cluster.committed(0) == Some(10)).await;
    let expected: Vec<i64> = (0..10).chain(3..10).collect();
    assert_eq!(script.started(0), expected);
    assert!(cluster.state().commits.contains(&(0, 3)) || cluster.state().commits.contains(&(0, 4)));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn every_seek_target_resolves() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    cluster.truncate(0, 2);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("all is handled", || cluster.committed(0) == Some(10)).await;
    for (to, offset) in [
        (SeekTo::Earliest, 2),
        (SeekTo::Latest, 10),
        (SeekTo::Offset(0), 2),
        (SeekTo::Offset(7), 7),
        (SeekTo::Offset(99), 10),
        (SeekTo::Timestamp(4500), 5),
        (SeekTo::Timestamp(0), 2),
        (SeekTo::Timestamp(99_000), 10),
    ] {
        let before = script.count();
        assert_eq!(sub.seek(0, to).await, Ok(offset), "{to:?}");
        let again = usize::try_from(10 - offset).unwrap();
        eventually("it is handled from there", || script.count() == before + again).await;
        eventually("and committed", || partition(&sub, 0).committed == Some(10)).await;
    }
    assert_eq!(script.overlaps(), 0);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn seek_discards_running_and_queued_messages() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let script = Recorder::new();
    script.hold(0, 5);
    let sub = script.subscribe(fixture.subscriber());
    eventually("one message runs, and more wait", || script.started(0).len() == 6).await;
    eventually("what was done before is committed", || cluster.committed(0) == Some(5)).await;
    assert_eq!(sub.seek(0, SeekTo::Offset(8)).await, Ok(8));
    eventually("the seek is committed", || cluster.committed(0) == Some(8)).await;
    assert_eq!(script.started(0).len(), 6, "the next call waits for the running one");
    script.release(0, 5);
    eventually("all is handled", || cluster.committed(0) == Some(10)).await;
    assert_eq!(script.started(0), [0, 1, 2, 3, 4, 5, 8, 9]);
    assert_eq!((script.overlaps(), counts(&sub).late_completions), (0, 1));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn invalid_seek_fails_and_changes_nothing() {
    let (fixture, cluster) = Fixture::new(2);
    cluster.fill(0, 5);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("all is handled", || cluster.committed(0) == Some(5)).await;
    let refused = sub.seek(7, SeekTo::Earliest).await;
    assert!(matches!(refused, Err(SeekError::NotHeld { partition: 7, .. })), "{refused:?}");
    cluster.state().leaderless.insert(0);
    let refused = sub.seek(0, SeekTo::Earliest).await;
    assert!(matches!(refused, Err(SeekError::NoAnswer { partition: 0, .. })), "{refused:?}");
    cluster.state().leaderless.clear();
    cluster.state().time_errors.push_back(failure(FailureKind::Unreachable));
    let refused = sub.seek(0, SeekTo::Timestamp(1)).await;
    assert!(matches!(refused, Err(SeekError::NoAnswer { partition: 0, .. })), "{refused:?}");
    cluster.fill(0, 5);
    eventually("handling continues at the same offset", || cluster.committed(0) == Some(10)).await;
    assert_eq!(script.started(0), (0..10).collect::<Vec<_>>());
    sub.shutdown(TIMEOUT).await.unwrap();
    let refused = sub.seek(0, SeekTo::Earliest).await;
    assert!(matches!(refused, Err(SeekError::Closed { .. })), "{refused:?}");
}

#[tokio::test]
async fn seek_without_a_client_fails() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.state().open_failures = usize::MAX;
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    let refused = tokio::time::timeout(TIMEOUT, sub.seek(0, SeekTo::Latest)).await.unwrap();
    assert!(matches!(refused, Err(SeekError::NotHeld { .. })), "{refused:?}");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn seek_is_committed_by_an_immediate_shutdown() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(NEVER));
    eventually("all is handled", || counts(&sub).handled == 10).await;
    sub.pause();
    eventually("it is paused", || is_paused(&sub, 0)).await;
    assert_eq!(sub.seek(0, SeekTo::Earliest).await, Ok(0));
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(cluster.committed(0), Some(0));
}
