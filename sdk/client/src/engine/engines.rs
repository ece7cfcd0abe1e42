//! Selects the engine for a cluster by its broker kind.

use std::{sync::Arc, time::Duration};

use zms_core::{
    consumer::assignor::GroupDescription,
    metadata::{
        BrokerKind, ChangeId, ClusterMeta, ClusterSpec,
        name::{ClusterName, TopicName},
    },
    routing::resolve::{BROKER_KIND_PROPERTY, ClusterFault, PRODUCER_EXPIRATION_PROPERTY, resolve_cluster},
};

use super::{
    admin::ClusterAdmin,
    consumer::{AssignmentListener, ConsumerClient},
    failure::EngineError,
    migration::{HistoryCopier, MigrationClient, MigrationEngine},
    open::{ConsumerSpec, Engine, OpenError, ProducerSpec},
    partitioner::Partitioner,
    producer::ProducerClient,
};
use crate::{
    config::{client_properties::ClientProperties, secret_policy::SecretPolicy},
    registry::port::SharedRegistry,
    trace::note_broker_kind,
};

/// The engine for each kind of broker. The default supports Kafka, and `RocketMQ` with the feature `rocketmq`.
///
/// A cluster's registry entry names its [`BrokerKind`]. `Engines` is itself an [`Engine`] and a [`MigrationEngine`] that forwards
/// each call to the engine of that kind. Pass it to [`ZmsBuilder::engines`](crate::ZmsBuilder::engines) and
/// the operator's `Migrator::with_engines`.
///
/// Properties from the registry are checked against the same allow-list for every kind. Properties set on a handle or a
/// subscription apply to all clusters, so every engine must accept them.
///
/// A client gets local secrets only where `ZMS_SECRETS_ALLOW` and `ZMS_SECRETS_HOSTS` allow that.
#[derive(Debug, Clone)]
pub struct Engines {
    clients: EngineTable<dyn Engine>,
    migrations: EngineTable<dyn MigrationEngine>,
    pub(crate) secrets: SecretPolicy,
}

impl Engines {
    pub(crate) fn empty() -> Self {
        Self {
            clients: EngineTable(Vec::new()),
            migrations: EngineTable(Vec::new()),
            secrets: SecretPolicy::from_environment(),
        }
    }

    /// Sets the engine that opens producers, consumers and admin clients for clusters of `kind`.
    #[must_use]
    pub fn with(mut self, kind: BrokerKind, engine: Arc<dyn Engine>) -> Self {
        self.clients.insert(kind, engine);
        self
    }

    /// Sets the engine that migrates topics from and to clusters of `kind`.
    #[must_use]
    pub fn with_migration(mut self, kind: BrokerKind, engine: Arc<dyn MigrationEngine>) -> Self {
        self.migrations.insert(kind, engine);
        self
    }

    /// Sets the files and variables that an entry may refer to, in place of those in `ZMS_SECRETS_ALLOW`.
    #[must_use]
    pub fn allow_secrets(mut self, allowed: Vec<String>) -> Self {
        self.secrets.allowed = allowed;
        self
    }

    /// Lets the engines keep state in `registry`, as that of `RocketMQ` does with the layout of each topic.
    #[must_use]
    pub fn using(mut self, registry: &SharedRegistry) -> Self {
        for (_, engine) in &mut self.clients.0 {
            *engine = engine.with_registry(registry).unwrap_or_else(|| Arc::clone(engine));
        }
        for (_, engine) in &mut self.migrations.0 {
            *engine = engine.with_registry(registry).unwrap_or_else(|| Arc::clone(engine));
        }
        self
    }

    /// Converts a cluster's registry entry to a spec that `self` can open.
    ///
    /// # Errors
    /// [`ClusterFault`] if the entry is invalid or its broker kind has no [`Engine`].
    pub fn resolve(&self, name: &ClusterName, meta: &ClusterMeta) -> Result<ClusterSpec, ClusterFault> {
        Ok(resolve_cluster(name, meta, ChangeId::default(), &self.kinds())?.spec)
    }

    /// Returns the kinds that have an [`Engine`].
    pub(crate) fn kinds(&self) -> Vec<BrokerKind> {
        self.clients.kinds()
    }

    /// Returns the kinds that have a [`MigrationEngine`].
    pub fn migration_kinds(&self) -> Vec<BrokerKind> {
        self.migrations.kinds()
    }

    /// Returns the name of a cluster's kind of broker.
    pub fn kind_name(cluster: &ClusterSpec) -> String {
        kind_of(cluster).to_ascii_lowercase()
    }

    /// Returns whether two clusters have the same kind of broker.
    pub fn have_same_kind(one: &ClusterSpec, other: &ClusterSpec) -> bool {
        kind_of(one).eq_ignore_ascii_case(kind_of(other))
    }

    /// Returns the engine and its spec for a client that the secret policy permits.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn select<'a, E: ?Sized>(
        &self,
        table: &'a EngineTable<E>,
        cluster: &ClusterSpec,
        own: &[(String, String)],
    ) -> Result<(&'a E, ClusterSpec), OpenError> {
        let name = || cluster.name.to_string();
        let client = ClientProperties::new(cluster, own);
        self.secrets.check(&client).map_err(|reason| OpenError::NotAllowed { cluster: name(), reason })?;
        client.check_address_protocols().map_err(|reason| OpenError::Config { cluster: name(), reason })?;
        note_broker_kind(cluster.name.as_arc(), kind_of(cluster));
        table.select(client.into_cluster())
    }

    fn for_consumer(&self, spec: &ConsumerSpec) -> Result<(&dyn Engine, ConsumerSpec), OpenError> {
        let (engine, cluster) = self.select(&self.clients, &spec.cluster, &spec.properties)?;
        Ok((engine, ConsumerSpec { cluster: Arc::new(cluster), ..spec.clone() }))
    }
}

impl Engine for Engines {
    fn open_producer(&self, spec: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError> {
        let (engine, cluster) = self.select(&self.clients, &spec.cluster, &spec.properties)?;
        engine.open_producer(&ProducerSpec { cluster: Arc::new(cluster), ..spec.clone() })
    }

    fn open_producer_with_partitioner(
        &self,
        spec: &ProducerSpec,
        partitioner: Partitioner,
    ) -> Result<Arc<dyn ProducerClient>, OpenError> {
        let (engine, cluster) = self.select(&self.clients, &spec.cluster, &spec.properties)?;
        let spec = ProducerSpec { cluster: Arc::new(cluster), ..spec.clone() };
        engine.open_producer_with_partitioner(&spec, partitioner)
    }

    fn open_consumer(
        &self,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
    ) -> Result<Box<dyn ConsumerClient>, OpenError> {
        let (engine, spec) = self.for_consumer(spec)?;
        engine.open_consumer(&spec, listener)
    }

    fn check_producer_properties(&self, properties: &[(String, String)]) -> Result<(), String> {
        self.clients.0.iter().try_for_each(|(_, engine)| engine.check_producer_properties(properties))
    }

    fn check_consumer_properties(&self, properties: &[(String, String)]) -> Result<(), String> {
        self.clients.0.iter().try_for_each(|(_, engine)| engine.check_consumer_properties(properties))
    }

    fn missing_feature(&self, property: &str, value: &str) -> Option<&'static str> {
        self.clients.0.iter().find_map(|(_, engine)| engine.missing_feature(property, value))
    }

    fn probe_consumer(&self, spec: &ConsumerSpec, timeout: Duration) -> Result<(), EngineError> {
        let (engine, spec) = self.for_consumer(spec).map_err(OpenError::into_unsuited)?;
        engine.probe_consumer(&spec, timeout)
    }

    fn describe_group(
        &self,
        spec: &ConsumerSpec,
        timeout: Duration,
    ) -> Result<Option<GroupDescription>, EngineError> {
        let (engine, spec) = self.for_consumer(spec).map_err(OpenError::into_unsuited)?;
        engine.describe_group(&spec, timeout)
    }

    fn open_admin(&self, cluster: &ClusterSpec) -> Result<Arc<dyn ClusterAdmin>, OpenError> {
        let (engine, cluster) = self.select(&self.clients, cluster, &[])?;
        engine.open_admin(&cluster)
    }

    fn with_registry(&self, registry: &SharedRegistry) -> Option<Arc<dyn Engine>> {
        Some(Arc::new(self.clone().using(registry)))
    }
}

impl MigrationEngine for Engines {
    fn open_for_moves(&self, cluster: &ClusterSpec) -> Result<Arc<dyn MigrationClient>, OpenError> {
        let (engine, cluster) = self.select(&self.migrations, cluster, &[])?;
        engine.open_for_moves(&cluster)
    }

    fn with_registry(&self, registry: &SharedRegistry) -> Option<Arc<dyn MigrationEngine>> {
        Some(Arc::new(self.clone().using(registry)))
    }

    /// A copier uses one engine for both clusters, so there is none between different kinds.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn history_copier(
        &self,
        topic: &TopicName,
        source: &ClusterSpec,
        target: &ClusterSpec,
    ) -> Result<Option<Box<dyn HistoryCopier>>, OpenError> {
        if !Self::have_same_kind(source, target) {
            return Ok(None);
        }
        let (engine, source) = self.select(&self.migrations, source, &[])?;
        engine.history_copier(topic, &source, &self.select(&self.migrations, target, &[])?.1)
    }
}

/// Engines by broker kind. Kinds are compared without case, as in the registry.
#[derive(Debug)]
struct EngineTable<E: ?Sized>(Vec<(BrokerKind, Arc<E>)>);

impl<E: ?Sized> EngineTable<E> {
    fn insert(&mut self, kind: BrokerKind, engine: Arc<E>) {
        self.0.retain(|(other, _)| !other.as_str().eq_ignore_ascii_case(kind.as_str()));
        self.0.push((kind, engine));
    }

    fn kinds(&self) -> Vec<BrokerKind> {
        self.0.iter().map(|(kind, _)| kind.clone()).collect()
    }

    /// Returns the cluster's engine, and the spec to pass to it.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn select(&self, mut cluster: ClusterSpec) -> Result<(&E, ClusterSpec), OpenError> {
        let kind = kind_of(&cluster);
        let Some((_, engine)) = self.0.iter().find(|(other, _)| other.as_str().eq_ignore_ascii_case(kind))
        else {
            let reason = format!("no engine is registered for broker type {kind}");
            return Err(OpenError::Config { cluster: cluster.name.to_string(), reason });
        };
        cluster.properties.remove(BROKER_KIND_PROPERTY);
        cluster.properties.remove(PRODUCER_EXPIRATION_PROPERTY);
        Ok((engine, cluster))
    }
}

impl<E: ?Sized> Clone for EngineTable<E> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

fn kind_of(cluster: &ClusterSpec) -> &str {
    cluster.properties.get(BROKER_KIND_PROPERTY).map_or("kafka", String::as_str)
}
