//! A real `ZooKeeper` server with the entries that the SDK needs.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::runtime::{Builder, Runtime};
use zms_integration_tests::services::ZooKeeperServer;
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::{Format, Safety},
    registry::{ZooKeeper, ZooKeeperOptions},
};
use zms_sdk_client::engine::{ClusterAdmin, Engine, Engines};
use zms_sdk_operator::admin::{Admin, BrokerKind};

use crate::Failure;

/// The number of concurrent edits.
const PARALLEL: usize = 64;

/// A running registry, which stops when this value is dropped.
pub(crate) struct Registry {
    // Drop order matters: the connection must close before its runtime and its server.
    admin: Admin,
    runtime: Runtime,
    server: ZooKeeperServer,
    clusters: Vec<ClusterName>,
}

impl Registry {
    /// Starts the server and registers a cluster for each bootstrap address.
    pub(crate) fn start(bootstraps: &[String]) -> Result<Self, Failure> {
        Self::start_with(&BrokerKind::Kafka, bootstraps)
    }

    pub(crate) fn start_with(broker: &BrokerKind, bootstraps: &[String]) -> Result<Self, Failure> {
        let server = ZooKeeperServer::start()?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let clusters = (0..bootstraps.len()).map(cluster_name).collect::<Result<Vec<_>, _>>()?;
        let admin = runtime.block_on(async {
            let registry = ZooKeeper::connect(ZooKeeperOptions::new(server.connect_string())).await?;
            let admin = Admin::new(Arc::new(registry));
            for (cluster, bootstrap) in clusters.iter().zip(bootstraps) {
                let fill = |entry: &mut zms_sdk::admin::ClusterMeta| {
                    (entry.bootstrap, entry.broker) = (bootstrap.clone(), broker.clone());
                };
                admin.add_cluster(cluster, Format::Json, fill).await?;
            }
            Ok::<_, Failure>(admin)
        })?;
        Ok(Self { admin, runtime, server, clusters })
    }

    pub(crate) fn connect_string(&self) -> String {
        self.server.connect_string()
    }

    /// Returns the total number of watches that clients have set.
    pub(crate) fn watches(&self) -> Result<usize, Failure> {
        Ok(self.server.watches()?)
    }

    /// Registers a topic with producer settings on the first cluster.
    pub(crate) fn add_topic(&self, topic: &str, producer: &[(&str, &str)]) -> Result<(), Failure> {
        let fill = |entry: &mut zms_sdk::admin::TopicMeta| {
            for &(name, value) in producer {
                entry.producer.insert(name.to_owned(), value.to_owned());
            }
        };
        let topic = TopicName::new(topic)?;
        self.runtime.block_on(self.admin.add_topic(&topic, Format::Json, &self.clusters[0], fill))?;
        Ok(())
    }

    /// Opens an admin client for the first cluster.
    pub(crate) fn cluster_admin(&self) -> Result<Arc<dyn ClusterAdmin>, Failure> {
        let (engines, entry) =
            (Engines::default(), self.runtime.block_on(self.admin.cluster(&self.clusters[0]))?);
        Ok(engines.open_admin(&engines.resolve(&self.clusters[0], &entry)?)?)
    }

    /// Registers topics, each on the cluster with the given index.
    pub(crate) fn add_topics(&self, topics: &[(String, usize)]) -> Result<(), Failure> {
        let edits = stream::iter(topics).map(async |(topic, cluster)| {
            let topic = TopicName::new(topic.clone())?;
            self.admin.add_topic(&topic, Format::Json, &self.clusters[*cluster], |_| ()).await?;
            Ok::<_, Failure>(())
        });
        self.runtime.block_on(edits.buffer_unordered(PARALLEL).try_collect())
    }

    /// Switches topics to other clusters manually, without a migration.
    pub(crate) fn reroute(&self, topics: &[(String, usize)]) -> Result<(), Failure> {
        let placements: BTreeMap<&str, usize> =
            topics.iter().map(|(topic, cluster)| (topic.as_str(), *cluster)).collect();
        let names: Vec<TopicName> =
            topics.iter().map(|(topic, _)| TopicName::new(topic.clone())).collect::<Result<_, _>>()?;
        let change = |topic: &TopicName, entry: &mut zms_sdk::admin::TopicMeta| {
            entry.cluster = self.clusters[placements[topic.as_str()]].clone();
        };
        let changed = self.runtime.block_on(self.admin.set_topics(&names, Safety::Forced, change));
        changed.into_iter().try_for_each(|result| result.map(drop)).map_err(Failure::from)
    }

    /// Registers a group for a topic.
    pub(crate) fn add_group(&self, group: &str, topic: &str) -> Result<(), Failure> {
        let (group, topic) = (GroupName::new(group)?, TopicName::new(topic)?);
        self.runtime.block_on(self.admin.add_group(&group, Format::Json, &topic, |_| ()))?;
        Ok(())
    }
}

/// Returns the name of the cluster at `index`.
pub(crate) fn cluster_name(index: usize) -> Result<ClusterName, zms_sdk::NameError> {
    ClusterName::new(format!("bench-{}", index + 1))
}
