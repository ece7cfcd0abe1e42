//! Counts the topics of a drain, and judges whether it is complete.

use zms_sdk_client::ClusterName;
use zms_sdk_operator::migration::{
    CopyProgress, DrainProgress, Inventory, MigrationError, MigrationOutcome, Phase, TopicState,
};

use super::progress;
use crate::{error::CommandError, exit::Exit, text::first_few};

/// The number of topics in each state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct TopicCounts {
    pub(crate) all: u64,
    pub(crate) moved: u64,
    /// Migrated, but failed verification.
    pub(crate) unverified: u64,
    pub(crate) failed: u64,
    /// Cut over, while the source is being fenced and its late messages consumed.
    closing: u64,
    running: u64,
    /// Offsets of the history copies in progress.
    copied: u64,
    to_copy: u64,
}

impl TopicCounts {
    pub(crate) fn of(progress: &DrainProgress) -> Self {
        let mut counts = Self { all: progress.topics.len() as u64, ..Self::default() };
        for topic in &progress.topics {
            if let Some(copy) = copy_of(&topic.state) {
                counts.copied += copy.copied;
                counts.to_copy += copy.total;
            }
            let count = match &topic.state {
                TopicState::Waiting => continue,
                TopicState::Moving(progress) if progress.phase == Phase::Closing => &mut counts.closing,
                TopicState::Moving(_) => &mut counts.running,
                TopicState::Ended(report) if matches!(report.ending, MigrationOutcome::Moved(_)) => {
                    &mut counts.moved
                }
                TopicState::Failed(MigrationError::Unverified { .. }) => &mut counts.unverified,
                TopicState::Ended(_) | TopicState::Failed(_) => &mut counts.failed,
            };
            *count += 1;
        }
        counts
    }

    /// Adds the topics that an earlier command of the same drain has migrated.
    pub(crate) fn after(self, earlier: u64) -> Self {
        Self { all: self.all + earlier, moved: self.moved + earlier, ..self }
    }

    /// Returns the error unless every topic has migrated and is verified. `summary` counts those that have
    /// migrated.
    pub(crate) fn failure(self, summary: &str) -> Option<CommandError> {
        if self.moved + self.unverified < self.all {
            let message = format!("{summary}; fix any failure, and run the same command again");
            return Some(CommandError::WithCode { message, code: Exit::Incomplete });
        }
        (self.unverified > 0).then(|| CommandError::WithCode {
            message: format!("{summary}, but {} failed verification", self.unverified),
            code: Exit::Unverified,
        })
    }

    pub(crate) fn text(self) -> String {
        let Self { all, moved, unverified, failed, closing, running, copied, to_copy } = self;
        let history =
            if to_copy > 0 { format!("; {}", progress::copied(copied, to_copy)) } else { String::new() };
        let failed = failed + unverified;
        format!(
            "{moved} of {all} migrated, {closing} closing, {running} in progress, {failed} failed{history}"
        )
    }
}

pub(crate) fn copy_of(state: &TopicState) -> Option<CopyProgress> {
    if let TopicState::Moving(progress) = state { progress.copy() } else { None }
}

/// Returns the error unless the drained cluster is known to have no unregistered topic.
pub(crate) fn remainder_failure(
    from: &ClusterName,
    inventory: &Inventory,
    summary: &str,
) -> Option<CommandError> {
    let names: Vec<_> = inventory.unregistered_topics.iter().map(String::as_str).collect();
    let message = if !inventory.has_all_topics() {
        format!(
            "{summary}, but {from} did not list all its topics; fix the cause and run this again, or add \
             --accept-unregistered-topics"
        )
    } else if !names.is_empty() {
        format!("{from} is not empty: it has unregistered topics ({})", first_few(&names))
    } else {
        return None;
    };
    Some(CommandError::WithCode { message, code: Exit::Incomplete })
}
