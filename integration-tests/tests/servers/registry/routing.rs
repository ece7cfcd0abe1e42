//! The routing driver against a real `ZooKeeper`, through a connection that can be cut.

use std::{path::Path, sync::Arc, time::Duration};

use tokio::time::sleep;
use zms_core::{
    metadata::name::{GroupName, TopicName},
    routing::route::{Source, TopicRoute},
};
use zms_integration_tests::{
    proxy::Proxy,
    services::ZooKeeperServer,
    wait::{TIMEOUT, eventually_async, eventually_some, within},
};
use zms_sdk::{
    ResolveError,
    registry::{ZooKeeper, ZooKeeperOptions},
};
use zms_sdk_client::{
    registry::port::{Registry, RegistryError, SharedRegistry},
    routing::probe::{Probe, ProbedTopic},
};

/// Long enough for a busy machine, and short enough for tests that let a session expire.
const SESSION: Duration = Duration::from_secs(8);

/// A server, a direct connection for the operator, and a proxy for clients.
struct ProxiedZooKeeper {
    server: ZooKeeperServer,
    proxy: Proxy,
    operator: ZooKeeper,
}

impl ProxiedZooKeeper {
    async fn start() -> Self {
        let (server, proxy) = tokio::task::spawn_blocking(|| {
            let server = ZooKeeperServer::start().unwrap();
            let proxy = Proxy::start(server.port()).unwrap();
            (server, proxy)
        })
        .await
        .unwrap();
        let operator = ZooKeeper::connect(ZooKeeperOptions::new(server.connect_string())).await.unwrap();
        let zookeeper = Self { server, proxy, operator };
        zookeeper.put("/zms/cluster/a", "bootAddr=a:9092\nbrokerType=kafka").await;
        zookeeper.put("/zms/cluster/b", "bootAddr=b:9092\nbrokerType=kafka").await;
        zookeeper
    }

    /// Connects in the background, like a process that must start without the registry.
    fn client(&self) -> SharedRegistry {
        let options = ZooKeeperOptions::new(self.proxy.address()).session_timeout(SESSION);
        Arc::new(ZooKeeper::start(options).unwrap())
    }

    fn probe(&self) -> Probe {
        Probe::start(self.client(), &self.proxy.address(), None)
    }

    fn probe_with_snapshot(&self, snapshot: &Path) -> Probe {
        Probe::start(self.client(), &self.proxy.address(), Some(snapshot.to_owned()))
    }

    async fn put(&self, path: &str, data: &str) {
        let data = data.to_owned().into_bytes();
        match self.operator.read(path).await.unwrap() {
            Some(node) => drop(self.operator.set(path, data.into(), node.version).await.unwrap()),
            None => self.operator.create(path, data.into()).await.unwrap(),
        }
    }

    async fn topic_on(&self, cluster: &str) {
        self.put("/zms/topic/orders", &format!("clusterName={cluster}\ntype=topic")).await;
    }

    async fn delete_topic(&self) {
        for child in self.registrations().await {
            self.operator.unregister(&format!("/zms/topic/orders/{child}")).await.unwrap();
        }
        let version = self.operator.read("/zms/topic/orders").await.unwrap().expect("exists").version;
        self.operator.delete("/zms/topic/orders", version).await.unwrap();
    }

    async fn registrations(&self) -> Vec<String> {
        self.operator.children("/zms/topic/orders").await.unwrap().unwrap_or_default()
    }

    /// Waits until the only registration is newer than `earlier`, and returns its change id.
    async fn registered_since(&self, earlier: i64) -> i64 {
        eventually_some("the client has registered", async || {
            let [name] = &self.registrations().await[..] else { return None };
            let node = self.operator.read(&format!("/zms/topic/orders/{name}")).await.unwrap()?;
            (node.changed.0 > earlier).then_some(node.changed.0)
        })
        .await
    }

    /// Waits until the server has ended the client's session.
    async fn until_unregistered(&self) {
        eventually_async("the old session has ended", async || self.registrations().await.is_empty()).await;
    }
}

fn orders() -> TopicName {
    TopicName::new("orders").unwrap()
}

async fn until_routed_to(topic: &mut ProbedTopic, cluster: &str) -> Arc<TopicRoute> {
    let on = |route: &Option<Arc<TopicRoute>>| {
        route.as_ref().is_some_and(|route| route.cluster.name.as_str() == cluster)
    };
    let found = within(&format!("the route leads to {cluster}"), topic.routes.wait_for(on)).await;
    found.unwrap().clone().expect("just seen")
}

#[tokio::test]
async fn route_follows_deletion_and_recreation_of_the_topic() {
    let zookeeper = ProxiedZooKeeper::start().await;
    zookeeper.put("/zms/topic", "").await;
    let probe = zookeeper.probe();
    let error = probe.topic(&orders()).await.unwrap_err();
    assert!(matches!(error, ResolveError::UnknownTopic { .. }), "{error}");

    zookeeper.topic_on("a").await;
    let mut topic = probe.topic(&orders()).await.unwrap();
    until_routed_to(&mut topic, "a").await;
    for cluster in ["b", "a", "b", "a"] {
        zookeeper.delete_topic().await;
        zookeeper.topic_on(cluster).await;
        until_routed_to(&mut topic, cluster).await;
        zookeeper.registered_since(0).await;
    }
    probe.close(TIMEOUT).await;
    assert!(zookeeper.registrations().await.is_empty());
}

#[tokio::test]
async fn change_during_a_disconnect_is_applied_and_the_registration_survives() {
    let zookeeper = ProxiedZooKeeper::start().await;
    zookeeper.topic_on("a").await;
    let probe = zookeeper.probe();
    let mut topic = probe.topic(&orders()).await.unwrap();
    let registered = zookeeper.registered_since(0).await;

    zookeeper.proxy.cut();
    zookeeper.topic_on("b").await;
    sleep(SESSION / 8).await;
    assert_eq!(topic.routes.borrow().as_ref().unwrap().cluster.name.as_str(), "a");
    zookeeper.proxy.restore().unwrap();
    until_routed_to(&mut topic, "b").await;
    assert!(probe.reconnects() >= 1);
    assert_eq!(zookeeper.registered_since(0).await, registered, "neither deleted nor created");
}

#[tokio::test]
async fn client_registers_again_after_session_expiry() {
    let zookeeper = ProxiedZooKeeper::start().await;
    zookeeper.topic_on("a").await;
    let probe = zookeeper.probe();
    let mut topic = probe.topic(&orders()).await.unwrap();
    let registered = zookeeper.registered_since(0).await;

    zookeeper.proxy.cut();
    zookeeper.until_unregistered().await;
    zookeeper.topic_on("b").await;
    zookeeper.proxy.restore().unwrap();
    until_routed_to(&mut topic, "b").await;
    let again = zookeeper.registered_since(registered).await;
    // The server would remove a leftover of the old session within this time.
    sleep(SESSION * 2).await;
    assert_eq!(zookeeper.registered_since(0).await, again);
}

#[tokio::test]
async fn a_start_without_zookeeper_uses_the_snapshot_and_catches_up() {
    let dir = tempfile::tempdir().unwrap();
    let snapshot = dir.path().join("snapshot.json");
    let zookeeper = ProxiedZooKeeper::start().await;
    zookeeper.topic_on("a").await;
    zookeeper.put("/zms/consumergroup/billing", "clusterName=a\nbindingTopic=orders").await;
    let group = GroupName::new("billing").unwrap();

    let earlier = zookeeper.probe_with_snapshot(&snapshot);
    let topic = earlier.topic(&orders()).await.unwrap();
    let member = earlier.group(&group).await.unwrap();
    earlier.close(TIMEOUT).await;
    drop((topic, member, earlier));

    zookeeper.server.kill();
    let probe = zookeeper.probe_with_snapshot(&snapshot);
    let mut topic = probe.topic(&orders()).await.unwrap();
    let mut member = probe.group(&group).await.unwrap();
    assert!(matches!(until_routed_to(&mut topic, "a").await.source, Source::Snapshot { .. }));
    assert!(matches!(member.routes.borrow_and_update().source, Source::Snapshot { .. }));

    let server = zookeeper.server.clone();
    tokio::task::spawn_blocking(move || server.restart().unwrap()).await.unwrap();
    let write = async || -> Result<(), RegistryError> {
        let node = zookeeper.operator.read("/zms/topic/orders").await?.expect("survived");
        let data = "clusterName=b\ntype=topic".into();
        zookeeper.operator.set("/zms/topic/orders", data, node.version).await.map(drop)
    };
    eventually_async("the operator is connected again", async || write().await.is_ok()).await;
    let route = until_routed_to(&mut topic, "b").await;
    assert_eq!(route.source, Source::Registry);
    let registry = |route: &Arc<zms_core::routing::route::GroupRoute>| route.source == Source::Registry;
    within("the group catches up", member.routes.wait_for(registry)).await.unwrap();
    zookeeper.registered_since(0).await;
}

#[tokio::test]
async fn routes_are_kept_while_the_registry_hangs() {
    let zookeeper = ProxiedZooKeeper::start().await;
    zookeeper.topic_on("a").await;
    let probe = zookeeper.probe();
    let mut topic = probe.topic(&orders()).await.unwrap();
    zookeeper.proxy.hang().unwrap();
    zookeeper.topic_on("b").await;
    sleep(SESSION * 2).await;
    assert_eq!(topic.routes.borrow().as_ref().unwrap().cluster.name.as_str(), "a");
    zookeeper.proxy.restore().unwrap();
    until_routed_to(&mut topic, "b").await;
    zookeeper.registered_since(0).await;
}
