//! Health, and the stream of persistent failures.

use std::time::Duration;

use futures_util::FutureExt;
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, RetryPolicy, Subscription,
    producer::FailureKind,
    status::{Cause, Failure, Failures, Fault, Health, PersistentFailureKind},
};
use zms_sdk_client::engine::EngineError;

use crate::{
    fake::{Event, failure},
    fixture::{Fixture, counts, now},
};

fn causes(sub: &Subscription) -> Vec<Cause> {
    match sub.health() {
        Health::Starting { causes } | Health::Degraded { causes } => causes,
        _ => Vec::new(),
    }
}

fn broker_reason(sub: &Subscription) -> Option<String> {
    causes(sub).into_iter().find_map(|cause| match cause {
        Cause::Broker { reason, .. } => Some(reason),
        _ => None,
    })
}

fn current_failure(sub: &Subscription) -> Option<Failure> {
    match sub.health() {
        Health::Failed { failure } => Some(failure),
        _ => None,
    }
}

async fn next(failures: &mut Failures) -> Failure {
    tokio::time::timeout(TIMEOUT, failures.next())
        .await
        .expect("a failure is reported")
        .expect("handling continues")
}

fn try_next(failures: &mut Failures) -> Option<Failure> {
    failures.next().now_or_never().flatten()
}

#[tokio::test]
async fn transient_error_degrades_health_without_a_report() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    let mut failures = sub.failures();
    sub.ready().await.unwrap();
    eventually("health is good", || sub.health() == Health::Healthy).await;
    cluster.state().down = true;
    for _ in 0..3 {
        cluster.push_event(0, Event::Fail(failure(FailureKind::Unreachable)));
    }
    eventually("the error is seen", || {
        broker_reason(&sub).is_some_and(|reason| reason.contains("Unreachable"))
    })
    .await;
    assert!(sub.health().is_ready() && sub.health().is_alive());
    let Some(Cause::Broker { since, .. }) = causes(&sub).pop() else { panic!("{:?}", sub.health()) };
    eventually("all are counted", || counts(&sub).poll_errors == 3).await;
    assert!(
        causes(&sub).iter().all(|cause| matches!(cause, Cause::Broker { since: then, .. } if *then == since))
    );
    cluster.state().down = false;
    cluster.fill(0, 1);
    eventually("handling continues", || cluster.committed(0) == Some(1)).await;
    eventually("health recovers", || sub.health() == Health::Healthy).await;
    assert_eq!(try_next(&mut failures), None);
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(failures.next().await, None, "it has ended");
}

#[tokio::test]
async fn a_member_that_has_lost_its_assignment_is_not_healthy_until_the_next_one() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    let sub = Recorder::new().subscribe(fixture.subscriber());
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("health is good", || sub.health() == Health::Healthy).await;
    cluster.push_event(0, Event::Lose(vec![0]));
    eventually("the member waits for the group", || matches!(causes(&sub)[..], [Cause::Joining { .. }]))
        .await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("health recovers", || sub.health() == Health::Healthy).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn error_persists_until_the_cluster_responds() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    cluster.state().down = true;
    cluster.push_event(0, Event::Fail(failure(FailureKind::Unreachable)));
    eventually("the error is seen", || broker_reason(&sub).is_some()).await;
    eventually("the member probes the cluster", || cluster.state().partition_requests > 1).await;
    assert!(broker_reason(&sub).is_some(), "{:?}", sub.health());
    cluster.state().down = false;
    eventually("health recovers", || sub.health() == Health::Healthy).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn denial_is_reported_once_while_polling_continues() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    let mut failures = sub.failures();
    sub.ready().await.unwrap();
    cluster.state().down = true;
    for kind in [FailureKind::Denied, FailureKind::Unreachable, FailureKind::Denied] {
        cluster.push_event(0, Event::Fail(failure(kind)));
    }
    let first = next(&mut failures).await;
    assert_eq!((first.number, first.kind, first.cluster.as_str()), (1, PersistentFailureKind::Denied, "a"));
    eventually("all are counted", || counts(&sub).poll_errors == 3).await;
    assert_eq!(current_failure(&sub).as_ref(), Some(&first), "later errors do not hide it");
    assert!(!sub.health().is_ready() && sub.health().is_alive());
    let polls = cluster.state().members[0].polls;
    eventually("polling continues", || cluster.state().members[0].polls > polls + 3).await;
    assert_eq!((try_next(&mut failures), counts(&sub).rebuilds), (None, 0));
    cluster.push_event(0, Event::Fail(EngineError { kind: FailureKind::Denied, reason: "group".to_owned() }));
    assert_eq!(next(&mut failures).await.reason, "group", "a different denial is reported too");
    cluster.state().down = false;
    eventually("health recovers", || sub.health() == Health::Healthy).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn denied_commits_are_reported_although_polling_works() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    let mut failures = sub.failures();
    eventually("health is good", || sub.health() == Health::Healthy).await;
    let open_failures = (0..4).map(|_| failure(FailureKind::Denied));
    cluster.state().commit_errors.extend(open_failures);
    cluster.fill(0, 1);
    assert_eq!(next(&mut failures).await.kind, PersistentFailureKind::Denied);
    eventually("it is committed in the end", || cluster.committed(0) == Some(1)).await;
    eventually("health recovers", || sub.health() == Health::Healthy).await;
    assert_eq!(try_next(&mut failures), None);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn repeated_fatal_errors_rebuild_the_client_and_are_reported_once() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    let mut failures = sub.failures();
    for round in 0..3 {
        eventually("a client is open", || cluster.state().members.len() == round + 1).await;
        eventually("health is good", || sub.health() == Health::Healthy).await;
        cluster.push_event(round, Event::Fail(failure(FailureKind::Fatal)));
        eventually("it is replaced", || counts(&sub).rebuilds == round as u64 + 1).await;
    }
    eventually("the last one works", || sub.health() == Health::Healthy).await;
    let first = next(&mut failures).await;
    assert_eq!((first.number, first.kind), (1, PersistentFailureKind::Fatal));
    assert_eq!(try_next(&mut failures), None, "repeats are not reported");
    cluster.fill(0, 1);
    eventually("it works", || cluster.committed(0) == Some(1)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn open_failure_is_reported_once_and_recovers() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.state().open_failures = 3;
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    let mut failures = sub.failures();
    assert!(matches!(sub.health(), Health::Starting { .. } | Health::Failed { .. }));
    let refused = next(&mut failures).await;
    assert_eq!(refused.kind, PersistentFailureKind::Refused);
    assert!(refused.reason.contains("no such property"));
    eventually("it is opened", || sub.health() == Health::Healthy).await;
    assert_eq!((counts(&sub).open_failures, try_next(&mut failures)), (3, None));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn fenced_member_is_reported_and_not_alive() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().instance_id("pod-0"));
    let mut failures = sub.failures();
    sub.ready().await.unwrap();
    cluster.push_event(0, Event::Fail(failure(FailureKind::Fenced)));
    assert!(matches!(sub.ended().await, Err(Fault::Fenced { .. })));
    assert!(matches!(sub.health(), Health::Stopped { fault: Some(Fault::Fenced { .. }) }));
    assert!(!sub.health().is_alive());
    assert_eq!(next(&mut failures).await.kind, PersistentFailureKind::Ended);
    assert_eq!(failures.next().await, None);
}

#[tokio::test]
async fn client_panic_ends_the_subscription_and_is_reported() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    let mut failures = sub.failures();
    sub.ready().await.unwrap();
    cluster.push_event(0, Event::Panic);
    assert!(matches!(sub.ended().await, Err(Fault::Panicked { .. })));
    assert!(!sub.health().is_alive());
    assert_eq!(next(&mut failures).await.kind, PersistentFailureKind::Ended);
}

#[tokio::test]
async fn blocked_partitions_are_listed() {
    let (fixture, cluster) = Fixture::new(3);
    (0..3).for_each(|p| cluster.fill(p, 3));
    let broken = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(true));
    let state = broken.clone();
    let handler = move |delivery: Delivery| {
        let fails = delivery.partition() != 1 && delivery.offset() == 1;
        if fails && state.load(std::sync::atomic::Ordering::SeqCst) { Err("broken") } else { Ok(()) }
    };
    let quick = Duration::from_millis(1);
    let retry = RetryPolicy::new().attempts(2).backoff(quick, quick);
    let sub = now(fixture.subscriber().workers(3).retry(retry).handle_blocking(handler)).unwrap();
    let blocked = Cause::Blocked { partitions: vec![0, 2] };
    eventually("both are named", || causes(&sub).contains(&blocked)).await;
    assert!(sub.health().is_ready());
    let views = sub.inspect().partitions;
    assert_eq!(views.iter().map(|view| view.blocked_messages).collect::<Vec<_>>(), [1, 0, 1]);
    broken.store(false, std::sync::atomic::Ordering::SeqCst);
    eventually("health recovers", || sub.health() == Health::Healthy).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn health_is_starting_before_the_first_assignment_and_stopped_after_shutdown() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("a client is open", || cluster.state().members.len() == 1).await;
    assert_eq!(sub.health(), Health::Starting { causes: Vec::new() });
    cluster.push_event(0, Event::Fail(failure(FailureKind::Unreachable)));
    eventually("health names the cause", || broker_reason(&sub).is_some()).await;
    assert!(!sub.health().is_ready() && sub.health().is_alive());
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("the subscription has started", || sub.health().is_ready()).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(sub.health(), Health::Stopped { fault: None });
    assert!(sub.health().is_alive() && !sub.health().is_ready());
}
