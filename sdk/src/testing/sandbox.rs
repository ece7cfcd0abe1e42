//! A complete deployment inside the process.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use zms_core::{
    consumer::retry_topic,
    metadata::{
        name::{ClusterName, GroupName, NameError, TopicName},
        property::{Scope, check},
    },
};
use zms_sdk_client::consumer::DEAD_LETTER_PREFIX;

use super::{
    FAST_GROUP_PROPERTIES, MockCluster, MockClusterError,
    migration::{self, SandboxEngine},
};
use crate::{
    ConnectError, Zms, ZmsBuilder,
    admin::{Admin, AdminError, Format, GroupMeta, Safety},
    migration::{MigrationError, MigrationOptions, MigrationReport, Migrator, TopicDrain, TopicState},
    testing::MemoryRegistry,
};

/// In-process Kafka clusters with a registry, for testing services that use this SDK.
///
/// [`MockCluster`] lists how the clusters differ from real ones.
///
/// ```
/// use zms_sdk::{Message, testing::Sandbox};
///
/// # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
/// let sandbox = Sandbox::start(["a", "b"]).await?;
/// sandbox.topic("orders", 4, "a").await?;
/// let zms = sandbox.connect().await?;
/// let receipt = zms.send("orders", Message::new("paid")).await?;
/// assert_eq!(receipt.cluster.as_str(), "a");
///
/// let report = sandbox.migrate("orders", "b").await?;
/// println!("{report}");
/// assert_eq!(zms.send("orders", Message::new("paid")).await?.cluster.as_str(), "b");
/// # Ok::<(), Box<dyn std::error::Error>>(()) })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Sandbox {
    store: MemoryRegistry,
    /// The registry clients of the handles from [`builder`](Self::builder).
    handles: Mutex<Vec<Handle>>,
    clusters: BTreeMap<String, MockCluster>,
    admin: Admin,
    migrator: Migrator,
}

type Handle = Box<dyn Fn() -> Option<MemoryRegistry> + Send + Sync>;

/// An error from a [`Sandbox`] operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SandboxError {
    /// A name is not valid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// A mock cluster failed.
    #[error(transparent)]
    Cluster(#[from] MockClusterError),
    /// The registry edit failed.
    #[error(transparent)]
    Registry(#[from] AdminError),
    /// The migration failed.
    #[error(transparent)]
    Move(#[from] MigrationError),
    /// The runtime's clock is paused.
    #[error(
        "the sandbox cannot run while tokio's clock is paused, because its clusters answer in real time and every \
         timeout would expire first; remove `start_paused`, or call the handler with a `DeliveryBuilder`"
    )]
    PausedClock,
    /// The sandbox has no such cluster.
    #[error("the sandbox has no cluster {name}; it was started with {known:?}")]
    NoCluster {
        /// The requested name.
        name: String,
        /// The names of the sandbox's clusters.
        known: Vec<String>,
    },
}

impl Sandbox {
    /// Starts and registers a single-broker cluster for each name.
    ///
    /// # Errors
    /// [`SandboxError`] if a name is invalid, a cluster cannot be started, or tokio's clock is paused.
    pub async fn start(names: impl IntoIterator<Item = &str>) -> Result<Self, SandboxError> {
        if is_clock_paused() {
            return Err(SandboxError::PausedClock);
        }
        let store = MemoryRegistry::new();
        let admin = Admin::new(store.shared());
        let mut clusters = BTreeMap::new();
        for name in names {
            let cluster = MockCluster::start(1)?;
            let bootstrap = cluster.bootstrap().to_owned();
            admin
                .add_cluster(&ClusterName::new(name)?, Format::Json, |meta| meta.bootstrap = bootstrap)
                .await?;
            clusters.insert(name.to_owned(), cluster);
        }
        let engine = Arc::new(SandboxEngine::default());
        let migrator = Migrator(zms_sdk_operator::migration::Migrator::on(
            store.connect().shared(),
            engine,
            migration::settings(),
        ));
        Ok(Self { store, handles: Mutex::default(), clusters, admin, migrator })
    }

    /// Registers a topic on `cluster`. Creates it on every cluster, so that it can be migrated.
    ///
    /// # Errors
    /// [`SandboxError`] if the topic exists or the cluster does not.
    pub async fn topic(&self, topic: &str, partitions: i32, cluster: &str) -> Result<(), SandboxError> {
        self.cluster(cluster)?;
        for mock in self.clusters.values() {
            mock.create_topic(topic, partitions)?;
        }
        let (topic, cluster) = (TopicName::new(topic)?, ClusterName::new(cluster)?);
        self.admin.add_topic(&topic, Format::Json, &cluster, |_| ()).await?;
        Ok(())
    }

    /// Registers a group for `topic` on the topic's cluster, with short timeouts. As in `zmsctl group add`, several
    /// topics are separated by commas.
    ///
    /// # Errors
    /// [`SandboxError`] if the group exists or the topic does not.
    pub async fn group(&self, group: &str, topic: &str) -> Result<(), SandboxError> {
        // The SDK itself sets the properties that the registry may not.
        let settable = FAST_GROUP_PROPERTIES.iter().filter(|(name, _)| check(Scope::Consumer, name).is_ok());
        let group = GroupName::new(group)?;
        let topics = topic.split(',').map(TopicName::new).collect::<Result<Vec<_>, _>>()?;
        let add = self.admin.add_group(&group, Format::Json, &topics[0], |meta| {
            meta.set_topics(&topics);
            meta.consumer.extend(settable.clone().map(|&(name, value)| (name.to_owned(), value.to_owned())));
        });
        add.await?;
        Ok(())
    }

    /// Gives a group the topics `retry.<group>` and `dlq.<group>`, like `zmsctl group set --retries --dead-letters`.
    /// A test can read the dead letters with [`Zms::standalone`].
    ///
    /// # Errors
    /// [`SandboxError`] if the group does not exist, or has one of those topics already.
    pub async fn failure_topics(&self, group: &str) -> Result<(), SandboxError> {
        let group = GroupName::new(group)?;
        let cluster = self.admin.group(&group).await?.cluster;
        let (retries, reader) = retry_topic::names_for(&group)?;
        let dead_letters = TopicName::new(format!("{DEAD_LETTER_PREFIX}{group}"))?;
        self.topic(&retries, i32::try_from(retry_topic::PARTITIONS).unwrap_or(i32::MAX), &cluster).await?;
        self.group(&reader, &retries).await?;
        self.topic(&dead_letters, 1, &cluster).await?;
        let link = |entry: &mut GroupMeta| {
            (entry.retry_topic, entry.dead_letter_topic) =
                (Some(retries.clone()), Some(dead_letters.clone()));
        };
        self.admin.set_group(&group, Safety::Forced, link).await?;
        Ok(())
    }

    /// Migrates a topic, its groups and their retry and dead-letter topics like `zmsctl topic migrate`, and
    /// waits until that completes. No message is lost, duplicated or reordered, and no send fails.
    ///
    /// This runs the real protocol, except that the mock cannot fence the source topic: a client that ignores the migration
    /// could keep writing there. Use [`migrator`](Self::migrator) for other modes and for progress.
    ///
    /// # Errors
    /// [`SandboxError::Move`] if the migration is refused or fails, or [`SandboxError::NoCluster`].
    pub async fn migrate(&self, topic: &str, to: &str) -> Result<MigrationReport, SandboxError> {
        self.cluster(to)?;
        let options = MigrationOptions::to(ClusterName::new(to)?);
        Ok(self.migrator.start(&TopicName::new(topic)?, options).end().await?)
    }

    /// Like [`migrate`](Self::migrate), for topics that share a group and must therefore migrate together. Returns a
    /// report for each named topic that was not on `to` yet, sorted by name.
    ///
    /// # Errors
    /// See [`migrate`](Self::migrate).
    pub async fn migrate_together(
        &self,
        topics: &[&str],
        to: &str,
    ) -> Result<Vec<MigrationReport>, SandboxError> {
        self.cluster(to)?;
        let topics = topics.iter().copied().map(TopicName::new).collect::<Result<Vec<_>, _>>()?;
        let ended =
            self.migrator.start_together(&topics, MigrationOptions::to(ClusterName::new(to)?)).end().await?;
        let (named, others): (Vec<_>, Vec<_>) =
            ended.topics.into_iter().partition(|it| topics.contains(&it.topic));
        let failed = others.into_iter().filter(|it| matches!(it.state, TopicState::Failed(_)));
        let reports = named.into_iter().chain(failed).map(|TopicDrain { topic, state }| match state {
            TopicState::Ended(report) => Ok(*report),
            TopicState::Failed(error) => Err(error),
            TopicState::Waiting | TopicState::Moving(_) => {
                Err(MigrationError::BrokeOff(format!("the migration of {topic} has not ended")))
            }
        });
        Ok(reports.collect::<Result<_, _>>()?)
    }

    /// Returns the migrator, which starts, watches and aborts migrations.
    pub fn migrator(&self) -> &Migrator {
        &self.migrator
    }

    /// Switches a topic and then its groups to another cluster by editing the registry, without a
    /// [migration](Self::migrate).
    ///
    /// # Errors
    /// [`SandboxError`] if the topic or the cluster does not exist.
    pub async fn switch_topic(&self, topic: &str, to: &str) -> Result<(), SandboxError> {
        self.cluster(to)?;
        let (topic, to) = (TopicName::new(topic)?, ClusterName::new(to)?);
        self.admin.set_topic(&topic, Safety::Forced, |meta| meta.cluster = to.clone()).await?;
        for group in self.admin.inner().groups().await? {
            if group.meta.is_ok_and(|meta| meta.is_some_and(|meta| meta.topic_names().contains(&topic))) {
                let name = GroupName::new(&group.name)?;
                let switch = |meta: &mut GroupMeta| {
                    if let Some(view) = meta.for_topic(&topic) {
                        *meta = view;
                        meta.cluster = to.clone();
                    }
                };
                self.admin.set_group(&name, Safety::Forced, switch).await?;
            }
        }
        Ok(())
    }

    /// Connects a handle with its own registry session, like that of a separate process.
    ///
    /// # Errors
    /// See [`ZmsBuilder::connect`].
    pub async fn connect(&self) -> Result<Zms, ConnectError> {
        self.builder().connect().await
    }

    /// Returns a builder for a handle with its own registry session.
    pub fn builder(&self) -> ZmsBuilder {
        let client = self.store.connect();
        self.handles.lock().push(Box::new(client.observed()));
        Zms::builder().registry(client.shared()).resolve_timeout(Duration::from_secs(10))
    }

    /// Simulates a registry outage for every handle of this sandbox. The registry can still be edited.
    pub fn registry_down(&self) {
        self.each_client(MemoryRegistry::disconnect);
    }

    /// Ends the outage of [`registry_down`](Self::registry_down).
    pub fn registry_up(&self) {
        self.each_client(MemoryRegistry::reconnect);
    }

    fn each_client(&self, action: impl Fn(&MemoryRegistry)) {
        let mut handles = self.handles.lock();
        handles.retain(|client| client().inspect(&action).is_some());
    }

    /// Returns a cluster, for injecting faults.
    ///
    /// # Errors
    /// [`SandboxError::NoCluster`].
    pub fn cluster(&self, name: &str) -> Result<&MockCluster, SandboxError> {
        let known = || self.clusters.keys().cloned().collect();
        self.clusters
            .get(name)
            .ok_or_else(|| SandboxError::NoCluster { name: name.to_owned(), known: known() })
    }

    /// Returns the sandbox's own registry client. Faults injected into it affect no handle; see
    /// [`registry_down`](Self::registry_down).
    pub fn registry(&self) -> &MemoryRegistry {
        &self.store
    }

    /// Returns the registry editor.
    pub fn admin(&self) -> &Admin {
        &self.admin
    }
}

/// Tokio has no call for this, so the function watches whether its clock advances with the system's.
fn is_clock_paused() -> bool {
    let before = tokio::time::Instant::now();
    let real = std::time::Instant::now();
    while real.elapsed().is_zero() {
        std::hint::spin_loop();
    }
    tokio::time::Instant::now() == before
}

impl fmt::Debug for Sandbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sandbox").field("clusters", &self.clusters).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_paused_clock_is_refused_at_once() {
        assert!(matches!(Sandbox::start(["a"]).await, Err(SandboxError::PausedClock)));
        tokio::time::resume();
        Sandbox::start(["a"]).await.unwrap();
    }
}
