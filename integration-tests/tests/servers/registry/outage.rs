//! Traffic continues during a registry outage, and changes are applied when it ends.

use std::time::{Duration, Instant};

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, Workload};
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::proxy::Proxy;
use zms_integration_tests::services::{Shared, ZooKeeperServer};
use zms_integration_tests::wait::eventually;
use zms_sdk::{Zms, ZmsBuilder};
use zms_sdk_client::registry::port::SessionState;

/// Longer than any session, so that all of them expire.
const OUTAGE: Duration = Duration::from_secs(60);
/// The longest allowed time from the registry's return until clients apply its changes.
const MAX_CATCH_UP: Duration = Duration::from_secs(30);

/// A deployment whose services reach the registry through a proxy. The admin client connects directly.
struct ProxiedDeployment {
    zookeeper: ZooKeeperServer,
    deployment: Deployment,
    proxy: Proxy,
}

impl ProxiedDeployment {
    async fn start() -> Self {
        let (shared, zookeeper) =
            tokio::task::spawn_blocking(|| (Shared::get(), ZooKeeperServer::start().unwrap())).await.unwrap();
        let deployment = Deployment::on(&zookeeper, &[("a", shared.a()), ("b", shared.b())]).await;
        let proxy = Proxy::start(zookeeper.port()).unwrap();
        Self { zookeeper, deployment, proxy }
    }

    /// Returns a builder that connects through the proxy.
    fn builder(&self, instance: &str) -> ZmsBuilder {
        self.deployment.builder(instance).zookeeper(self.deployment.connect_string_via(&self.proxy))
    }

    async fn open(&self, instance: &str) -> Zms {
        self.builder(instance).connect().await.unwrap()
    }

    /// Restarts the server with its data while the proxy is still cut.
    async fn restart_behind_cut_proxy(&self) {
        self.proxy.cut();
        let zookeeper = self.zookeeper.clone();
        tokio::task::spawn_blocking(move || zookeeper.restart().unwrap()).await.unwrap();
        self.deployment.connected().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test long"]
async fn one_minute_outage_does_not_affect_traffic_and_changes_are_applied_afterwards() {
    let proxied = ProxiedDeployment::start().await;
    let workload = Workload::start(&proxied.deployment, 8, Check::CLEAN).await;
    let handles =
        [proxied.open("member-1").await, proxied.open("member-2").await, proxied.open("producer").await];
    let members = [workload.member(&handles[0]).await, workload.member(&handles[1]).await];
    let producer = workload.producer("steady", &handles[2]).await;
    eventually("messages are handled", || workload.handled().on("a") > 100).await;

    proxied.zookeeper.kill();
    let before = (producer.sent().acknowledged(), workload.handled().count());
    let back = Instant::now() + OUTAGE;
    tokio::time::sleep_until(back.into()).await;
    let during = (producer.sent(), workload.handled().count());
    let gap = workload.handled().longest_gap();
    println!(
        "in {OUTAGE:?} without the registry: {} sent, {} handled, longest send {:?}, longest time without a handler \
         call {gap:?}",
        during.0.acknowledged() - before.0,
        during.1 - before.1,
        during.0.longest,
    );
    assert_eq!(during.0.failed, Vec::<String>::new());
    assert!(during.0.longest < OUTAGE / 2 && gap < OUTAGE / 2);
    assert!(handles.iter().all(|zms| zms.status().registry.state != SessionState::Connected));

    proxied.restart_behind_cut_proxy().await;
    proxied.deployment.set_topic_cluster(workload.topic(), "b").await;
    proxied.deployment.set_group_cluster(workload.group(), "b").await;
    assert_eq!(producer.sent().by_cluster.get("b"), None, "the change cannot be visible yet");
    proxied.proxy.restore().unwrap();
    let returned = Instant::now();
    eventually("sends follow the change", || producer.sent().by_cluster.contains_key("b")).await;
    let sends = returned.elapsed();
    eventually("members learn of the change", || members.iter().all(|m| m.inspect().route.as_str() == "b"))
        .await;
    let learnt = returned.elapsed();
    eventually("messages are handled on b", || workload.handled().on("b") > 100).await;
    println!(
        "after the return: first send on b after {sends:?}, members knew after {learnt:?}, handled on b {:?}",
        returned.elapsed()
    );
    assert!(sends < MAX_CATCH_UP && learnt < MAX_CATCH_UP);

    let sent = producer.finish().await;
    workload.until_all_handled().await;
    assert_eq!(sent.failed, Vec::<String>::new());
    for zms in &handles {
        zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
    assert_eq!(workload.handled().count(), sent.acknowledged());
    workload.assert_holds();
}

#[tokio::test(flavor = "multi_thread")]
async fn start_during_an_outage_uses_the_snapshot_and_catches_up() {
    let proxied = ProxiedDeployment::start().await;
    let directory = tempfile::tempdir().unwrap();
    let builder = |instance: &str| proxied.builder(instance).snapshot_directory(directory.path());
    let workload = Workload::start(&proxied.deployment, 4, Check::CLEAN).await;

    let last_run = builder("service").connect().await.unwrap();
    let producer = workload.producer("last-run", &last_run).await;
    drop(workload.member(&last_run).await);
    eventually("messages are sent", || producer.sent().acknowledged() > 100).await;
    let sent_before = producer.finish().await;
    last_run.close(CLOSE_TIMEOUT).await.unwrap();

    proxied.zookeeper.kill();
    proxied.proxy.cut();
    let zms = builder("service").connect().await.unwrap();
    let producer = workload.producer("this-run", &zms).await;
    let member = workload.member(&zms).await;
    eventually("messages are handled from the snapshot's routes", || workload.handled().on("a") > 200).await;
    let status = zms.status();
    println!("started without the registry: {status:?}");
    assert_eq!((status.topics, status.groups, status.routes_from_snapshot), (1, 1, 2));
    assert!(status.snapshot_age.is_some_and(|age| age < Duration::from_secs(600)), "{status:?}");
    assert_ne!(status.registry.state, SessionState::Connected);
    let unknown = zms.producer("not-in-the-snapshot").await.unwrap_err();
    assert!(matches!(unknown, zms_sdk::ResolveError::RegistryUnavailable { .. }), "{unknown}");

    proxied.restart_behind_cut_proxy().await;
    proxied.deployment.set_topic_cluster(workload.topic(), "b").await;
    proxied.deployment.set_group_cluster(workload.group(), "b").await;
    proxied.proxy.restore().unwrap();
    eventually("routes come from the registry", || zms.status().routes_from_snapshot == 0).await;
    eventually("messages are handled on b", || workload.handled().on("b") > 100).await;
    assert_eq!(zms.status().registry.state, SessionState::Connected);
    let registered = proxied.deployment.admin().producers(workload.topic()).await.unwrap();
    assert_eq!(registered.len(), 1, "{registered:?}");

    let sent = producer.finish().await;
    workload.until_all_handled().await;
    assert_eq!((sent_before.failed, sent.failed), (vec![], vec![]));
    assert_eq!(member.inspect().counts.forced_switches, 0);
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    workload.assert_holds();
}
