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
    migration::{DrainProgress, Phase, TopicState, Warning},
};

use super::{
    display::{TICK, style},
    report,
};
use crate::{
    context::Output,
    ops::migration::{
        drain_result::{TopicCounts, copy_of},
        progress,
    },
    output::print::note,
};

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
            (Output::Table, None) if matches!(topic.state, TopicState::Ended(_)) => state,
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
