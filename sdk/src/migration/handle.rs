//! A move as it is seen through.

use tokio::{sync::watch, task::JoinHandle};
use zms_core::metadata::name::TopicName;

use super::{MigrationError, MigrationProgress, MigrationReport, Migrator, Preflight, driver::Driver};

/// A run of a move: it goes on by itself, on the runtime that it was begun on.
///
/// Dropping it stops the run at once and leaves the move as it is, which harms nobody: senders that hold go on by
/// themselves. Resume it soon all the same, as the move costs its clients a second connection.
#[derive(Debug)]
#[must_use = "the run ends when it is dropped"]
pub struct MigrationHandle {
    moves: Migrator,
    topic: TopicName,
    progress: watch::Receiver<MigrationProgress>,
    preflight: Option<watch::Receiver<Option<Preflight>>>,
    task: JoinHandle<Result<MigrationReport, MigrationError>>,
}

impl MigrationHandle {
    pub(super) fn begin(
        moves: &Migrator,
        topic: &TopicName,
        driver: impl FnOnce(watch::Sender<MigrationProgress>) -> Driver,
    ) -> Self {
        let (told, progress) = watch::channel(MigrationProgress::of(topic, None));
        let task = tokio::spawn(driver(told).run_verified(moves.clone()));
        Self { moves: moves.clone(), topic: topic.clone(), progress, preflight: None, task }
    }

    pub(super) fn with_preflight(mut self, results: watch::Receiver<Option<Preflight>>) -> Self {
        self.preflight = Some(results);
        self
    }

    /// Returns the results of the preflight checks once they have run. A run that resumes or aborts has none.
    pub fn preflight(&self) -> Option<Preflight> {
        self.preflight.as_ref()?.borrow().clone()
    }

    /// Waits for the results of the preflight checks, if the run has any.
    pub(super) async fn checked(&mut self) -> Option<Preflight> {
        self.preflight.as_mut()?.wait_for(Option::is_some).await.ok()?.clone()
    }

    /// How far it is.
    pub fn progress(&self) -> MigrationProgress {
        self.progress.borrow().clone()
    }

    /// Waits until something is different from the last call, and answers how far it is then; `None` once the run has
    /// ended. Passes over what was true in between. Cancel safe.
    pub async fn changed(&mut self) -> Option<MigrationProgress> {
        self.progress.changed().await.ok()?;
        Some(self.progress.borrow_and_update().clone())
    }

    /// Waits for the end. Dropping the future stops the run, as dropping the run does.
    ///
    /// # Errors
    /// [`MigrationError`]: why the move was not begun, or not seen through. With [`MigrationError::Unverified`] the topic has migrated.
    pub async fn end(mut self) -> Result<MigrationReport, MigrationError> {
        let ended = (&mut self.task).await;
        ended.unwrap_or_else(|error| Err(MigrationError::BrokeOff(error.to_string())))
    }

    /// Stops the run as dropping it does, and answers how the move stands then, with all that the run has written: its
    /// phase, mode and clusters, without groups and clients. The run is stopped however this ends.
    ///
    /// # Errors
    /// [`MigrationError::Registry`], [`MigrationError::Unreadable`].
    pub async fn stop(mut self) -> Result<MigrationProgress, MigrationError> {
        self.task.abort();
        // What it wrote last may be under way until it has ended, and stands before what is read after that.
        let _ended = (&mut self.task).await;
        let record = self.moves.record(&self.topic).await?;
        Ok(MigrationProgress::of(&self.topic, record.as_ref().map(|record| &record.value)))
    }
}

impl Drop for MigrationHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}
