//! Asks one cluster about its topics and groups, off the async threads.

pub(crate) mod configs;
pub(crate) mod description;
pub(crate) mod endpoint;
pub(crate) mod group_creation;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::sync::{Mutex, OnceCell};
use zms_core::command::quoted;
use zms_sdk_client::{
    ClusterName, TopicName,
    engine::{
        Capabilities, ClusterAdmin, EngineError, NewTopic, TopicInfo,
        inspect::{BrokerGroup, Inspector, Listing},
        migration::MigrationClient,
        topic_admin::TopicAdmin,
    },
    producer::FailureKind,
};
use zms_sdk_operator::admin::Admin;

use self::endpoint::Endpoint;
use super::problem::{CircuitBreaker, Problem};
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
};

/// The interval between checks whether a change of a topic has reached the brokers' metadata.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Brokers {
    cluster: ClusterName,
    /// Two entries with the same id name the same brokers.
    pub(crate) id: String,
    client: Arc<dyn MigrationClient>,
    /// The client refers to the registry only weakly, and a plan's copy of it may have no other owner.
    _admin: Admin,
    timeout: Duration,
    breaker: CircuitBreaker,
}

/// The interfaces of an engine's client.
pub(crate) struct Client<'a> {
    pub(crate) migration: &'a dyn MigrationClient,
    pub(crate) admin: &'a dyn ClusterAdmin,
    inspector: &'a dyn Inspector,
    pub(crate) timeout: Duration,
}

impl Client<'_> {
    pub(crate) fn topic_admin(&self) -> Result<&dyn TopicAdmin, EngineError> {
        let reason = "its engine does not offer this".to_owned();
        self.migration.topic_admin().ok_or(EngineError { kind: FailureKind::Unsuited, reason })
    }
}

type Connection = Arc<OnceCell<Result<Arc<Brokers>, Problem>>>;

/// Connects to each cluster once.
#[derive(Default)]
pub(crate) struct Connections {
    /// The source of the clusters' entries, if that is not the registry.
    admin: Option<Admin>,
    is_dry_run: bool,
    clusters: Mutex<BTreeMap<ClusterName, Connection>>,
}

impl Connections {
    pub(crate) fn through(admin: Admin) -> Self {
        Self { admin: Some(admin), ..Self::default() }
    }

    /// These clients may read each fact only once, so nothing must be changed through them.
    pub(crate) fn for_dry_run() -> Self {
        Self { is_dry_run: true, ..Self::default() }
    }

    pub(crate) async fn to(&self, context: &Context, cluster: &ClusterName) -> Result<Arc<Brokers>, Problem> {
        let connection = Arc::clone(self.clusters.lock().await.entry(cluster.clone()).or_default());
        let connect = async || {
            let admin = match &self.admin {
                Some(admin) => admin.clone(),
                None => context.admin().await?,
            };
            let brokers = Brokers::connect(&admin, cluster, context.timeout()).await?;
            if self.is_dry_run {
                brokers.client.serve_dry_run();
            }
            Ok(Arc::new(brokers))
        };
        connection.get_or_init(connect).await.clone()
    }
}

impl Brokers {
    /// Fails unless the brokers respond, with the cluster id that the entry expects.
    pub(crate) async fn connect(
        admin: &Admin,
        cluster: &ClusterName,
        timeout: Duration,
    ) -> Result<Self, Problem> {
        let client = Endpoint::read(admin, cluster).await?.inspector()?;
        let brokers = Self {
            cluster: cluster.clone(),
            id: String::new(),
            client,
            _admin: admin.clone(),
            timeout,
            breaker: CircuitBreaker::default(),
        };
        let id = brokers.request("cannot connect", |it| it.admin.cluster_id(it.timeout)).await?;
        match &admin.cluster(cluster).await?.kafka_id {
            Some(expected) if *expected != id => Err(Problem::refused(format!(
                "cluster {cluster} should have the id {expected}, but its brokers report {id}; check its bootstrap servers"
            ))),
            _ => Ok(Self { id, ..brokers }),
        }
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    pub(crate) fn capabilities(&self) -> Capabilities {
        self.client.admin().map_or_default(ClusterAdmin::capabilities)
    }

    pub(crate) async fn topics(&self) -> Result<Listing, Problem> {
        self.request("cannot list the topics", |it| it.inspector.topics(it.timeout)).await
    }

    /// Returns whether the brokers write the topic themselves.
    pub(crate) async fn is_internal(&self, topic: &TopicName) -> Result<bool, Problem> {
        let topic = topic.clone();
        self.request("cannot tell whether the brokers use the topic themselves", move |it| {
            it.inspector.is_internal(&topic, it.timeout)
        })
        .await
    }

    pub(crate) async fn topic(&self, topic: &TopicName) -> Result<Option<TopicInfo>, Problem> {
        let topic = topic.clone();
        self.request("cannot describe the topic", move |it| it.admin.topic(&topic, it.timeout)).await
    }

    pub(crate) async fn topic_id(&self, topic: &TopicName) -> Result<Option<String>, Problem> {
        let topic = topic.clone();
        self.request("cannot describe the topic", move |it| it.inspector.topic_id(&topic, it.timeout)).await
    }

    /// Returns whether an existing topic has a write fence.
    pub(crate) async fn is_closed(&self, topic: &TopicName) -> Result<bool, Problem> {
        let (topic, what) = (topic.clone(), "cannot tell whether a migration has closed the topic");
        self.request(what, move |it| it.inspector.has_write_fence(&topic, it.timeout)).await
    }

    pub(crate) async fn settings(&self, topic: &TopicName) -> Result<BTreeMap<String, String>, Problem> {
        let topic = topic.clone();
        self.request("cannot read the topic's configs", move |it| it.admin.topic_settings(&topic, it.timeout))
            .await
    }

    pub(crate) async fn groups(&self) -> Result<Listing, Problem> {
        self.request("cannot list the groups", |it| it.inspector.groups(it.timeout)).await
    }

    /// Returns the protocol type of each group that is not a consumer group.
    pub(crate) async fn other_groups(&self) -> Result<BTreeMap<String, String>, Problem> {
        let what = "cannot list the groups that are not consumer groups";
        self.request(what, |it| it.inspector.other_groups(it.timeout)).await
    }

    pub(crate) async fn unlisted_groups(&self) -> Result<BTreeSet<String>, Problem> {
        self.request("cannot list the share and streams groups", |it| {
            it.inspector.unlisted_groups(it.timeout)
        })
        .await
    }

    pub(crate) async fn group(&self, group: &str) -> Result<BrokerGroup, Problem> {
        let what = format!("cannot describe the group {}", quoted(group));
        let group = group.to_owned();
        self.request(&what, move |it| it.inspector.group(&group, it.timeout)).await
    }

    /// Returns the reason why the brokers would reject a new topic, if they would.
    pub(crate) async fn validate(&self, topic: &NewTopic) -> Result<Option<String>, Problem> {
        let topic = topic.clone();
        self.request("cannot create the topic", move |it| {
            let validate = |topic: &NewTopic| it.migration.create_topic(topic, true, it.timeout);
            let result = match validate(&topic) {
                // Before Kafka 2.4 a request cannot leave the replication factor to the brokers.
                Err(error) if error.kind == FailureKind::Unsuited && topic.replication.is_none() => {
                    validate(&NewTopic { replication: Some(1), ..topic })
                }
                result => result,
            };
            match result {
                Err(error) if error.kind == FailureKind::Rejected => Ok(Some(error.reason)),
                result => result.map(|_| None),
            }
        })
        .await
    }

    /// Creates a topic, and waits until a broker reports it.
    pub(crate) async fn create(&self, topic: &NewTopic) -> Result<(), Problem> {
        let new = topic.clone();
        self.request("cannot create the topic", move |it| it.admin.create_topic(&new, it.timeout)).await?;
        self.await_reported("created the topic", async || Ok(self.topic(&topic.topic).await?.is_some())).await
    }

    /// Deletes a topic, and waits until a broker reports that.
    pub(crate) async fn delete(&self, topic: &TopicName) -> Result<(), Problem> {
        let name = topic.clone();
        self.request("cannot delete the topic", move |it| it.topic_admin()?.delete_topic(&name, it.timeout))
            .await?;
        self.await_reported("deleted the topic", async || Ok(self.topic(topic).await?.is_none())).await
    }

    /// Waits until the brokers show a change that their controller has acknowledged.
    pub(crate) async fn await_reported(
        &self,
        change: &str,
        is_reported: impl AsyncFn() -> Result<bool, Problem>,
    ) -> Result<(), Problem> {
        let appears = async {
            while !is_reported().await? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        tokio::time::timeout(self.timeout, appears).await.unwrap_or_else(|_| {
            let message = format!("cluster {} has {change}, but does not report that yet", self.cluster);
            Err(CommandError::Unavailable(message).into())
        })
    }

    pub(crate) async fn request<T: Send + 'static>(
        &self,
        what: &str,
        send: impl FnOnce(Client<'_>) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, Problem> {
        let (migration, cluster, timeout) = (Arc::clone(&self.client), self.cluster.clone(), self.timeout);
        let what = what.to_owned();
        let request = run_blocking(move || {
            let Some((admin, inspector)) = migration.admin().zip(migration.inspector()) else {
                return Err(CommandError::Refused(format!(
                    "cluster {cluster}: {what}: its engine does not offer this"
                )));
            };
            send(Client { migration: &*migration, admin, inspector, timeout })
                .map_err(|error| CommandError::Cluster { cluster, what, error })
        });
        self.breaker.call(async { Ok(request.await?) }).await
    }
}
