//! Beginning, failing, ending.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use zms_sdk::{
    Delivery, NotReady, ShutdownError, SubscribeError, Subscription,
    producer::FailureKind,
    status::{Fault, State},
};

use crate::{
    fake::{Event, failure},
    fixture::{Fixture, Script, TIMEOUT, counts, now, until},
};

#[tokio::test]
async fn a_client_that_cannot_be_opened_is_reported_and_tried_again() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.state().refusals = 1;
    cluster.fill(0, 1);
    let script = Script::new();
    let sub = script.subscribe(fixture.subscriber());
    let refused = sub.ready().await.unwrap_err();
    assert!(matches!(&refused, NotReady::Refused { reason, .. } if reason.contains("no such property")));
    until("it is opened", || sub.inspect().state == State::Running).await;
    sub.ready().await.unwrap();
    until("it works", || cluster.committed(0) == Some(1)).await;
    assert_eq!(counts(&sub).open_failures, 1);
    assert_eq!(sub.inspect().failure, None);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn errors_of_the_client_pass_and_are_shown() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Script::new();
    let sub = script.subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    for kind in [FailureKind::Unreachable, FailureKind::UnknownTopic, FailureKind::Denied] {
        cluster.tell(0, Event::Fail(failure(kind)));
    }
    cluster.fill(0, 1);
    until("it goes on", || cluster.committed(0) == Some(1)).await;
    assert_eq!(counts(&sub).poll_errors, 3);
    until("the failure is shown", || sub.inspect().failure.is_some_and(|f| f.contains("Denied"))).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_client_that_fails_for_good_is_replaced_and_order_holds() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 5);
    let script = Script::new();
    script.hold(0, 2);
    let sub = script.subscribe(fixture.subscriber());
    until("the third message is being handled", || script.begun(0).len() == 3).await;
    until("what is before it is committed", || cluster.committed(0) == Some(2)).await;
    cluster.tell(0, Event::Fail(failure(FailureKind::Fatal)));
    until("another client has it", || cluster.state().members.len() == 2 && counts(&sub).assignments == 2)
        .await;
    assert_eq!(script.begun(0), [0, 1, 2], "its second delivery waits for the first run");
    script.release(0, 2);
    until("all is done", || cluster.committed(0) == Some(5)).await;
    assert_eq!(script.begun(0), [0, 1, 2, 2, 3, 4]);
    assert_eq!((script.overlaps(), counts(&sub).rebuilds), (0, 1));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_clean_shutdown_leaves_nothing_done_to_be_handled_again() {
    let (fixture, cluster) = Fixture::new(4);
    (0..4).for_each(|p| cluster.fill(p, 250));
    let script = Script::new();
    let never = Duration::from_secs(3600);
    let first = script.subscribe(fixture.subscriber().workers(4).commit_interval(never));
    until("some are handled", || counts(&first).handled >= 200).await;
    first.shutdown(TIMEOUT).await.unwrap();
    first.shutdown(TIMEOUT).await.unwrap();
    assert!(matches!(first.ready().await, Err(NotReady::Closed { .. })));
    assert_eq!(first.inspect().state, State::Closed);

    let second = script.subscribe(fixture.subscriber());
    until("the rest is handled", || (0..4).all(|p| cluster.committed(p) == Some(250))).await;
    for p in 0..4 {
        assert_eq!(script.begun(p), (0..250).collect::<Vec<_>>(), "partition {p}: each once");
    }
    second.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn shutdown_ends_at_its_deadline_with_dead_handlers() {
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
        until("both handlers run", || calls.load(SeqCst) == 2).await;
        let ended = tokio::time::timeout(TIMEOUT, sub.shutdown(Duration::from_secs(4))).await.unwrap();
        assert!(matches!(ended, Err(ShutdownError::HandlersRunning { running: 2, .. })), "{ended:?}");
        assert!(cluster.state().members[0].left);
    }
}

#[tokio::test]
async fn a_group_that_forms_anew_during_the_shutdown_takes_the_last_commit_when_it_stands() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let script = Script::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(Duration::from_secs(3600)));
    until("all is handled", || counts(&sub).handled == 10).await;
    cluster.state().commit_errors.extend([FailureKind::Superseded; 3].map(failure));
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!((cluster.committed(0), counts(&sub).commit_failures), (Some(10), 3));
}

/// A broker answers requests of a connection in their order, and joining one that forms anew takes until all have joined.
#[tokio::test]
async fn a_last_commit_that_is_answered_when_the_group_stands_is_waited_for() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let script = Script::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(Duration::from_secs(3600)));
    until("all is handled", || counts(&sub).handled == 10).await;
    cluster.state().mute = true;
    let before = cluster.state().begun_commits;
    let stands = async {
        until("the last commit is on its way", || cluster.state().begun_commits > before).await;
        assert_ne!(cluster.committed(0), Some(10));
        cluster.state().mute = false;
    };
    tokio::join!(stands, async { sub.shutdown(TIMEOUT).await.unwrap() });
    assert_eq!((cluster.committed(0), counts(&sub).commit_failures), (Some(10), 0));
}

#[tokio::test]
async fn shutdown_ends_at_its_deadline_with_a_dead_broker() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let script = Script::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(Duration::from_secs(3600)));
    until("all is handled", || counts(&sub).handled == 3).await;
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
            while inner.get().is_none() {
                tokio::task::yield_now().await;
            }
            let outcome = inner.get().unwrap().shutdown(Duration::from_millis(500)).await;
            ended.send(outcome).await.unwrap();
        }
    };
    let sub = now(fixture.subscriber().handle(handler)).unwrap();
    handle.set(sub).unwrap();
    // The handler is cancelled at the deadline, or hears of it just before.
    let within = tokio::time::timeout(TIMEOUT, result.recv()).await;
    until("it has ended", || handle.get().unwrap().inspect().state == State::Closed).await;
    drop(within);
}

#[tokio::test]
async fn a_dropped_subscription_ends_in_the_background_without_blocking() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 5);
    let script = Script::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(Duration::from_secs(3600)));
    until("all is handled", || counts(&sub).handled == 5).await;
    cluster.state().slow = Duration::from_secs(10);
    let before = Instant::now();
    drop(sub);
    assert!(before.elapsed() < Duration::from_secs(8));
    until("it commits", || cluster.committed(0) == Some(5)).await;
    until("it leaves", || cluster.state().members[0].left).await;
}

#[tokio::test]
async fn impossible_options_are_refused() {
    let (fixture, _) = Fixture::new(1);
    let none = now(fixture.subscriber().workers(0).handle_blocking(|_| ()));
    assert!(matches!(none, Err(SubscribeError::Option { .. })));
    let elsewhere = now(fixture.subscriber().partitions([0]).handle_blocking(|_| ()));
    assert!(matches!(elsewhere, Err(SubscribeError::Option { .. })));
}

#[test]
fn a_future_needs_a_runtime() {
    let (fixture, _) = Fixture::new(1);
    let begun = now(fixture.subscriber().handle(|_| async {}));
    assert!(matches!(begun, Err(SubscribeError::NoRuntime { .. })));
}

#[tokio::test]
async fn the_end_waits_for_handlers_also_when_their_client_is_gone() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 1);
    let script = Script::new();
    script.hold(0, 0);
    let sub = script.subscribe(fixture.subscriber());
    until("it runs", || script.calls() == 1).await;
    cluster.tell(0, Event::Fail(failure(FailureKind::Fenced)));
    assert!(tokio::time::timeout(Duration::from_secs(1), sub.ended()).await.is_err());
    script.release(0, 0);
    assert!(matches!(sub.ended().await, Err(Fault::Fenced { .. })));
}
