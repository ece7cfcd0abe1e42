//! A registry in `ZooKeeper` with real Kafka clusters, topics and groups, and [`Workload`]s that run on it.
//!
//! Everything goes through the SDK's public API. These helpers panic on failure, which fails the calling test.

pub mod cluster_lease;
mod handler_stats;
mod load;
mod load_producer;
mod offsets;
mod stamp;
mod traffic;
mod workload;
mod workload_handler;

use std::sync::Arc;
use std::time::Duration;

use zms_sdk::admin::{Admin, Format, Safety};
use zms_sdk::producer::ProducerOptions;
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
use zms_sdk::spi::{SessionState, SharedRegistry};
use zms_sdk::{ClusterName, GroupName, TopicName, Zms, ZmsBuilder};

use crate::proxy::Proxy;
use crate::services::{KafkaCluster, Shared, ZooKeeperServer};
use crate::wait::eventually;

pub use handler_stats::HandlerStats;
pub use load::{Load, SendStats};
pub use load_producer::{LoadProducer, Pace};
pub use offsets::PartitionCommit;
pub(crate) use offsets::{OffsetQuery, OffsetWatcher};
pub use stamp::Content;
pub use traffic::Traffic;
pub use workload::Workload;
pub use workload_handler::WorkloadHandler;

/// The timeout for closing a handle.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The fixture for tests on real servers: a registry under its own chroot, and the clusters registered in it.
#[derive(Debug)]
pub struct Deployment {
    connect: String,
    format: Format,
    clusters: Vec<(ClusterName, KafkaCluster)>,
    registry: SharedRegistry,
    admin: Admin,
}

impl Deployment {
    /// Registers `clusters` in a new registry on `zookeeper`.
    ///
    /// # Panics
    /// If a registry operation fails.
    pub async fn on(zookeeper: &ZooKeeperServer, clusters: &[(&str, &KafkaCluster)]) -> Self {
        Self::with_format(Format::Json, zookeeper, clusters).await
    }

    /// Like [`on`](Self::on), with entries in `format`. ZMS's Java clients read only properties.
    ///
    /// # Panics
    /// If a registry operation fails.
    pub async fn with_format(
        format: Format,
        zookeeper: &ZooKeeperServer,
        clusters: &[(&str, &KafkaCluster)],
    ) -> Self {
        Self::at(format, &zookeeper.connect_string(), clusters).await
    }

    /// Like [`with_format`](Self::with_format), on the `ZooKeeper` servers at the comma-separated `addresses`.
    ///
    /// # Panics
    /// If a registry operation fails.
    pub async fn at(format: Format, addresses: &str, clusters: &[(&str, &KafkaCluster)]) -> Self {
        init_logging();
        let connect = format!("{addresses}/{}", Shared::unique("deployment"));
        let registry = ZooKeeper::connect(ZooKeeperOptions::new(&connect)).await.expect("ZooKeeper serves");
        let registry: SharedRegistry = Arc::new(registry);
        let admin = Admin::new(Arc::clone(&registry));
        let mut known = Vec::new();
        for (name, cluster) in clusters {
            let name = ClusterName::new(*name).expect("a cluster's name");
            let bootstrap = cluster.bootstrap();
            let fill = |meta: &mut zms_sdk::admin::ClusterMeta| meta.bootstrap = bootstrap;
            admin.add_cluster(&name, format, fill).await.expect("a new cluster is added");
            known.push((name, (*cluster).clone()));
        }
        Self { connect, format, clusters: known, registry, admin }
    }

    /// Registers the clusters `a` and `b` that all tests of one binary share.
    ///
    /// # Panics
    /// If the servers fail to start.
    pub async fn shared() -> Self {
        let shared = tokio::task::spawn_blocking(Shared::get).await.expect("the shared servers start");
        Self::on(shared.zookeeper(), &[("a", shared.a()), ("b", shared.b())]).await
    }

    /// Returns the connect string of the same registry through a proxy in front of its server.
    pub fn connect_string_via(&self, proxy: &Proxy) -> String {
        self.connect_string_at(&proxy.address())
    }

    /// Returns the connect string of the same registry at other comma-separated `addresses`.
    pub fn connect_string_at(&self, addresses: &str) -> String {
        let chroot = self.connect.rsplit('/').next().unwrap_or_default();
        format!("{addresses}/{chroot}")
    }

    /// Returns the registry's connect string, including the chroot.
    pub fn connect_string(&self) -> &str {
        &self.connect
    }

    /// Waits until the admin client is connected, for example after a registry outage.
    ///
    /// # Panics
    /// If it does not connect in time.
    pub async fn connected(&self) {
        let session = self.registry.session();
        eventually("the operator is connected", || session.borrow().state == SessionState::Connected).await;
    }

    /// Returns the admin client's connection to the registry.
    pub fn registry(&self) -> &SharedRegistry {
        &self.registry
    }

    /// Returns the admin client.
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// Returns the clusters in the order of their registration.
    pub fn clusters(&self) -> &[(ClusterName, KafkaCluster)] {
        &self.clusters
    }

    /// Creates a uniquely named topic on every cluster, and registers it on the first.
    ///
    /// # Panics
    /// If a cluster or the registry rejects the topic.
    pub async fn topic(&self, prefix: &str, partitions: i32) -> TopicName {
        self.topic_on(&self.clusters[0].0, prefix, partitions).await
    }

    /// Like [`topic`](Self::topic), but registers the topic on `home`.
    ///
    /// # Panics
    /// If a cluster or the registry rejects the topic.
    pub async fn topic_on(&self, home: &ClusterName, prefix: &str, partitions: i32) -> TopicName {
        let name = Shared::unique(prefix);
        for (_, cluster) in &self.clusters {
            let (cluster, name) = (cluster.clone(), name.clone());
            let created = tokio::task::spawn_blocking(move || cluster.create_topic(&name, partitions)).await;
            created.expect("creating does not panic").expect("a new topic is created");
        }
        let name = TopicName::new(name).expect("a topic's name");
        self.admin.add_topic(&name, self.format, home, |_| ()).await.expect("a new topic is added");
        name
    }

    /// Registers a uniquely named group for `topic`, on the topic's cluster.
    ///
    /// # Panics
    /// If a registry operation fails.
    pub async fn group(&self, topic: &TopicName) -> GroupName {
        let name = GroupName::new(Shared::unique("group")).expect("a group's name");
        self.admin.add_group(&name, self.format, topic, |_| ()).await.expect("a new group is added");
        name
    }

    /// Switches a topic to another cluster manually, without a migration.
    ///
    /// # Panics
    /// If a registry operation fails.
    pub async fn set_topic_cluster(&self, topic: &TopicName, cluster: &str) {
        let cluster = ClusterName::new(cluster).expect("a cluster's name");
        let change = |meta: &mut zms_sdk::admin::TopicMeta| meta.cluster = cluster.clone();
        self.admin.set_topic(topic, Safety::Forced, change).await.expect("the topic is changed");
    }

    /// Switches a group to another cluster manually, without a migration.
    ///
    /// # Panics
    /// If a registry operation fails.
    pub async fn set_group_cluster(&self, group: &GroupName, cluster: &str) {
        let cluster = ClusterName::new(cluster).expect("a cluster's name");
        let change = |meta: &mut zms_sdk::admin::GroupMeta| meta.cluster = cluster.clone();
        self.admin.set_group(group, Safety::Forced, change).await.expect("the group is changed");
    }

    /// Returns a query for the group's committed offsets on each cluster.
    pub(crate) fn offset_queries(
        &self,
        topic: &TopicName,
        group: &GroupName,
        partitions: i32,
    ) -> Vec<OffsetQuery> {
        let query = |(name, cluster): &(ClusterName, KafkaCluster)| OffsetQuery {
            cluster: name.to_string(),
            bootstrap: cluster.direct_bootstrap(),
            group: group.to_string(),
            topic: topic.to_string(),
            partitions,
        };
        self.clusters.iter().map(query).collect()
    }

    /// Returns a builder for one service instance, without a snapshot on disk.
    pub fn builder(&self, instance: &str) -> ZmsBuilder {
        // A busy broker must not count as dead, since a switch that does not wait for it may reorder messages.
        let producer = ProducerOptions::new().switch_stall(Duration::from_secs(30));
        Zms::builder().zookeeper(&self.connect).instance(instance).without_snapshot().producer(producer)
    }

    /// Connects a handle for one service instance.
    ///
    /// # Panics
    /// If it cannot connect.
    pub async fn open(&self, instance: &str) -> Zms {
        self.builder(instance).connect().await.expect("the registry is reachable")
    }
}

/// Sends the SDK's log to the test's output, filtered by `RUST_LOG`.
fn init_logging() {
    // Every call but the first fails, which is fine.
    let _ = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_test_writer()
        .try_init();
}
