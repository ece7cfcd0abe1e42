//! A `tower::Service` as the handler.

use std::{
    future::{Ready, pending, ready},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::sync::Semaphore;
use tower::{BoxError, Service, ServiceBuilder};
use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::{
    Delivery,
    consumer::{Ordering, PermanentError},
    status::{Fault, Health},
};

use super::with_dead_letters;
use crate::fixture::{Fixture, counts};

#[tokio::test]
async fn errors_of_layers_and_of_the_service_follow_the_retry_policy() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 4);
    // A rate limit is not `Clone`.
    let layers =
        ServiceBuilder::new().rate_limit(2, Duration::from_millis(5)).timeout(Duration::from_millis(20));
    let service = layers.service_fn(async |delivery: Delivery| match delivery.offset() {
        1 => pending().await,
        2 => Err(BoxError::from(PermanentError::new("no such customer"))),
        _ => Ok(()),
    });
    let (subscriber, letters) = with_dead_letters(&fixture, 2);
    let sub = subscriber.handle_service(service).await.unwrap();
    eventually("all are done", || cluster.committed(0) == Some(4)).await;
    assert_eq!(
        letters.all(),
        [(1, 2, "request timed out".to_owned()), (2, 1, "no such customer".to_owned())]
    );
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_concurrency_limit_applies_to_all_workers() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 50);
    let (gate, started) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)));
    let (permits, calls) = (Arc::clone(&gate), Arc::clone(&started));
    let service = ServiceBuilder::new().concurrency_limit(3).service_fn(move |_: Delivery| {
        calls.fetch_add(1, SeqCst);
        let permits = Arc::clone(&permits);
        async move { permits.acquire().await.map(tokio::sync::SemaphorePermit::forget) }
    });
    let subscriber = fixture.subscriber().ordering(Ordering::Unordered).workers(8);
    let sub = subscriber.handle_service(service).await.unwrap();
    for done in 0..47 {
        eventually("the next call starts", || started.load(SeqCst) >= done + 3).await;
        assert_eq!(started.load(SeqCst), done + 3);
        gate.add_permits(1);
    }
    gate.add_permits(3);
    eventually("all are done", || cluster.committed(0) == Some(50)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

/// A service that is ready for its first call, and then always gives the same answer.
struct ReadyOnce {
    is_used: bool,
    then: Poll<Result<(), &'static str>>,
}

impl Service<Delivery> for ReadyOnce {
    type Response = ();
    type Error = &'static str;
    type Future = Ready<Result<(), &'static str>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), &'static str>> {
        if self.is_used { self.then } else { Poll::Ready(Ok(())) }
    }

    fn call(&mut self, _: Delivery) -> Self::Future {
        assert!(!std::mem::replace(&mut self.is_used, true), "called without being ready");
        ready(Ok(()))
    }
}

#[tokio::test]
async fn waiting_for_readiness_uses_no_attempt_and_does_not_delay_a_shutdown() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let (subscriber, letters) = with_dead_letters(&fixture, 1);
    let subscriber = subscriber.timeout(Duration::from_millis(1)).stuck_after(Duration::from_millis(50));
    let sub = subscriber.handle_service(ReadyOnce { is_used: false, then: Poll::Pending }).await.unwrap();
    eventually("the first is done", || cluster.committed(0) == Some(1)).await;
    eventually("the wait is reported", || matches!(sub.health(), Health::Degraded { .. })).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!((cluster.committed(0), counts(&sub).failures, letters.all()), (Some(1), 0, vec![]));
}

#[tokio::test]
async fn the_subscriptions_timeout_applies_to_a_call() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 1);
    let (subscriber, letters) = with_dead_letters(&fixture, 1);
    let service = tower::service_fn(|_: Delivery| pending::<Result<(), BoxError>>());
    let sub = subscriber.timeout(Duration::from_millis(5)).handle_service(service).await.unwrap();
    eventually("it is done", || cluster.committed(0) == Some(1)).await;
    assert_eq!(letters.all(), [(0, 1, "the handler timed out after 5ms".to_owned())]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_service_that_fails_ends_the_subscription_and_loses_no_message() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let (subscriber, letters) = with_dead_letters(&fixture, 1);
    let service = ReadyOnce { is_used: false, then: Poll::Ready(Err("the pool is closed")) };
    let sub = subscriber.handle_service(service).await.unwrap();
    let fault = tokio::time::timeout(TIMEOUT, sub.ended()).await.unwrap().unwrap_err();
    assert!(matches!(&fault, Fault::Service { reason, .. } if reason == "the pool is closed"), "{fault}");
    assert!(!sub.health().is_alive());
    assert_eq!((cluster.committed(0), counts(&sub).failures, letters.all()), (Some(1), 0, vec![]));
}
