//! The entry point of the operator API.

use std::{collections::BTreeMap, convert::Infallible, num::NonZeroU64, sync::Arc, time::Duration};

use tokio::sync::watch;
use zms_core::{
    metadata::{
        BrokerKind,
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{
        Coordinator, CoordinatorConfig, History, MigrationPlan, Record, SafetyOverrides, Step, Task,
        Versioned,
    },
};
use zms_sdk_client::{
    engine::{Engines, migration::MigrationEngine},
    registry::port::SharedRegistry,
};

use super::{
    action::Action,
    drain::{self, DrainOptions, Selection, TopicPlan},
    error::MigrationError,
    handle::MigrationHandle,
    history::{self, PastMigration},
    inventory::{self, Inventory},
    open_source,
    options::MigrationOptions,
    preflight::{self, DrainCache, Preflight},
    presence::{self, Presence, Subject},
    progress::MigrationProgress,
    queries,
    reader::Reader,
    scheduler::ClusterDrain,
    shared::Shared,
    verify,
};

/// Starts, resumes and inspects topic migrations.
///
/// Clones share their broker clients, caches and concurrency limits. Requires a tokio runtime.
#[derive(Debug, Clone)]
pub struct Migrator {
    pub(super) shared: Arc<Shared>,
    copy_rate: Option<NonZeroU64>,
    pub(super) verify_timeout: Duration,
}

impl Migrator {
    /// Creates a migrator for the topics in `registry`, with the default configuration.
    pub fn new(registry: SharedRegistry) -> Self {
        Self::with(registry, CoordinatorConfig::default())
    }

    /// Creates a migrator with a custom name and waiting times.
    pub fn with(registry: SharedRegistry, settings: CoordinatorConfig) -> Self {
        Self::with_engines(registry, Engines::default(), settings)
    }

    /// Like [`with`](Self::with), with another engine for Kafka clusters.
    pub fn on(
        registry: SharedRegistry,
        engine: Arc<dyn MigrationEngine>,
        settings: CoordinatorConfig,
    ) -> Self {
        let engines = Engines::default().with_migration(BrokerKind::Kafka, engine);
        Self::with_engines(registry, engines, settings)
    }

    /// Like [`with`](Self::with), for every kind of broker that has a [`MigrationEngine`] in `engines`.
    pub fn with_engines(registry: SharedRegistry, engines: Engines, settings: CoordinatorConfig) -> Self {
        Self {
            shared: Arc::new(Shared::new(registry, engines, settings)),
            verify_timeout: verify::DEFAULT_TIMEOUT,
            copy_rate: None,
        }
    }

    /// Limits the combined rate of the history copies that this migrator starts or resumes, counting keys,
    /// values and headers before compression. With `None`, the default, a new copy is unlimited and a resumed
    /// one keeps its limit. The limit does not apply while producers are paused.
    #[must_use]
    pub fn copy_rate(mut self, bytes_per_second: Option<NonZeroU64>) -> Self {
        self.copy_rate = bytes_per_second;
        self
    }

    /// Sets how long the checks and the states of plain groups wait for one fact from the brokers.
    #[must_use]
    pub fn waiting(mut self, wait: Duration) -> Self {
        Arc::make_mut(&mut self.shared).wait = wait;
        self
    }

    /// Sets the command that the registry shows while this migrator runs a migration. It must hold no secret.
    #[must_use]
    pub fn run_by(mut self, command: &str) -> Self {
        Arc::make_mut(&mut self.shared).presence = Presence::running(command);
        self
    }

    /// Shows this process as running `subject`, until the future is dropped.
    pub async fn show_presence(&self, subject: Subject<'_>) -> Infallible {
        let own = watch::Sender::new(Some(self.shared.presence.clone()));
        presence::keep(&self.shared.registry, subject, own.subscribe()).await
    }

    /// Returns the refusals and warnings that [`start`](Self::start) would report. Writes nothing. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn plan(
        &self,
        topic: &TopicName,
        options: &MigrationOptions,
    ) -> Result<MigrationPlan, MigrationError> {
        Ok(self.preflight(topic, options).await?.survey)
    }

    /// Runs the checks that precede a migration, and returns every result by name. Writes nothing. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn preflight(
        &self,
        topic: &TopicName,
        options: &MigrationOptions,
    ) -> Result<Preflight, MigrationError> {
        let mut preflight = Box::pin(self.preflight_alone(topic, options)).await?;
        for check in Box::pin(self.check_followers(topic, options)).await? {
            preflight.push(check, options);
        }
        Ok(preflight)
    }

    /// Like [`preflight`](Self::preflight), for a caller that checks the retry and dead-letter topics itself.
    ///
    /// # Errors
    /// Fails if a request to the registry fails, or a node that it needs cannot be read.
    pub async fn preflight_alone(
        &self,
        topic: &TopicName,
        options: &MigrationOptions,
    ) -> Result<Preflight, MigrationError> {
        match self.preflight_of_join(topic, options).await {
            Some(preflight) => Ok(preflight),
            None => self.preflight_in(topic, options, &DrainCache::default()).await,
        }
    }

    /// Returns a migrator with clients of its own, which serve only one dry run.
    pub(super) fn for_dry_run(&self) -> Self {
        let Shared { registry, clusters, settings, wait, .. } = &*self.shared;
        let mut shared = Shared::new(Arc::clone(registry), clusters.engines.clone(), settings.clone());
        shared.clusters.is_dry_run = true;
        shared.wait = *wait;
        Self { shared: Arc::new(shared), ..self.clone() }
    }

    pub(super) async fn preflight_in(
        &self,
        topic: &TopicName,
        options: &MigrationOptions,
        batch: &DrainCache,
    ) -> Result<Preflight, MigrationError> {
        let coordinator = self
            .coordinator(topic, Task::Move(options.to_request()), SafetyOverrides::default())
            .copy_history(options.copies_history);
        let mut state = self.reader().read(topic).await?;
        Ok(preflight::run(&self.shared, topic, options, &coordinator, &mut state, batch).await)
    }

    /// Starts a migration and runs it to its end. [`MigrationHandle::end`] reports a refusal.
    ///
    /// The retry and dead-letter topics that the entries of the topic's groups name start at its cutover, and
    /// the run waits for them. If one of them fails its checks, nothing starts, except in forced mode. The
    /// run fails if one stays behind all the same. Starting such a topic again for the same target succeeds.
    pub fn start(&self, topic: &TopicName, options: MigrationOptions) -> MigrationHandle {
        self.run_with_followers(topic, Action::Start(Box::new(options)))
    }

    /// Resumes the topic's running migration, whichever process started it, and moves its retry and
    /// dead-letter topics like [`start`](Self::start). `overrides` apply to this run only.
    pub fn resume(&self, topic: &TopicName, overrides: SafetyOverrides) -> MigrationHandle {
        self.resume_without_offsets(topic, overrides, Vec::new())
    }

    /// Like [`resume`](Self::resume), but `groups` switch without start offsets on the target. Use it when the target refuses
    /// access to those groups. A consumer that has no offset there starts by its own reset policy.
    pub fn resume_without_offsets(
        &self,
        topic: &TopicName,
        overrides: SafetyOverrides,
        groups: Vec<GroupName>,
    ) -> MigrationHandle {
        self.run_with_followers(topic, Action::Resume(overrides, groups))
    }

    /// Aborts the topic's running migration. This is refused after the cutover; migrate the topic back instead.
    pub fn abort(&self, topic: &TopicName) -> MigrationHandle {
        self.run_alone(topic, Action::Abort, Arc::default())
    }

    /// Returns the progress of the topic's current or latest migration, or `None` if it was never migrated.
    /// Writes nothing. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn status(&self, topic: &TopicName) -> Result<Option<MigrationProgress>, MigrationError> {
        let mut state = self.reader().read(topic).await?;
        let was_never_migrated = state.migration().is_none_or(|record| record.id.is_empty());
        if was_never_migrated && !state.unreadable.contains_key(&path::migration(topic)) {
            return Ok(None);
        }
        let mut coordinator =
            self.coordinator(topic, Task::Resume, SafetyOverrides::default()).without_copier();
        loop {
            match coordinator.step(self.shared.now(), &state) {
                Step::Look(queries) => {
                    queries::look_up(&self.shared.clusters, topic, queries, &mut coordinator, &mut state)
                        .await;
                }
                mut step => {
                    open_source::add_address(&self.shared, &state, &mut step).await;
                    open_source::add_last_write(&self.shared, topic, &mut step).await?;
                    return Ok(Some(MigrationProgress::new(topic, &state, &step)));
                }
            }
        }
    }

    /// Returns the progress of every running migration. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn running(&self) -> Result<Vec<MigrationProgress>, MigrationError> {
        let mut found = Vec::new();
        for name in self.shared.registry.children(path::MIGRATIONS).await?.unwrap_or_default() {
            let Ok(topic) = TopicName::new(&name) else { continue };
            let is_idle = match self.record(&topic).await {
                Ok(record) => record.is_some_and(|record| !record.value.is_running()),
                // The status reports the parse error, without hiding the other topics.
                Err(MigrationError::Unreadable(_)) => false,
                Err(error) => return Err(error),
            };
            if !is_idle {
                found.extend(self.status(&topic).await?);
            }
        }
        Ok(found)
    }

    /// Returns the topic's last twelve finished migrations, oldest first. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`], [`MigrationError::Unreadable`].
    pub async fn history(&self, topic: &TopicName) -> Result<Vec<PastMigration>, MigrationError> {
        let Some(record) = self.record(topic).await? else { return Ok(Vec::new()) };
        let path = path::migration_history(topic);
        let node = self.shared.registry.read(&path).await?;
        // The history only adds cluster names, so a parse error is ignored.
        let history = node.and_then(|node| History::parse(&path, &node.data).ok().flatten());
        Ok(history::past_migrations(&record.value, &history.unwrap_or_default()))
    }

    /// Migrates every topic of a cluster to another cluster, several at a time.
    pub fn drain_cluster(&self, from: &ClusterName, options: DrainOptions) -> ClusterDrain {
        ClusterDrain::begin(self, Selection::Cluster(from.clone()), options)
    }

    /// Migrates the named topics like [`drain_cluster`](Self::drain_cluster), and resumes those that are already migrating
    /// to the target. Topics that are on the target are left out. The retry and dead-letter topics of their
    /// groups follow them, and come last in the progress.
    ///
    /// Topics that share a group must migrate in one call: [`start`](Self::start) refuses one of them alone. None of them
    /// starts unless all pass their preflight checks, and so do their retry and dead-letter topics.
    pub fn start_together(&self, topics: &[TopicName], options: MigrationOptions) -> ClusterDrain {
        ClusterDrain::begin(self, Selection::Topics(topics.to_vec()), DrainOptions::new(options))
    }

    /// Returns the dry run of [`start_together`](Self::start_together), with the results of each topic's checks. Writes
    /// nothing. Cancel safe.
    ///
    /// # Errors
    /// Fails if the topics cannot be listed, or the registry is unavailable.
    pub async fn preflight_together(
        &self,
        topics: &[TopicName],
        options: &MigrationOptions,
    ) -> Result<Vec<(TopicPlan, Preflight)>, MigrationError> {
        drain::plan(self, &Selection::Topics(topics.to_vec()), options).await
    }

    /// Like [`start_together`](Self::start_together), with a target for each topic in place of that of the
    /// options.
    pub fn start_each(
        &self,
        targets: BTreeMap<TopicName, ClusterName>,
        options: DrainOptions,
    ) -> ClusterDrain {
        ClusterDrain::begin(self, Selection::Targets(targets), options)
    }

    /// Returns the dry run of [`start_each`](Self::start_each). Writes nothing. Cancel safe.
    ///
    /// # Errors
    /// Fails if the topics cannot be listed, or the registry is unavailable.
    pub async fn preflight_each(
        &self,
        targets: BTreeMap<TopicName, ClusterName>,
        options: &MigrationOptions,
    ) -> Result<Vec<(TopicPlan, Preflight)>, MigrationError> {
        drain::plan(self, &Selection::Targets(targets), options).await
    }

    /// Returns the dry run of [`drain_cluster`](Self::drain_cluster) with each topic's checks, sorted by
    /// topic. Writes nothing. Cancel safe.
    ///
    /// # Errors
    /// Fails if the cluster's topics cannot be listed, or the registry is unavailable.
    pub async fn preflight_drain(
        &self,
        from: &ClusterName,
        each: &MigrationOptions,
    ) -> Result<Vec<(TopicPlan, Preflight)>, MigrationError> {
        drain::plan(self, &Selection::Cluster(from.clone()), each).await
    }

    /// Compares a cluster's topics and groups with the registry. A drain migrates only registered topics, so call this
    /// before you switch a cluster off. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`]. Broker failures are in [`Inventory::unknown`].
    pub async fn inventory(&self, cluster: &ClusterName) -> Result<Inventory, MigrationError> {
        inventory::read(self, cluster).await
    }

    pub(super) fn coordinator(
        &self,
        topic: &TopicName,
        task: Task,
        overrides: SafetyOverrides,
    ) -> Coordinator {
        Coordinator::new(topic.clone(), task, self.shared.settings.clone())
            .with(overrides)
            .choosing_fence(None)
            .with_copier(self.copy_rate)
    }

    pub(super) fn reader(&self) -> Reader<'_> {
        Reader::new(&self.shared.registry, &self.shared.groups, None)
    }

    pub(super) async fn record(
        &self,
        topic: &TopicName,
    ) -> Result<Option<Versioned<Record>>, MigrationError> {
        let path = path::migration(topic);
        let Some(node) = self.shared.registry.read(&path).await? else { return Ok(None) };
        Ok(Record::parse(&path, &node.data)?.map(|record| Versioned::new(record, node.version)))
    }
}
