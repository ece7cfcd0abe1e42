//! Releasing leases and closing the router.

use std::time::Duration;

use tokio::time::Instant;

use super::support::{Operator, Service, Sink, config, group, settle, topic};
use crate::routing::ResolveError;

#[tokio::test(start_paused = true)]
async fn a_dropped_lease_unregisters_and_gets_no_more_routes() {
    let operator = Operator::with_topic().await;
    let Service { router, sink, lease, .. } = operator.service().await;
    drop(lease);
    operator.wait_for_children("/zms/topic/t", 0).await;
    operator.topic_on("t", "b").await;
    settle().await;
    assert_eq!(sink.clusters(), ["a"]);
    assert!(router.inspect().entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn dropping_a_lease_keeps_other_leases_of_the_same_name() {
    let operator = Operator::with_clusters().await;
    operator.put("/zms/consumergroup/g", "clusterName=a\nbindingTopic=t").await;
    let router = operator.client().router(config());
    let first = router.group(&group("g")).await.unwrap();
    let mut second = router.group(&group("g")).await.unwrap();
    assert_eq!(operator.children("/zms/consumergroup/g").await.len(), 2);
    drop(first);
    operator.wait_for_children("/zms/consumergroup/g", 1).await;
    second.routes.borrow_and_update();
    operator.put("/zms/consumergroup/g", "clusterName=b\nbindingTopic=t").await;
    second.routes.changed().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lease_dropped_during_an_outage_unregisters_after_the_reconnect() {
    let operator = Operator::with_topic().await;
    let Service { client, lease, .. } = operator.service().await;
    client.inner.disconnect();
    drop(lease);
    settle().await;
    assert_eq!(operator.children("/zms/topic/t").await.len(), 1);
    client.inner.reconnect();
    operator.wait_for_children("/zms/topic/t", 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_resolution_leaves_no_registration() {
    let operator = Operator::with_topic().await;
    let client = operator.client();
    client.stall("/zms/cluster/a");
    let router = client.router(config());
    let wanted = topic("t");
    let sink = Sink::new();
    let outcome = tokio::time::timeout(Duration::from_secs(1), router.topic(&wanted, sink.clone())).await;
    assert!(outcome.is_err());
    operator.wait_for_children("/zms/topic/t", 0).await;
    client.release();
    settle().await;
    assert!(sink.routes().is_empty());
    assert!(operator.children("/zms/topic/t").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn closing_unregisters_and_ends_all_waits() {
    let operator = Operator::with_topic().await;
    let Service { router, .. } = &operator.service().await;
    let missing = topic("missing");
    let (error, ()) = tokio::join!(router.topic(&missing, Sink::new()), async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        router.close(Duration::from_secs(5)).await;
    });
    assert!(matches!(error.unwrap_err(), ResolveError::Closed));
    assert!(operator.children("/zms/topic/t").await.is_empty());
    let error = router.topic(&topic("t"), Sink::new()).await.unwrap_err();
    assert!(matches!(error, ResolveError::Closed));
    router.close(Duration::from_secs(5)).await;
}

#[tokio::test(start_paused = true)]
async fn closing_respects_its_timeout() {
    let operator = Operator::with_topic().await;
    let client = operator.client();
    let router = client.router(config());
    let sink = Sink::with_permits(1);
    let _lease = router.topic(&topic("t"), sink.clone()).await.unwrap();
    operator.topic_on("t", "b").await;
    client.stall("unregister");
    let started = Instant::now();
    router.close(Duration::from_secs(5)).await;
    assert!(started.elapsed() < Duration::from_secs(7));
}

#[tokio::test(start_paused = true)]
async fn an_unused_router_stops_its_tasks() {
    let operator = Operator::with_topic().await;
    let before = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let router = operator.client().router(config());
    let lease = router.topic(&topic("t"), Sink::new()).await.unwrap();
    drop(lease);
    drop(router);
    settle().await;
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), before);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_lease_stays_registered_until_its_client_is_idle() {
    let operator = Operator::with_topic().await;
    let router = operator.client().router(config());
    let sink = Sink::new();
    sink.keep_busy(true);
    let lease = router.topic(&topic("t"), sink.clone()).await.unwrap();
    assert!(!sink.was_abandoned());
    drop(lease);
    assert!(sink.was_abandoned(), "it takes no more sends");
    settle().await;
    assert_eq!(operator.children("/zms/topic/t").await.len(), 1, "its messages are still in flight");
    sink.keep_busy(false);
    operator.wait_for_children("/zms/topic/t", 0).await;
}
