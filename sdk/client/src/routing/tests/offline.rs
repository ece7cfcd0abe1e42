//! Starting while the registry is down.

use std::{sync::Arc, time::Duration};

use tempfile::TempDir;
use tokio::time::Instant;
use zms_core::routing::route::Source;

use super::support::{Operator, Service, Sink, config, group, topic};
use crate::{
    registry::faulty::FaultyRegistry,
    routing::{ResolveError, RoutingConfig},
    util::wait::eventually,
};

const FILE: &str = "snapshot.json";

pub(super) fn with_snapshot(dir: &TempDir) -> RoutingConfig {
    RoutingConfig { snapshot: Some(dir.path().join(FILE)), ..config() }
}

/// Runs a process that resolves topic `t` and group `g` on cluster `a`, and returns the directory of its snapshot.
pub(super) async fn earlier_process(operator: &Operator) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    operator.topic_on("t", "a").await;
    operator.put("/zms/consumergroup/g", "clusterName=a\nbindingTopic=t").await;
    let router = operator.client().router(with_snapshot(&dir));
    let lease = router.topic(&topic("t"), Sink::new()).await.unwrap();
    let group_lease = router.group(&group("g")).await.unwrap();
    router.close(Duration::from_secs(5)).await;
    drop((lease, group_lease));
    dir
}

fn offline(operator: &Operator) -> Arc<FaultyRegistry> {
    FaultyRegistry::new(operator.0.connect_offline())
}

#[tokio::test(start_paused = true)]
async fn a_start_without_registry_uses_the_snapshot_and_catches_up_on_its_return() {
    let operator = Operator::with_clusters().await;
    let dir = earlier_process(&operator).await;
    operator.topic_on("t", "b").await;

    let client = offline(&operator);
    let router = client.router(with_snapshot(&dir));
    let sink = Sink::new();
    let started = Instant::now();
    let _lease = router.topic(&topic("t"), sink.clone()).await.unwrap();
    assert!(started.elapsed() >= config().offline_grace);
    assert_eq!(sink.clusters(), ["a"]);
    assert!(matches!(sink.last().source, Source::Snapshot { written_at_ms } if written_at_ms > 0));
    assert_eq!(router.inspect().routes_by_source(), (0, 1));

    // The grace period has passed, so later resolutions do not wait.
    let started = Instant::now();
    let mut group_lease = router.group(&group("g")).await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(1));
    assert!(matches!(group_lease.routes.borrow_and_update().source, Source::Snapshot { .. }));

    client.inner.reconnect();
    sink.wait_for_cluster("b").await;
    assert_eq!(sink.last().source, Source::Registry);
    group_lease.routes.changed().await.unwrap();
    assert_eq!(group_lease.routes.borrow().source, Source::Registry);
    assert_eq!(operator.wait_for_children("/zms/topic/t", 1).await.len(), 1);
    assert_eq!(router.inspect().routes_by_source(), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_registry_counts_as_down() {
    let operator = Operator::with_clusters().await;
    let dir = earlier_process(&operator).await;
    operator.topic_on("t", "b").await;
    let client = operator.client();
    client.stall("/zms/topic/t");
    let Service { sink, .. } = &Service::start(&client, with_snapshot(&dir)).await.unwrap();
    assert_eq!(sink.clusters(), ["a"]);
    client.release();
    sink.wait_for_cluster("b").await;
}

#[tokio::test(start_paused = true)]
async fn a_reachable_registry_takes_precedence_over_the_snapshot() {
    let operator = Operator::with_clusters().await;
    let dir = earlier_process(&operator).await;
    operator.delete("/zms/topic/t").await;
    let router = operator.client().router(with_snapshot(&dir));
    let error = router.topic(&topic("t"), Sink::new()).await.unwrap_err();
    assert!(matches!(error, ResolveError::UnknownTopic { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn without_registry_and_snapshot_the_error_names_the_registry() {
    let operator = Operator::with_clusters().await;
    let dir = earlier_process(&operator).await;
    let router = offline(&operator).router(with_snapshot(&dir));
    let started = Instant::now();
    let error = router.topic(&topic("unknown"), Sink::new()).await.unwrap_err();
    assert!(matches!(error, ResolveError::RegistryUnavailable { .. }), "{error}");
    assert!(started.elapsed() < config().resolve_timeout + Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_snapshot_is_ignored_and_later_replaced() {
    let operator = Operator::with_clusters().await;
    let dir = earlier_process(&operator).await;
    let path = dir.path().join(FILE);
    let whole = std::fs::read(&path).unwrap();
    std::fs::write(&path, &whole[..whole.len() / 2]).unwrap();
    let client = offline(&operator);
    let router = client.router(with_snapshot(&dir));
    let error = router.topic(&topic("t"), Sink::new()).await.unwrap_err();
    assert!(matches!(error, ResolveError::RegistryUnavailable { .. }), "{error}");

    client.inner.reconnect();
    let _lease = router.topic(&topic("t"), Sink::new()).await.unwrap();
    eventually("a snapshot write", || router.inspect().snapshot_age.is_some()).await;
    let router = offline(&operator).router(with_snapshot(&dir));
    let _lease = router.topic(&topic("t"), Sink::new()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_start_that_waits_for_the_registry_finds_it_when_it_comes_up() {
    let operator = Operator::with_topic().await;
    let client = offline(&operator);
    let router = client.router(config());
    let sink = Sink::new();
    let wanted = topic("t");
    let (lease, ()) = tokio::join!(router.topic(&wanted, sink.clone()), async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        client.inner.reconnect();
    });
    let _lease = lease.unwrap();
    assert_eq!(sink.last().source, Source::Registry);
}
