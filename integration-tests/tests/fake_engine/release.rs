//! A member releases a partition only when no call for it runs.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::sync::Notify;
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, ShutdownError, Subscription,
    consumer::{Batch, SeekError, SeekTo},
    producer::FailureKind,
    status::{Cause, Health},
};

use crate::{
    fake::{Event, failure},
    fixture::{Fixture, counts},
};

const SHORT: Duration = Duration::from_millis(50);

async fn await_revocation(sub: &Subscription) {
    eventually("a partition is being revoked", || counts(sub).revocations == 1).await;
}

#[tokio::test]
async fn an_async_call_is_cancelled_before_the_next_owner_starts() {
    for takes_batches in [false, true] {
        let (fixture, cluster) = Fixture::new(2);
        cluster.fill(1, 3);
        let (stuck, next) = (Recorder::new(), Recorder::new());
        stuck.hold(1, 0);
        let subscriber = fixture.subscriber().drain_limit(SHORT);
        let first = if takes_batches {
            let stuck = stuck.clone();
            let handler = move |batch: Batch| {
                let stuck = stuck.clone();
                async move { stuck.call(&batch.as_slice()[0]).await }
            };
            subscriber.handle_batch(10, handler).await.unwrap()
        } else {
            stuck.attach(subscriber).await
        };
        stuck.at_least(1).await;
        let with_call = stuck.clones();
        let second = next.subscribe(fixture.subscriber());
        next.at_least(1).await;
        assert_eq!(stuck.clones(), with_call - 1, "the call's future was dropped");
        eventually("the new owner is done", || cluster.committed(1) == Some(3)).await;
        assert_eq!(next.started(1), [0, 1, 2]);
        let counts = counts(&first);
        assert_eq!((counts.drain_timeouts, counts.order_breaks, counts.failures), (1, 0, 0));
        first.shutdown(TIMEOUT).await.unwrap();
        second.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn a_loss_cancels_async_calls_at_once_and_counts_blocking_ones() {
    for is_blocking in [false, true] {
        let (fixture, cluster) = Fixture::new(1);
        let cluster = cluster.manual_assignment();
        cluster.fill(0, 1);
        let calls = Recorder::new();
        calls.hold_all();
        let subscriber = fixture.subscriber();
        let sub = if is_blocking {
            calls.attach_blocking(subscriber).await
        } else {
            calls.attach(subscriber).await
        };
        eventually("the member has joined", || !cluster.state().members.is_empty()).await;
        cluster.push_event(0, Event::Assign(vec![0]));
        calls.at_least(1).await;
        cluster.push_event(0, Event::Lose(vec![0]));
        eventually("it is released", || cluster.state().members[0].held.is_empty()).await;
        assert_eq!(counts(&sub).order_breaks, u64::from(is_blocking));
        calls.release_all();
        sub.shutdown(TIMEOUT).await.unwrap();
        assert_eq!((calls.finished().len(), cluster.committed(0)), (usize::from(is_blocking), Some(0)));
    }
}

#[tokio::test]
async fn a_revocation_waits_for_a_call_that_began_before_a_seek_and_reports_it() {
    let (fixture, cluster) = Fixture::new(2);
    cluster.fill(1, 3);
    let (slow, next) = (Recorder::new(), Recorder::new());
    slow.hold(1, 0);
    let first = slow.subscribe(fixture.subscriber().stuck_after(SHORT));
    slow.at_least(1).await;
    first.seek(1, SeekTo::Offset(2)).await.unwrap();
    let second = next.subscribe(fixture.subscriber());
    await_revocation(&first).await;
    eventually("the health names the call", || {
        matches!(first.health(), Health::Degraded { causes }
            if causes.iter().any(|cause| matches!(cause, Cause::StuckHandler { partitions, .. } if *partitions == [1])))
    })
    .await;
    assert_eq!(first.seek(0, SeekTo::Earliest).await, Ok(0), "the poll loop still serves seeks");
    assert!(cluster.state().members[0].held.contains_key(&1));
    slow.release_all();
    eventually("the new owner is done", || cluster.committed(1) == Some(3)).await;
    assert_eq!((slow.finished().len(), next.started(1)), (1, vec![2]));
    first.shutdown(TIMEOUT).await.unwrap();
    second.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_call_that_seeks_during_its_revocation_gets_an_answer() {
    let (fixture, cluster) = Fixture::new(2);
    cluster.fill(1, 1);
    let (own, go_on) = (Arc::new(OnceLock::<Subscription>::new()), Arc::new(Notify::new()));
    let (calls, answer) = (Recorder::new(), Arc::new(OnceLock::new()));
    let state = (Arc::clone(&own), Arc::clone(&go_on), calls.clone(), Arc::clone(&answer));
    let handler = move |delivery: Delivery| {
        let (own, go_on, calls, answer) = state.clone();
        async move {
            calls.record(&delivery);
            go_on.notified().await;
            answer.set(own.get().unwrap().seek(1, SeekTo::Earliest).await).unwrap();
        }
    };
    own.set(fixture.subscriber().handle(handler).await.unwrap()).unwrap();
    let first = own.get().unwrap();
    calls.at_least(1).await;
    let second = Recorder::new().subscribe(fixture.subscriber());
    await_revocation(first).await;
    go_on.notify_one();
    eventually("the call is committed", || cluster.committed(1) == Some(1)).await;
    assert!(matches!(answer.get(), Some(Err(SeekError::NotHeld { partition: 1, .. }))), "{answer:?}");
    assert_eq!(counts(first).drain_timeouts, 0);
    first.shutdown(TIMEOUT).await.unwrap();
    second.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_shutdown_ends_the_wait_of_a_revocation() {
    let (fixture, cluster) = Fixture::new(2);
    cluster.fill(1, 3);
    let (stuck, next) = (Recorder::new(), Recorder::new());
    stuck.hold_all();
    let first = stuck.subscribe(fixture.subscriber().drain_limit(TIMEOUT * 4));
    stuck.at_least(1).await;
    let second = next.subscribe(fixture.subscriber());
    await_revocation(&first).await;
    let ended = first.shutdown(Duration::from_secs(4)).await;
    assert!(matches!(ended, Err(ShutdownError::HandlersRunning { running: 1, .. })), "{ended:?}");
    eventually("the new owner is done", || cluster.committed(1) == Some(3)).await;
    assert_eq!((stuck.finished().len(), counts(&first).order_breaks), (0, 0));
    second.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_blocking_call_keeps_its_partition_after_a_shutdown() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let calls = Recorder::new();
    calls.hold(0, 1);
    let first = calls.attach_blocking(fixture.subscriber().drain_limit(TIMEOUT * 4)).await;
    calls.at_least(2).await;
    let second = calls.subscribe(fixture.subscriber());
    let ended = first.shutdown(Duration::from_secs(4)).await;
    assert!(matches!(ended, Err(ShutdownError::HandlersRunning { running: 1, .. })), "{ended:?}");
    assert_eq!((cluster.committed(0), cluster.state().members[0].left), (Some(1), false));
    calls.release_all();
    eventually("the new owner is done", || cluster.committed(0) == Some(3)).await;
    assert_eq!((calls.started(0), calls.overlaps(), counts(&first).order_breaks), (vec![0, 1, 1, 2], 0, 0));
    second.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_shutdown_does_not_wait_for_a_dead_cluster() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let sub = Recorder::new().subscribe(fixture.subscriber());
    eventually("all is committed", || cluster.committed(0) == Some(3)).await;
    cluster.state().down = true;
    cluster.push_event(0, Event::Fail(failure(FailureKind::Unreachable)));
    eventually("the member knows", || sub.inspect().failure.is_some()).await;
    cluster.state().slow_close = TIMEOUT * 2;
    sub.shutdown(TIMEOUT).await.unwrap();
}
