//! How far the topics of a cluster are, all together.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use zms_sdk::{
    TopicName,
    migration::{CopyProgress, DrainProgress, MigrationError, MigrationOutcome, Phase, TopicState, Warning},
};

use crate::output::{print::note, view::Output};

/// How often the time shown moves on.
const TICK: Duration = Duration::from_millis(250);

/// Topics by how far they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Tally {
    pub(super) all: u64,
    pub(super) moved: u64,
    /// Migrated, but failed verification.
    pub(super) unverified: u64,
    failed: u64,
    /// On the new cluster, while the old one is closed and handled to its end.
    closing: u64,
    moving: u64,
    /// Offsets of the history copies in progress.
    copied: u64,
    to_copy: u64,
}

impl Tally {
    pub(super) fn of(progress: &DrainProgress) -> Self {
        let mut tally = Self { all: progress.topics.len() as u64, ..Self::default() };
        for topic in &progress.topics {
            if let Some(copy) = copy_of(&topic.state) {
                tally.copied += copy.copied;
                tally.to_copy += copy.total;
            }
            let count = match &topic.state {
                TopicState::Waiting => continue,
                TopicState::Moving(progress) if progress.phase == Phase::Closing => &mut tally.closing,
                TopicState::Moving(_) => &mut tally.moving,
                TopicState::Ended(report) if matches!(report.ending, MigrationOutcome::Moved(_)) => {
                    &mut tally.moved
                }
                TopicState::Failed(MigrationError::Unverified { .. }) => &mut tally.unverified,
                TopicState::Ended(_) | TopicState::Failed(_) => &mut tally.failed,
            };
            *count += 1;
        }
        tally
    }

    fn text(self) -> String {
        let Self { all, moved, unverified, failed, closing, moving, copied, to_copy } = self;
        let history = if to_copy > 0 {
            format!("; {}", super::progress::copied(copied, to_copy))
        } else {
            String::new()
        };
        let failed = failed + unverified;
        format!(
            "{moved} of {all} moved, {closing} there and closing, {moving} on their way, {failed} failed{history}"
        )
    }
}

/// Shows it on stderr: one bar on a terminal, else a line for each change of each topic.
pub(super) enum Screen {
    Bar(ProgressBar),
    Lines { output: Output, told: BTreeMap<TopicName, String> },
}

impl Screen {
    pub(super) fn new(output: Output) -> Self {
        if output == Output::Json || !io::stderr().is_terminal() {
            return Self::Lines { output, told: BTreeMap::new() };
        }
        let style = ProgressStyle::with_template("{spinner} {bar:30} {msg}  {elapsed}");
        let style = style.expect("the template is one of this file").progress_chars("=> ");
        let bar = ProgressBar::new(0).with_style(style);
        bar.enable_steady_tick(TICK);
        Self::Bar(bar)
    }

    pub(super) fn show(&mut self, progress: &DrainProgress) {
        match self {
            Self::Bar(bar) => {
                let tally = Tally::of(progress);
                bar.set_length(tally.all);
                bar.set_position(tally.moved + tally.unverified + tally.failed);
                bar.set_message(tally.text());
            }
            Self::Lines { output, told } => tell(*output, told, progress),
        }
    }

    /// Says something that stays.
    pub(super) fn say(&self, text: &str) {
        match self {
            Self::Bar(bar) => bar.suspend(|| note(text)),
            Self::Lines { .. } => note(text),
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        if let Self::Bar(bar) = self {
            bar.finish_and_clear();
        }
    }
}

/// Returns one line for each way in which a topic's copy differs from its source.
pub(super) fn copy_warnings(progress: &DrainProgress, output: Output) -> Vec<String> {
    let mut lines = Vec::new();
    for topic in &progress.topics {
        let TopicState::Moving(progress) = &topic.state else { continue };
        for warning in &progress.warnings {
            let Warning::CopyDeviates { reason } = warning else { continue };
            lines.push(match output {
                Output::Table => format!("{}: {reason}", topic.topic),
                Output::Json => json!({ "topic": topic.topic.as_str(), "warning": reason }).to_string(),
            });
        }
    }
    lines
}

fn copy_of(state: &TopicState) -> Option<CopyProgress> {
    if let TopicState::Moving(progress) = state { progress.copy() } else { None }
}

fn tell(output: Output, told: &mut BTreeMap<TopicName, String>, progress: &DrainProgress) {
    for topic in &progress.topics {
        let state = match &topic.state {
            TopicState::Waiting => continue,
            TopicState::Moving(progress) => progress.phase.to_string(),
            TopicState::Ended(report) => super::report::summary(report),
            TopicState::Failed(error) => format!("failed: {error}"),
        };
        // A copy gets one line for each tenth.
        let copy = copy_of(&topic.state);
        let key =
            format!("{state} {:?}", copy.map(|copy| copy.copied.saturating_mul(10).checked_div(copy.total)));
        if told.get(&topic.topic) == Some(&key) {
            continue;
        }
        let name = topic.topic.as_str();
        note(&match (output, copy) {
            (Output::Table, None) => format!("{name}: {state}"),
            (Output::Table, Some(copy)) => {
                format!("{name}: {state}, {}", super::progress::copied(copy.copied, copy.total))
            }
            (Output::Json, None) => json!({ "topic": name, "state": state }).to_string(),
            (Output::Json, Some(copy)) => json!({ "topic": name, "state": state, "copy": copy }).to_string(),
        });
        told.insert(topic.topic.clone(), key);
    }
}
