//! Migrates topics between Kafka clusters while services keep producing and consuming.
//!
//! A migration is a record in the registry. Producers, consumers and a coordinator advance it by
//! compare-and-set. [`Migrator`] runs the coordinator inside your process, so there is no server to deploy.
//! If the process dies, another one can [resume](Migrator::resume) the migration, and several may run it at
//! once.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use zms_sdk::{
//!     ClusterName, TopicName,
//!     migration::{MigrationOptions, Migrator, Mode},
//!     registry::{ZooKeeper, ZooKeeperOptions},
//! };
//!
//! # async fn operator() -> Result<(), Box<dyn std::error::Error>> {
//! let registry = ZooKeeper::connect(ZooKeeperOptions::new("zk1:2181,zk2:2181")).await?;
//! let migrator = Migrator::new(Arc::new(registry));
//! let orders = TopicName::new("orders")?;
//! let options = MigrationOptions::to(ClusterName::new("b")?).mode(Mode::Ordered);
//!
//! // A dry run writes nothing.
//! let plan = migrator.plan(&orders, &options).await?;
//! plan.refusals.iter().for_each(|refusal| println!("cannot start: {refusal}"));
//! plan.warnings.iter().for_each(|warning| println!("warning: {warning}"));
//!
//! // The migration runs until it ends or the handle is dropped.
//! let mut migration = migrator.start(&orders, options);
//! while let Some(progress) = migration.changed().await {
//!     println!("{} is in phase {}", progress.topic, progress.phase);
//!     progress.waits_for.iter().for_each(|blocker| println!("  waiting: {blocker}"));
//!     for group in &progress.groups {
//!         println!("  group {} on {}, lag {:?}", group.name, group.cluster, group.behind);
//!     }
//! }
//! println!("{}", migration.end().await?);
//!
//! // Resume the migrations that an earlier process left unfinished.
//! for progress in migrator.running().await? {
//!     migrator.resume(&progress.topic, Default::default()).end().await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! | to | call |
//! |---|---|
//! | do a dry run | [`Migrator::preflight`], [`Migrator::plan`] |
//! | start a migration | [`Migrator::start`] |
//! | resume one, optionally with [`SafetyOverrides`] | [`Migrator::resume`] |
//! | abort one before the cutover | [`Migrator::abort`] |
//! | show progress | [`Migrator::status`], [`Migrator::running`] |
//! | check again that the target accepts writes and the consumers have followed | [`Migrator::verify`] |
//! | list finished migrations | [`Migrator::history`] |
//! | remove a write fence | [`Migrator::reopen`] |
//! | migrate all topics of a cluster | [`Migrator::drain_cluster`], [`Migrator::plan_drain`] |
//!
//! `docs/migration.md` explains the phases, and what to do when a migration stalls.

mod clusters;
mod copy;
mod drain;
mod driver;
mod error;
mod group_timer;
mod groups;
mod handle;
mod history;
mod inventory;
mod json;
mod options;
mod pause_timer;
mod preflight;
mod progress;
mod queries;
mod reader;
mod refusals;
mod reopen;
mod report;
mod standby;
mod target;
#[cfg(test)]
mod tests;
mod text;
mod verify;
mod wake;
mod write_fence;

use std::{
    num::NonZeroU64,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use tokio::{
    sync::{Semaphore, watch},
    time::Instant,
};
pub use zms_core::migration::{
    Acl, AclGrant, AclOperation, Blocker, Check, CheckStatus, CoordinatorConfig, FenceKind, GroupState,
    MigrationPlan, Mode, PastOutcome, Phase, Risk, SafetyOverrides, StoppedMigration, TopicAccess, Warning,
};
use zms_core::{
    metadata::{
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{Coordinator, History, Now, Record, Step, Task, Versioned},
};

use self::{
    clusters::Clusters,
    driver::Driver,
    groups::Groups,
    preflight::{Batch, Gate},
    reader::Reader,
};
pub use self::{
    drain::{ClusterDrain, DrainOptions, DrainProgress, TopicDrain, TopicPlan, TopicState},
    error::MigrationError,
    handle::MigrationHandle,
    history::PastMigration,
    inventory::Inventory,
    options::MigrationOptions,
    preflight::Preflight,
    progress::{AckStatus, ClientProgress, ClientRole, CopyProgress, GroupProgress, MigrationProgress},
    reopen::ReopenOutcome,
    report::{GroupCutover, MigrationOutcome, MigrationReport},
};
use crate::{
    engine::{Engines, migration::MigrationEngine},
    registry::port::SharedRegistry,
};

// Names of version 0.1.0.
#[doc(hidden)]
pub use self::{
    AckStatus as Answer, AclGrant as Right, AclOperation as Operation, Blocker as Obstacle,
    ClientRole as Role, CoordinatorConfig as Settings, GroupCutover as Followed, MigrationError as MoveError,
    MigrationHandle as Run, MigrationOptions as MoveOptions, MigrationOutcome as Ending,
    MigrationPlan as Survey, MigrationProgress as Progress, MigrationReport as Report, Migrator as Moves,
    PastMigration as PastMove, SafetyOverrides as Permits, TopicAccess as Access,
};

/// The maximum number of topics whose producers one process pauses at a time. A pause takes a few tenths of a
/// second, during which held records use buffer memory.
const FENCED: usize = 8;

/// Starts, resumes and inspects topic migrations. See the [module documentation](super) for an example.
///
/// Clones share their broker clients, caches and concurrency limits. Requires a tokio runtime.
#[derive(Debug, Clone)]
pub struct Migrator {
    shared: Arc<Shared>,
    copy_rate: Option<NonZeroU64>,
    verify_timeout: std::time::Duration,
}

/// The state that all migrations of a [`Migrator`](super::Migrator) and its clones share.
#[derive(Debug)]
struct Shared {
    registry: SharedRegistry,
    clusters: Clusters,
    groups: Groups,
    scans: inventory::ScanCache,
    fences: Arc<Semaphore>,
    copies: copy::CopyLimits,
    settings: CoordinatorConfig,
    begun: Instant,
}

impl Shared {
    /// Returns the current time for a coordinator step.
    fn now(&self) -> Now {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now { monotonic: self.begun.elapsed(), unix_ms: u64::try_from(unix.as_millis()).unwrap_or(u64::MAX) }
    }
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
        let engines = Engines::default().with_migration(zms_core::metadata::BrokerKind::Kafka, engine);
        Self::with_engines(registry, engines, settings)
    }

    /// Like [`with`](Self::with), for every kind of broker that has a [`MigrationEngine`] in `engines`.
    pub fn with_engines(registry: SharedRegistry, engines: Engines, settings: CoordinatorConfig) -> Self {
        let clusters = Clusters::new(Arc::clone(&registry), engines);
        let groups = Groups::new(Arc::clone(&registry));
        let fences = Arc::new(Semaphore::new(FENCED));
        Self {
            shared: Arc::new(Shared {
                registry,
                clusters,
                groups,
                scans: inventory::ScanCache::default(),
                fences,
                copies: copy::CopyLimits::new(),
                settings,
                begun: Instant::now(),
            }),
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

    /// Returns the refusals and warnings that [`start`](Self::start) would report. Writes nothing. Cancel
    /// safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn plan(
        &self,
        topic: &TopicName,
        wanted: &MigrationOptions,
    ) -> Result<MigrationPlan, MigrationError> {
        Ok(self.preflight(topic, wanted).await?.survey)
    }

    /// Runs the checks that precede a migration, and returns every result by name. Writes nothing. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn preflight(
        &self,
        topic: &TopicName,
        wanted: &MigrationOptions,
    ) -> Result<Preflight, MigrationError> {
        self.preflight_in(topic, wanted, &Batch::default()).await
    }

    async fn preflight_in(
        &self,
        topic: &TopicName,
        wanted: &MigrationOptions,
        batch: &Batch,
    ) -> Result<Preflight, MigrationError> {
        let coordinator = self
            .coordinator(topic, Task::Move(wanted.to_move()), SafetyOverrides::default())
            .copy_history(wanted.copies_history);
        let world = self.reader().read(topic).await?;
        Ok(preflight::run(&self.shared, topic, wanted, &coordinator, world, batch).await)
    }

    /// Starts a migration and runs it to its end. [`MigrationHandle::end`] reports a refusal.
    pub fn start(&self, topic: &TopicName, wanted: MigrationOptions) -> MigrationHandle {
        self.start_in(topic, wanted, Arc::default())
    }

    fn start_in(&self, topic: &TopicName, wanted: MigrationOptions, batch: Arc<Batch>) -> MigrationHandle {
        let task = Task::Move(wanted.to_move());
        let coordinator = self
            .coordinator(topic, task, wanted.permits.clone())
            .choosing_fence(wanted.fence)
            .copy_history(wanted.copies_history);
        let (results, preflight) = watch::channel(None);
        let gate = Gate { options: wanted, batch, results };
        let driver =
            |progress| Driver::new(Arc::clone(&self.shared), topic, coordinator, progress).gated(gate);
        MigrationHandle::begin(self, topic, driver).with_preflight(preflight)
    }

    /// Resumes the topic's running migration, whichever process started it. `overrides` apply to this run
    /// only.
    pub fn resume(&self, topic: &TopicName, permits: SafetyOverrides) -> MigrationHandle {
        self.run(topic, Task::Resume, permits)
    }

    /// Like [`resume`](Self::resume), but `groups` switch without start offsets on the target. Use it when the target refuses
    /// access to those groups. A consumer that has no offset there starts by its own reset policy.
    pub fn resume_without_offsets(
        &self,
        topic: &TopicName,
        permits: SafetyOverrides,
        groups: Vec<GroupName>,
    ) -> MigrationHandle {
        let coordinator = self.coordinator(topic, Task::Resume, permits).without_offsets(groups);
        MigrationHandle::begin(self, topic, |progress| {
            Driver::new(Arc::clone(&self.shared), topic, coordinator, progress)
        })
    }

    /// Aborts the topic's running migration. This is refused after the cutover; migrate the topic back
    /// instead.
    pub fn abort(&self, topic: &TopicName) -> MigrationHandle {
        self.run(topic, Task::Abort, SafetyOverrides::default())
    }

    /// Returns the progress of the topic's current or latest migration, or `None` if it was never migrated.
    /// Writes nothing. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn status(&self, topic: &TopicName) -> Result<Option<MigrationProgress>, MigrationError> {
        let mut world = self.reader().read(topic).await?;
        let was_never_moved = world.current().is_none_or(|record| record.value.id.is_empty());
        if was_never_moved && !world.unreadable.contains_key(&path::migration(topic)) {
            return Ok(None);
        }
        let mut coordinator =
            self.coordinator(topic, Task::Resume, SafetyOverrides::default()).without_copier();
        loop {
            match coordinator.step(self.shared.now(), &world) {
                Step::Look(facts) => {
                    queries::look_up(&self.shared.clusters, topic, facts, &mut coordinator, &mut world).await;
                }
                step => return Ok(Some(MigrationProgress::new(topic, &world, &step))),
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
        Ok(history::moves(&record.value, &history.unwrap_or_default()))
    }

    /// Migrates every topic of a cluster to another cluster, several at a time.
    pub fn drain_cluster(&self, from: &ClusterName, options: DrainOptions) -> ClusterDrain {
        ClusterDrain::begin(self.clone(), from.clone(), options)
    }

    /// Returns the dry run of [`drain_cluster`](Self::drain_cluster), sorted by topic. Writes nothing. Cancel
    /// safe.
    ///
    /// # Errors
    /// Fails if the cluster's topics cannot be listed, or the registry is unavailable.
    pub async fn plan_drain(
        &self,
        from: &ClusterName,
        each: &MigrationOptions,
    ) -> Result<Vec<TopicPlan>, MigrationError> {
        Ok(self.preflight_drain(from, each).await?.into_iter().map(|(plan, _)| plan).collect())
    }

    /// Like [`plan_drain`](Self::plan_drain), with the results of each topic's checks. Cancel safe.
    ///
    /// # Errors
    /// The same as those of `plan_drain`.
    pub async fn preflight_drain(
        &self,
        from: &ClusterName,
        each: &MigrationOptions,
    ) -> Result<Vec<(TopicPlan, Preflight)>, MigrationError> {
        drain::plan(self, from, each).await
    }

    /// Compares a cluster's topics and groups with the registry. A drain migrates only registered topics, so call this
    /// before you switch a cluster off. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`]. Broker failures are in [`Inventory::unknown`].
    pub async fn inventory(&self, cluster: &ClusterName) -> Result<Inventory, MigrationError> {
        inventory::read(self, cluster).await
    }

    fn run(&self, topic: &TopicName, task: Task, permits: SafetyOverrides) -> MigrationHandle {
        let coordinator = self.coordinator(topic, task, permits);
        MigrationHandle::begin(self, topic, |progress| {
            Driver::new(Arc::clone(&self.shared), topic, coordinator, progress)
        })
    }

    fn coordinator(&self, topic: &TopicName, task: Task, permits: SafetyOverrides) -> Coordinator {
        Coordinator::new(topic.clone(), task, self.shared.settings.clone())
            .with(permits)
            .choosing_fence(None)
            .with_copier(self.copy_rate)
    }

    fn reader(&self) -> Reader<'_> {
        Reader::new(&self.shared.registry, &self.shared.groups, None)
    }

    async fn record(&self, topic: &TopicName) -> Result<Option<Versioned<Record>>, MigrationError> {
        let path = path::migration(topic);
        let Some(node) = self.shared.registry.read(&path).await? else { return Ok(None) };
        Ok(Record::parse(&path, &node.data)?.map(|record| Versioned::new(record, node.version)))
    }
}
