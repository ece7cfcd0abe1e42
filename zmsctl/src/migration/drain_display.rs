//! Displays the progress of a cluster drain.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
};

use indicatif::ProgressBar;
use serde_json::json;
use zms_core::consumer::retry_topic;
use zms_sdk::{
    GroupName, TopicName,
    migration::{CopyProgress, DrainProgress, MigrationError, MigrationOutcome, Phase, TopicState, Warning},
};

use super::{
    display::{TICK, style},
    report,
};
use crate::{
    context::Output, error::CommandError, exit::Exit, ops::migration::progress, output::print::note,
};

/// The number of topics in each state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct TopicCounts {
    pub(crate) all: u64,
    pub(crate) moved: u64,
    /// Migrated, but failed verification.
    pub(crate) unverified: u64,
    failed: u64,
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

    /// Returns the error unless every topic has migrated and is verified. `summary` counts those that have
    /// migrated.
    pub(crate) fn failure(self, summary: &str) -> Option<CommandError> {
        if self.moved + self.unverified < self.all {
            let message = format!("{summary}; fix the cause, and run the same command again");
            return Some(CommandError::WithCode { message, code: Exit::Incomplete });
        }
        (self.unverified > 0).then(|| CommandError::WithCode {
            message: format!("{summary}, but {} failed verification", self.unverified),
            code: Exit::Unverified,
        })
    }

    fn text(self) -> String {
        let Self { all, moved, unverified, failed, closing, running, copied, to_copy } = self;
        let history =
            if to_copy > 0 { format!("; {}", progress::copied(copied, to_copy)) } else { String::new() };
        let failed = failed + unverified;
        format!(
            "{moved} of {all} migrated, {closing} closing, {running} in progress, {failed} failed{history}"
        )
    }
}

/// Writes progress to stderr: one bar on a terminal, and otherwise a line for each change of each topic.
pub(super) enum DrainDisplay {
    Bar(ProgressBar),
    Lines { output: Output, printed: BTreeMap<TopicName, String> },
}

impl DrainDisplay {
    pub(crate) fn new(output: Output) -> Self {
        if output == Output::Json || !io::stderr().is_terminal() {
            return Self::Lines { output, printed: BTreeMap::new() };
        }
        let bar = ProgressBar::new(0).with_style(style("{spinner} {bar:30} {msg}  {elapsed}"));
        bar.enable_steady_tick(TICK);
        Self::Bar(bar)
    }

    pub(crate) fn show(&mut self, progress: &DrainProgress) {
        match self {
            Self::Bar(bar) => {
                let counts = TopicCounts::of(progress);
                bar.set_length(counts.all);
                bar.set_position(counts.moved + counts.unverified + counts.failed);
                bar.set_message(counts.text());
            }
            Self::Lines { output, printed } => {
                for line in changes(*output, printed, progress) {
                    note(&line);
                }
            }
        }
    }

    /// Prints a line that stays above the progress bars.
    pub(crate) fn print(&self, text: &str) {
        match self {
            Self::Bar(bar) => bar.suspend(|| note(text)),
            Self::Lines { .. } => note(text),
        }
    }
}

impl Drop for DrainDisplay {
    fn drop(&mut self) {
        if let Self::Bar(bar) = self {
            bar.finish_and_clear();
        }
    }
}

/// Returns one line for each way in which a topic's copy differs from its source, and for each stopped group
/// that a migration waits for.
pub(crate) fn warnings(progress: &DrainProgress, output: Output) -> Vec<String> {
    let mut lines = Vec::new();
    for topic in &progress.topics {
        let TopicState::Moving(progress) = &topic.state else { continue };
        let deviations = progress.warnings.iter().filter_map(|warning| match warning {
            Warning::CopyDeviates { reason } => Some(reason.to_string()),
            _ => None,
        });
        let stopped =
            progress.waits_for.iter().filter_map(|blocker| progress::stopped_group(progress, blocker));
        let waits = stopped.map(|(group, remedy)| match retry_owner(&topic.topic, &group) {
            Some(owner) => format!("group {owner} has waiting retries{remedy}"),
            None => format!("group {group} has unread records{remedy}"),
        });
        for reason in deviations.chain(waits) {
            lines.push(match output {
                Output::Table => format!("{}: {reason}", topic.topic),
                Output::Json => json!({ "topic": topic.topic.as_str(), "warning": reason }).to_string(),
            });
        }
    }
    lines
}

/// Returns the group whose retries `reader` reads, if `topic` is a retry topic.
fn retry_owner(topic: &TopicName, reader: &str) -> Option<GroupName> {
    retry_topic::group_of(reader).filter(|_| topic.as_str() == reader)
}

fn copy_of(state: &TopicState) -> Option<CopyProgress> {
    if let TopicState::Moving(progress) = state { progress.copy() } else { None }
}

/// Returns a line for each topic whose state is not the one that was last `printed`.
pub(crate) fn changes(
    output: Output,
    printed: &mut BTreeMap<TopicName, String>,
    progress: &DrainProgress,
) -> Vec<String> {
    let mut lines = Vec::new();
    for topic in &progress.topics {
        let state = match &topic.state {
            TopicState::Waiting => continue,
            // The migration is being checked or verified.
            TopicState::Moving(progress) if progress.phase == Phase::Idle && output == Output::Table => {
                continue;
            }
            TopicState::Moving(progress) => progress.phase.to_string(),
            TopicState::Ended(report) => report::summary(report),
            TopicState::Failed(error) => format!("failed: {error}"),
        };
        // A copy gets one line for each tenth.
        let copy = copy_of(&topic.state);
        let key =
            format!("{state} {:?}", copy.map(|copy| copy.copied.saturating_mul(10).checked_div(copy.total)));
        if printed.get(&topic.topic) == Some(&key) {
            continue;
        }
        let name = topic.topic.as_str();
        lines.push(match (output, copy) {
            (Output::Table, None) => format!("{name}: {state}"),
            (Output::Table, Some(copy)) => {
                format!("{name}: {state}, {}", progress::copied(copy.copied, copy.total))
            }
            (Output::Json, None) => json!({ "topic": name, "state": state }).to_string(),
            (Output::Json, Some(copy)) => json!({ "topic": name, "state": state, "copy": copy }).to_string(),
        });
        printed.insert(topic.topic.clone(), key);
    }
    lines
}
