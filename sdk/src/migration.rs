//! Migrates topics between clusters while services keep producing and consuming. Needs the feature
//! `operator`.
//!
//! A migration is a record in the registry. [`Migrator`] runs its coordinator inside your process, so there
//! is no server to deploy. If the process dies, another one can [resume](Migrator::resume) the migration, and
//! so can `zmsctl`. Drains, failovers and the growth of a topic need `zmsctl`.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use zms_sdk::{
//!     ClusterName, TopicName,
//!     migration::{MigrationOptions, Migrator},
//!     registry::{ZooKeeper, ZooKeeperOptions},
//! };
//!
//! # async fn operator() -> Result<(), Box<dyn std::error::Error>> {
//! let registry = ZooKeeper::connect(ZooKeeperOptions::new("zk1:2181,zk2:2181")).await?;
//! let migrator = Migrator::new(Arc::new(registry));
//! let orders = TopicName::new("orders")?;
//!
//! // The migration runs until it ends or the handle is dropped.
//! let mut migration = migrator.start(&orders, MigrationOptions::to(ClusterName::new("b")?));
//! while let Some(progress) = migration.changed().await {
//!     println!("{} is in phase {}", progress.topic, progress.phase);
//!     progress.waits_for.iter().for_each(|blocker| println!("  waiting: {blocker}"));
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

#[doc(inline)]
pub use zms_core::migration::{
    Blocker, Cause, Check, CheckStatus, FenceKind, Mode, Phase, Remedy, Risk, SafetyOverrides,
};
use zms_sdk_client::registry::port::SharedRegistry;
use zms_sdk_operator::migration as inner;
#[doc(inline)]
pub use zms_sdk_operator::migration::{
    ClusterDrain, DrainProgress, MigrationError, MigrationHandle, MigrationOptions, MigrationOutcome,
    MigrationProgress, MigrationReport, Preflight, TopicDrain, TopicState,
};

use crate::TopicName;

/// Starts, resumes and aborts migrations. See the [module documentation](self) for an example.
///
/// Clones share their broker clients and their limits. It needs a tokio runtime.
#[derive(Debug, Clone)]
pub struct Migrator(pub(crate) inner::Migrator);

impl Migrator {
    /// Creates a migrator for a [`ZooKeeper`](crate::registry::ZooKeeper) registry in an `Arc`.
    pub fn new(registry: SharedRegistry) -> Self {
        Self(inner::Migrator::new(registry))
    }

    /// Runs the checks that precede a migration, and returns their results. Writes nothing. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn preflight(
        &self,
        topic: &TopicName,
        options: &MigrationOptions,
    ) -> Result<Preflight, MigrationError> {
        self.0.preflight(topic, options).await
    }

    /// Starts a migration and runs it to its end. [`MigrationHandle::end`] reports a refusal.
    ///
    /// The retry and dead-letter topics that the entries of the topic's groups name follow it. If one of them
    /// fails its checks, nothing starts, except in forced mode.
    pub fn start(&self, topic: &TopicName, options: MigrationOptions) -> MigrationHandle {
        self.0.start(topic, options)
    }

    /// Like [`start`](Self::start), for topics that share a group and must therefore migrate together. None
    /// starts unless all pass their checks. It resumes the topics that are already migrating to the target,
    /// and leaves out those that are there.
    pub fn start_together(&self, topics: &[TopicName], options: MigrationOptions) -> ClusterDrain {
        self.0.start_together(topics, options)
    }

    /// Resumes the topic's running migration, whichever process has started it. `overrides` apply to this run
    /// only.
    pub fn resume(&self, topic: &TopicName, overrides: SafetyOverrides) -> MigrationHandle {
        self.0.resume(topic, overrides)
    }

    /// Aborts the topic's running migration. After the cutover this is refused, so migrate the topic back
    /// instead.
    pub fn abort(&self, topic: &TopicName) -> MigrationHandle {
        self.0.abort(topic)
    }

    /// Returns the progress of the topic's current or latest migration, or `None` if it has had none. Cancel
    /// safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn status(&self, topic: &TopicName) -> Result<Option<MigrationProgress>, MigrationError> {
        self.0.status(topic).await
    }

    /// Returns the progress of every running migration. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn running(&self) -> Result<Vec<MigrationProgress>, MigrationError> {
        self.0.running().await
    }

    /// Returns the whole interface, for the project's own tests.
    #[doc(hidden)]
    pub fn inner(&self) -> &inner::Migrator {
        &self.0
    }
}
