//! A registry that has gone back in time.

use std::time::Duration;

use zms_core::{
    metadata::path::UNLISTED,
    migration::{Write, Written, failover::ClientReport, restore::KeptRoute},
    routing::route::Source,
};

use super::{
    offline::{earlier_process, with_snapshot},
    support::{Operator, Service, Sink, group, settle, topic},
};
use crate::{
    registry::port::Registry,
    util::wait::{eventually, eventually_async},
};

const MOVED: &str = r#"{"schema":1,"id":"m","phase":"idle","from":"a","to":"b","history":[{"id":"m","end":"moved","at":100}]}"#;

/// Returns the routes that the clients below `parent` publish.
async fn kept_routes(operator: &Operator, parent: &str) -> Vec<KeptRoute> {
    let mut routes = Vec::new();
    for name in operator.0.children(parent).await.unwrap().unwrap_or_default() {
        let node = operator.0.read(&format!("{parent}/{name}")).await.unwrap().unwrap();
        routes.extend(ClientReport::parse(&node.data).kept_route.map(|route| *route));
    }
    routes
}

async fn await_kept(operator: &Operator, parent: &str, count: usize) -> Vec<KeptRoute> {
    eventually_async("the kept routes", async || kept_routes(operator, parent).await.len() == count).await;
    kept_routes(operator, parent).await
}

/// Replaces the registry by one with the topic on `cluster`, whose transaction ids are all higher.
async fn rebuild(operator: &Operator, cluster: &str) {
    wipe(operator).await;
    operator.put("/zms/cluster/a", "bootAddr=a:9092").await;
    operator.put("/zms/cluster/b", "bootAddr=b:9092").await;
    operator.topic_on("t", cluster).await;
}

async fn wipe(operator: &Operator) {
    for directory in ["migration", "topic", "consumergroup", "cluster"] {
        let directory = format!("/zms/{directory}");
        let Some(names) = operator.0.children(&directory).await.unwrap() else { continue };
        for name in names {
            operator.delete(&format!("{directory}/{name}")).await;
        }
        operator.delete(&directory).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_keeps_its_route_against_edits_of_a_restored_entry_until_that_agrees() {
    let operator = Operator::with_topic().await;
    let backup = operator.0.read("/zms/topic/t").await.unwrap();
    operator.topic_on("t", "b").await;
    let Service { client, router, sink, .. } = &operator.service().await;
    client.answer("/zms/topic/t", Ok(backup));
    client.inner.expire_session();
    let kept = await_kept(&operator, "/zms/topic/t", 1).await.remove(0);
    assert_eq!((kept.cluster.as_str(), kept.disagreement.as_str()), ("b", "the registry names cluster a"));
    assert!(router.stale_topics()[0].1.contains("doctor --repair"));
    let write = Write { purpose: "a step of a lost migration".to_owned(), ops: Vec::new() };
    assert_eq!(sink.writer().commit(write).await, Written::Refused);

    client.answer_truly();
    operator.topic_on("t", "a").await;
    settle().await;
    assert_eq!(sink.clusters(), ["b"]);

    operator.topic_on("t", "b").await;
    await_kept(&operator, "/zms/topic/t", 0).await;
    operator.topic_on("t", "a").await;
    sink.wait_for_cluster("a").await;
}

#[tokio::test(start_paused = true)]
async fn a_client_follows_a_rebuilt_registry_that_agrees() {
    let operator = Operator::with_topic().await;
    let Service { client, router, sink, .. } = &operator.service().await;
    client.inner.disconnect();
    rebuild(&operator, "a").await;
    client.inner.reconnect();
    operator.wait_for_children("/zms/topic/t", 1).await;
    settle().await;
    assert_eq!(router.stale_topics(), []);
    operator.topic_on("t", "b").await;
    sink.wait_for_cluster("b").await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_outranks_a_rebuilt_registry_until_the_repair() {
    let operator = Operator::with_clusters().await;
    let dir = earlier_process(&operator).await;
    rebuild(&operator, "b").await;
    let Service { sink, .. } = &Service::start(&operator.client(), with_snapshot(&dir)).await.unwrap();
    await_kept(&operator, "/zms/topic/t", 1).await;
    assert_eq!(sink.clusters(), ["a"]);
    operator.put("/zms/migration/t", r#"{"schema":1,"phase":"idle","repairedAt":200}"#).await;
    sink.wait_for_cluster("b").await;
    await_kept(&operator, "/zms/topic/t", 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_yields_to_a_later_migration_in_a_rebuilt_registry() {
    let operator = Operator::with_clusters().await;
    let dir = earlier_process(&operator).await;
    rebuild(&operator, "b").await;
    operator.put("/zms/migration/t", MOVED).await;
    let Service { sink, .. } = &Service::start(&operator.client(), with_snapshot(&dir)).await.unwrap();
    assert_eq!(sink.clusters(), ["b"]);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_yields_to_a_registry_of_other_brokers() {
    let operator = Operator::with_clusters().await;
    operator.put("/zms/cluster/a", r#"{"schema":1,"bootstrap":"a:9092","clusterId":"first"}"#).await;
    let dir = earlier_process(&operator).await;
    rebuild(&operator, "b").await;
    operator.put("/zms/cluster/a", r#"{"schema":1,"bootstrap":"a:9092","clusterId":"second"}"#).await;
    let Service { sink, .. } = &Service::start(&operator.client(), with_snapshot(&dir)).await.unwrap();
    assert_eq!(sink.clusters(), ["b"]);
}

#[tokio::test(start_paused = true)]
async fn a_client_without_an_entry_starts_from_its_snapshot_and_publishes_that_entry() {
    let operator = Operator::with_clusters().await;
    let dir = earlier_process(&operator).await;
    wipe(&operator).await;
    let (router, sink) = (operator.client().router(with_snapshot(&dir)), Sink::new());
    let _leases =
        (router.topic(&topic("t"), sink.clone()).await.unwrap(), router.group(&group("g")).await.unwrap());
    assert!(matches!(sink.last().source, Source::Snapshot { .. }));
    settle().await;
    assert_eq!(operator.children("/zms").await, [""; 0], "an operator creates the first nodes");

    operator.put("/zms/cluster/a", "bootAddr=a:9092").await;
    let kept = await_kept(&operator, UNLISTED, 2).await;
    assert_eq!(kept.iter().find_map(KeptRoute::group_entry).unwrap().topic, topic("t"));
    operator.topic_on("t", "a").await;
    await_kept(&operator, UNLISTED, 1).await;
    eventually("a live route", || sink.last().source == Source::Registry).await;
    router.close(Duration::from_secs(5)).await;
    assert_eq!(operator.children(UNLISTED).await, [""; 0]);
}
