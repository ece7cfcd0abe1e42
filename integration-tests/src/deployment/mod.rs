//! A registry in `ZooKeeper` with real Kafka clusters, topics and groups, and [`Workload`]s that run on it.
//!
//! A test changes it through the SDK's public API or through `zmsctl`. These helpers panic on failure, which
//! fails the calling test.

pub mod cluster_lease;
mod commands;
mod handler_stats;
mod load;
mod load_producer;
mod offsets;
mod plain_job;
mod stamp;
mod traffic;
mod workload;
mod workload_handler;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use zms_sdk::admin::{Format, Safety};
use zms_sdk::producer::ProducerOptions;
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
use zms_sdk::{ClusterName, GroupName, TopicName, Zms, ZmsBuilder};
use zms_sdk_client::registry::port::{SessionState, SharedRegistry};
use zms_sdk_operator::admin::Admin;

use crate::cli::Operator;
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

/// The fixture for tests on real servers: a registry of its own, and the clusters registered in it.
#[derive(Debug)]
pub struct Deployment {
    /// The operator who runs the commands.
    pub operator: Operator,
    /// A unique name for the test's topic. Only [`new`](Self::new) and [`create`](Self::create) create it.
    pub topic: String,
    format: Format,
    clusters: Vec<(ClusterName, KafkaCluster)>,
    /// Taken on first use, because the number of test users is limited.
    user: OnceLock<String>,
    /// Opened on first use, because some tests have a registry that is down or refuses such a session.
    session: OnceLock<Session>,
}

/// The test's own connection to the registry.
#[derive(Debug)]
struct Session {
    registry: SharedRegistry,
    admin: Admin,
}

impl Session {
    fn of(registry: ZooKeeper) -> Self {
        let registry: SharedRegistry = Arc::new(registry);
        Self { admin: Admin::new(Arc::clone(&registry)), registry }
    }
}

impl Deployment {
    /// Uses an empty registry, and no clusters.
    pub fn empty() -> Self {
        Self::of(Operator::new())
    }

    /// Uses the operator's registry, and no clusters.
    pub fn of(operator: Operator) -> Self {
        Self {
            operator,
            topic: Shared::unique("orders"),
            format: Format::Json,
            clusters: Vec::new(),
            user: OnceLock::new(),
            session: OnceLock::new(),
        }
    }

    /// Names the source `a` and the target `b`, and leaves it to the test to register them.
    pub fn between(operator: Operator, source: &KafkaCluster, target: &KafkaCluster) -> Self {
        Self { clusters: named(&[("a", source), ("b", target)]), ..Self::of(operator) }
    }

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
        let (session, clusters) = (Session::of(registry), named(clusters));
        for (name, cluster) in &clusters {
            let fill = |meta: &mut zms_sdk::admin::ClusterMeta| meta.bootstrap = cluster.bootstrap();
            session.admin.add_cluster(name, format, fill).await.expect("a new cluster is added");
        }
        Self { format, clusters, session: session.into(), ..Self::of(Operator { registry: connect }) }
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
        let chroot = self.connect_string().rsplit('/').next().unwrap_or_default();
        format!("{addresses}/{chroot}")
    }

    /// Returns the registry's connect string, including the chroot.
    pub fn connect_string(&self) -> &str {
        &self.operator.registry
    }

    /// Waits until the admin client is connected, for example after a registry outage.
    ///
    /// # Panics
    /// If it does not connect in time.
    pub async fn connected(&self) {
        let session = self.registry().session();
        eventually("the operator is connected", || session.borrow().state == SessionState::Connected).await;
    }

    /// Returns the admin client's connection to the registry.
    pub fn registry(&self) -> &SharedRegistry {
        &self.session().registry
    }

    /// Returns the admin client.
    pub fn admin(&self) -> &Admin {
        &self.session().admin
    }

    /// The first call blocks, unless an async constructor has connected.
    fn session(&self) -> &Session {
        self.session.get_or_init(|| Session::of(self.operator.connect()))
    }

    /// Returns the cluster that the topic starts on.
    pub fn source(&self) -> &KafkaCluster {
        &self.clusters[0].1
    }

    /// Returns the cluster that the topic migrates to.
    pub fn target(&self) -> &KafkaCluster {
        &self.clusters[1].1
    }

    /// Returns the clusters in the order of their registration.
    pub fn clusters(&self) -> &[(ClusterName, KafkaCluster)] {
        &self.clusters
    }

    /// Creates a uniquely named topic on every cluster, and registers it on the first.
    ///
    /// # Panics
    /// If a cluster or the registry rejects the topic.
    pub async fn add_topic(&self, prefix: &str, partitions: i32) -> TopicName {
        self.add_topic_on(&self.clusters[0].0, prefix, partitions).await
    }

    /// Like [`add_topic`](Self::add_topic), but registers the topic on `home`.
    ///
    /// # Panics
    /// If a cluster or the registry rejects the topic.
    pub async fn add_topic_on(&self, home: &ClusterName, prefix: &str, partitions: i32) -> TopicName {
        let name = Shared::unique(prefix);
        for (_, cluster) in &self.clusters {
            let (cluster, name) = (cluster.clone(), name.clone());
            let created = tokio::task::spawn_blocking(move || cluster.create_topic(&name, partitions)).await;
            created.expect("creating does not panic").expect("a new topic is created");
        }
        let name = TopicName::new(name).expect("a topic's name");
        self.admin().add_topic(&name, self.format, home, |_| ()).await.expect("a new topic is added");
        name
    }

    /// Registers a uniquely named group for `topic`, on the topic's cluster.
    ///
    /// # Panics
    /// If a registry operation fails.
    pub async fn add_group(&self, topic: &TopicName) -> GroupName {
        let name = GroupName::new(Shared::unique("group")).expect("a group's name");
        self.admin().add_group(&name, self.format, topic, |_| ()).await.expect("a new group is added");
        name
    }

    /// Switches a topic to another cluster manually, without a migration.
    ///
    /// # Panics
    /// If a registry operation fails.
    pub async fn set_topic_cluster(&self, topic: &TopicName, cluster: &str) {
        let cluster = ClusterName::new(cluster).expect("a cluster's name");
        let change = |meta: &mut zms_sdk::admin::TopicMeta| meta.cluster = cluster.clone();
        self.admin().set_topic(topic, Safety::Forced, change).await.expect("the topic is changed");
    }

    /// Switches a group to another cluster manually, without a migration.
    ///
    /// # Panics
    /// If a registry operation fails.
    pub async fn set_group_cluster(&self, group: &GroupName, cluster: &str) {
        let cluster = ClusterName::new(cluster).expect("a cluster's name");
        let change = |meta: &mut zms_sdk::admin::GroupMeta| meta.cluster = cluster.clone();
        self.admin().set_group(group, Safety::Forced, change).await.expect("the group is changed");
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
        crate::secrets::allow(Zms::builder())
            .zookeeper(self.connect_string())
            .instance(instance)
            .without_snapshot()
            .producer(producer)
    }

    /// Connects a handle for one service instance.
    ///
    /// # Panics
    /// If it cannot connect.
    pub async fn open(&self, instance: &str) -> Zms {
        self.builder(instance).connect().await.expect("the registry is reachable")
    }
}

fn named(clusters: &[(&str, &KafkaCluster)]) -> Vec<(ClusterName, KafkaCluster)> {
    let name_of = |name| ClusterName::new(name).expect("a cluster's name");
    clusters.iter().map(|&(name, cluster)| (name_of(name), cluster.clone())).collect()
}

/// Sends the SDK's log to the test's output, filtered by `RUST_LOG`.
fn init_logging() {
    // Every call but the first fails, which is fine.
    let _ = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_test_writer()
        .try_init();
}
