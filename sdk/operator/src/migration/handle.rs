//! The handle to a running migration.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::{sync::watch, task::JoinHandle, time::timeout};
use zms_core::{metadata::name::TopicName, migration::Record};

use super::{
    error::MigrationError, migrator::Migrator, preflight::Preflight, progress::MigrationProgress,
    report::MigrationReport, scheduler::DrainProgress,
};

/// A handle to a migration that runs as a task on the current tokio runtime.
///
/// Dropping the handle stops the task and leaves the migration in its current phase. Paused producers resume
/// by themselves after the hold limit, except in [`Phase::Cut`](super::Phase::Cut). Resume the migration
/// soon, since its clients stay connected to both clusters.
#[derive(Debug)]
#[must_use = "dropping the handle stops the migration"]
pub struct MigrationHandle {
    migrator: Migrator,
    topic: TopicName,
    progress: watch::Receiver<MigrationProgress>,
    preflight: watch::Receiver<Option<Preflight>>,
    pub(super) cutover: watch::Receiver<bool>,
    followers: Followers,
    task: JoinHandle<Result<MigrationReport, MigrationError>>,
}

/// The progress of the retry and dead-letter topics, once they have started.
type Followers = Arc<OnceLock<watch::Receiver<DrainProgress>>>;

/// The channels through which a run reports to its handle.
pub(super) struct Updates {
    pub(super) progress: watch::Sender<MigrationProgress>,
    pub(super) preflight: watch::Sender<Option<Preflight>>,
    /// Becomes `true` at the cutover.
    pub(super) cutover: watch::Sender<bool>,
    pub(super) followers: Followers,
}

impl MigrationHandle {
    pub(super) fn spawn<F>(
        migrator: &Migrator,
        topic: &TopicName,
        run: impl FnOnce(Migrator, TopicName, Updates) -> F,
    ) -> Self
    where
        F: Future<Output = Result<MigrationReport, MigrationError>> + Send + 'static,
    {
        let updates = Updates {
            progress: watch::Sender::new(MigrationProgress::of(topic, None)),
            preflight: watch::Sender::new(None),
            cutover: watch::Sender::new(false),
            followers: Followers::default(),
        };
        Self {
            migrator: migrator.clone(),
            topic: topic.clone(),
            progress: updates.progress.subscribe(),
            preflight: updates.preflight.subscribe(),
            cutover: updates.cutover.subscribe(),
            followers: Arc::clone(&updates.followers),
            task: tokio::spawn(run(migrator.clone(), topic.clone(), updates)),
        }
    }

    /// Returns the results of the preflight checks once they have run. A run that resumes or aborts has none.
    pub fn preflight(&self) -> Option<Preflight> {
        self.preflight.borrow().clone()
    }

    pub(super) fn is_finished(&self) -> bool {
        self.task.is_finished()
    }

    /// Returns the current progress.
    pub fn progress(&self) -> MigrationProgress {
        self.progress.borrow().clone()
    }

    /// Waits for the progress to change, and returns the latest value. Returns `None` once the run has ended.
    /// Cancel safe.
    pub async fn changed(&mut self) -> Option<MigrationProgress> {
        self.progress.changed().await.ok()?;
        Some(self.progress.borrow_and_update().clone())
    }

    /// Waits for the run to end. Dropping the future stops the run.
    ///
    /// # Errors
    /// Fails if the migration could not be started or completed. With [`MigrationError::Unverified`] the
    /// topic has migrated.
    pub async fn end(mut self) -> Result<MigrationReport, MigrationError> {
        let ended = (&mut self.task).await;
        ended.unwrap_or_else(|error| Err(MigrationError::BrokeOff(error.to_string())))
    }

    /// Stops the run, and returns the phase, mode and clusters that it left in the registry, without groups
    /// and clients. The run is stopped even if this fails. If a retry or dead-letter topic has paused its
    /// producers, the call first waits up to 10 s for that pause to end.
    ///
    /// # Errors
    /// [`MigrationError::Registry`], [`MigrationError::Unreadable`].
    pub async fn stop(mut self) -> Result<MigrationProgress, MigrationError> {
        if let Some(mut followers) = self.followers.get().cloned() {
            let limit = Duration::from_millis(Record::DEFAULT_HOLD_LIMIT_MS);
            drop(timeout(limit, followers.wait_for(|it| !it.pauses_producers())).await);
        }
        self.task.abort();
        // Wait for the task, so that its last write is ordered before the read.
        let _ended = (&mut self.task).await;
        let record = self.migrator.record(&self.topic).await?;
        Ok(MigrationProgress::of(&self.topic, record.as_ref().map(|record| &record.value)))
    }
}

impl Drop for MigrationHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}
