//! Startup, client failures and shutdown.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, NotReady, ShutdownError, SubscribeError, Subscription,
    producer::FailureKind,
    status::{Fault, State},
};

use crate::{
    fake::{Event, failure},
    fixture::{Fixture, counts, now},
};

#[tokio::test]
async fn open_failure_is_reported_and_retried() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.state().open_failures = usize::MAX;
    cluster.fill(0, 1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    let refused = sub.ready().await.unwrap_err();
    assert!(matches!(&refused, NotReady::Refused { reason, .. } if reason.contains("no such property")));
    let refusals = usize::MAX - std::mem::take(&mut cluster.state().open_failures);
    eventually("it is opened", || sub.inspect().state == State::Running).await;
    sub.ready().await.unwrap();
    eventually("it works", || cluster.committed(0) == Some(1)).await;
    assert_eq!(counts(&sub).open_failures, refusals as u64);
    assert_eq!(sub.inspect().failure, None);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn client_errors_are_transient_and_visible() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    for kind in [FailureKind::Unreachable, FailureKind::UnknownTopic, FailureKind::Denied] {
        cluster.push_event(0, Event::Fail(failure(kind)));
    }
    cluster.fill(0, 1);
    eventually("handling continues", || cluster.committed(0) == Some(1)).await;
    assert_eq!(counts(&sub).poll_errors, 3);
    eventually("the failure is shown", || sub.inspect().failure.is_some_and(|f| f.contains("Denied"))).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn fatal_error_replaces_the_client_and_keeps_order() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 5);
    let script = Recorder::new();
    script.hold(0, 2);
    let sub = script.subscribe_blocking(fixture.subscriber());
    eventually("the third message is being handled", || script.started(0).len() == 3).await;
    eventually("the earlier offsets are committed", || cluster.committed(0) == Some(2)).await;
    cluster.push_event(0, Event::Fail(failure(FailureKind::Fatal)));
    eventually("another client has it", || {
        cluster.state().members.len() == 2 && counts(&sub).assignments == 2
    })
    .await;
    assert_eq!(script.started(0), [0, 1, 2], "its second delivery waits for the first run");
    script.release(0, 2);
    eventually("all is done", || cluster.committed(0) == Some(5)).await;
    assert_eq!(script.started(0), [0, 1, 2, 2, 3, 4]);
    assert_eq!((script.overlaps(), counts(&sub).rebuilds), (0, 1));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn clean_shutdown_causes_no_redelivery() {
    let (fixture, cluster) = Fixture::new(4);
    (0..4).for_each(|p| cluster.fill(p, 250));
    let script = Recorder::new();
    let never = Duration::from_secs(3600);
    let first = script.subscribe(fixture.subscriber().workers(4).commit_interval(never));
    eventually("some are handled", || counts(&first).handled >= 200).await;
    first.shutdown(TIMEOUT).await.unwrap();
    first.shutdown(TIMEOUT).await.unwrap();
    assert!(matches!(first.ready().await, Err(NotReady::Closed { .. })));
    assert_eq!(first.inspect().state, State::Closed);

    let second = script.subscribe(fixture.subscriber());
    eventually("the rest is handled", || (0..4).all(|p| cluster.committed(p) == Some(250))).await;
    for p in 0..4 {
        assert_eq!(script.started(p), (0..250).collect::<Vec<_>>(), "partition {p}: each once");
    }
    second.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn shutdown_meets_its_deadline_with_stuck_handlers() {
    for blocking in [false, true] {
        let (fixture, cluster) = Fixture::new(2);
        (0..2).for_each(|p| cluster.fill(p, 3));
        let (calls, count) = (Arc::new(AtomicU64::new(0)), |calls: &AtomicU64| calls.fetch_add(1, SeqCst));
        let (seen, subscriber) = (Arc::clone(&calls), fixture.subscriber());
        let sub = if blocking {
            let dead = move |_: Delivery| {
                count(&seen);
                std::thread::park_timeout(Duration::from_secs(600));
            };
            now(subscriber.handle_blocking(dead)).unwrap()
        } else {
            let dead = move |_: Delivery| {
                count(&seen);
                std::future::pending::<()>()
            };
            now(subscriber.handle(dead)).unwrap()
        };
        eventually("both handlers run", || calls.load(SeqCst) == 2).await;
        // A quarter of the deadline, up to 2 s, is reserved for closing. A stalled thread needs all of that.
        let ended = tokio::time::timeout(TIMEOUT, sub.shutdown(Duration::from_secs(8))).await.unwrap();
        assert!(matches!(ended, Err(ShutdownError::HandlersRunning { running: 2, .. })), "{ended:?}");
        assert_eq!(cluster.state().members[0].left, !blocking, "a running call keeps its partition");
    }
}

#[tokio::test]
async fn final_commit_is_retried_through_a_rebalance() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(Duration::from_secs(3600)));
    eventually("all is handled", || counts(&sub).handled == 10).await;
    cluster.state().commit_errors.extend([FailureKind::Superseded; 3].map(failure));
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!((cluster.committed(0), counts(&sub).commit_failures), (Some(10), 3));
}

/// A broker answers a connection's requests in order, so a commit behind a `JoinGroup` waits for the whole rebalance.
#[tokio::test]
async fn shutdown_waits_for_a_final_commit_delayed_by_a_rebalance() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(Duration::from_secs(3600)));
    eventually("all is handled", || counts(&sub).handled == 10).await;
    cluster.state().withholds_commit_responses = true;
    let before = cluster.state().async_commits;
    let rebalance_ends = async {
        eventually("the last commit is on its way", || cluster.state().async_commits > before).await;
        assert_ne!(cluster.committed(0), Some(10));
        cluster.state().withholds_commit_responses = false;
    };
    tokio::join!(rebalance_ends, async { sub.shutdown(TIMEOUT).await.unwrap() });
    assert_eq!((cluster.committed(0), counts(&sub).commit_failures), (Some(10), 0));
}

#[tokio::test]
async fn shutdown_ends_at_its_deadline_with_a_dead_broker() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(Duration::from_secs(3600)));
    eventually("all is handled", || counts(&sub).handled == 3).await;
    (cluster.state().down, cluster.state().slow) = (true, Duration::from_secs(5));
    let ended = tokio::time::timeout(TIMEOUT, sub.shutdown(Duration::from_millis(300))).await.unwrap();
    assert!(matches!(ended, Err(ShutdownError::Unfinished { .. })), "{ended:?}");
}

#[tokio::test]
async fn shutdown_from_within_a_handler_does_not_deadlock() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 1);
    let handle: Arc<OnceLock<Subscription>> = Arc::default();
    let inner = Arc::clone(&handle);
    let (ended, mut result) = tokio::sync::mpsc::channel(1);
    let handler = move |_: Delivery| {
        let (inner, ended) = (Arc::clone(&inner), ended.clone());
        async move {
            eventually("the handler has its subscription", || inner.get().is_some()).await;
            let outcome = inner.get().unwrap().shutdown(Duration::from_millis(500)).await;
            ended.send(outcome).await.unwrap();
        }
    };
    let sub = now(fixture.subscriber().handle(handler)).unwrap();
    handle.set(sub).unwrap();
    // The handler is cancelled at the deadline, or gets the result just before it.
    let within = tokio::time::timeout(TIMEOUT, result.recv()).await;
    eventually("it has ended", || handle.get().unwrap().inspect().state == State::Closed).await;
    drop(within);
}

#[tokio::test]
async fn a_dropped_subscription_without_a_handle_ends_in_the_background_without_blocking() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 5);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(Duration::from_secs(3600)));
    eventually("all is handled", || counts(&sub).handled == 5).await;
    cluster.state().slow = Duration::from_secs(10);
    let before = Instant::now();
    drop(sub);
    assert!(before.elapsed() < Duration::from_secs(8));
    eventually("it commits", || cluster.committed(0) == Some(5)).await;
    eventually("it leaves", || cluster.state().members[0].left).await;
}

#[tokio::test]
async fn invalid_options_are_rejected() {
    let (fixture, _) = Fixture::new(1);
    let none = now(fixture.subscriber().workers(0).handle_blocking(|_| ()));
    assert!(matches!(none, Err(SubscribeError::Option { .. })));
    let elsewhere = now(fixture.subscriber().partitions([0]).handle_blocking(|_| ()));
    assert!(matches!(elsewhere, Err(SubscribeError::Option { .. })));
}

#[test]
fn async_handler_needs_a_runtime() {
    let (fixture, _) = Fixture::new(1);
    let begun = now(fixture.subscriber().handle(|_| async {}));
    assert!(matches!(begun, Err(SubscribeError::NoRuntime { .. })));
}

#[tokio::test]
async fn ended_waits_for_handlers_after_the_client_is_gone() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 1);
    let script = Recorder::new();
    script.hold(0, 0);
    let sub = script.subscribe_blocking(fixture.subscriber());
    eventually("it runs", || script.count() == 1).await;
    cluster.push_event(0, Event::Fail(failure(FailureKind::Fenced)));
    assert!(tokio::time::timeout(Duration::from_secs(1), sub.ended()).await.is_err());
    script.release(0, 0);
    assert!(matches!(sub.ended().await, Err(Fault::Fenced { .. })));
}
