//! Decides whether `topic migrate` starts a migration or resumes one, and judges the results.

use zms_core::{migration::Record, zmsctl};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::{
    admin::{Admin, AdminError},
    migration::{
        MigrationOptions, MigrationOutcome, Mode, Phase, TopicState,
        failure_topics::{Action, Covered, Selection, Stage},
    },
};

use crate::error::CommandError;

/// The migration that an operator asks for.
pub(crate) struct Request {
    pub(crate) to: ClusterName,
    pub(crate) mode: Mode,
    pub(crate) copies_history: bool,
    pub(crate) options: MigrationOptions,
}

impl Request {
    /// Returns the topic's migration if it is unfinished, or if it has ended before those of the `selection`.
    pub(crate) async fn migration_to_resume(
        &self,
        admin: &Admin,
        topic: &TopicName,
        selection: &Selection,
    ) -> Result<Option<Record>, CommandError> {
        if selection.are_parents_on_target() && selection.unfinished().next().is_some() {
            return Ok(Some(selection.record.clone()));
        }
        let record = match admin.migration(topic).await {
            // The coordinator refuses these, with advice.
            Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => None,
            record => record?,
        };
        let record = record.filter(|record| {
            let is_aborted = record.phase == Phase::Closing && record.tail == record.to;
            let is_requested = record.to.as_ref() == Some(&self.to) && record.mode == self.mode;
            record.is_running() && !matches!(record.phase, Phase::Unknown(_)) && is_requested && !is_aborted
        });
        if record.as_ref().is_some_and(|record| record.history_copy.is_some() != self.copies_history) {
            let started = if self.copies_history { "without" } else { "with" };
            return Err(CommandError::Refused(format!(
                "{topic}: the migration in progress was started {started} --copy-history; do: {}, or before \
                 the cutover {}",
                zmsctl!("migrate resume {}", topic),
                zmsctl!("migrate abort {}", topic)
            )));
        }
        Ok(record)
    }
}

/// Returns whether `action` has had the intended result for a retry or dead-letter topic.
pub(crate) fn has_succeeded(covered: &Covered, action: &Action, state: &TopicState) -> bool {
    let is_abort = matches!(action, Action::Abort);
    match state {
        TopicState::Waiting => matches!(covered.stage, Stage::OnTarget),
        TopicState::Moving(_) | TopicState::Failed(_) => false,
        TopicState::Ended(report) => match report.ending {
            MigrationOutcome::Moved(_) => !is_abort,
            MigrationOutcome::Aborted(_) => is_abort,
            MigrationOutcome::NothingToDo => true,
        },
    }
}
