//! Runs the migrations of many topics in the foreground, and lists their results.

use std::collections::{BTreeMap, HashSet};

use serde_json::{Value, json};
use tokio::time::timeout;
use zms_core::zmsctl;
use zms_sdk_client::TopicName;
use zms_sdk_operator::migration::{
    ClusterDrain, DrainProgress, MigrationError, MigrationOutcome, Preflight, TopicDrain, TopicState,
};

use super::{
    drain_display::{DrainDisplay, warnings},
    follow::{Ending, Followed, Follower, PAUSED, STOP_TIMEOUT},
    report,
};
use crate::{
    context::Output,
    error::CommandError,
    exit::Exit,
    ops::migration::{checklist::Checklist, drain_result::TopicCounts, remedy},
    output::view::table,
    signal::Interrupt,
    text::{sanitize, topics_in_place},
};

pub(crate) const RESULTS: &[&str] = &["topic", "state", "detail"];

const COMPLETING: &str =
    "starting no more migrations, and completing the running ones; press Ctrl-C again to stop now";

/// The kind of command that runs the migrations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    /// Shows each topic's checks, and stops at Ctrl-C as the migration of one topic does.
    NamedTopics,
    /// Shows the progress of all topics together, of which `earlier` have migrated before this command. It
    /// completes the running migrations after Ctrl-C.
    Cluster { earlier: u64 },
    /// Shows each topic's progress, and completes the running migrations after Ctrl-C.
    Rebalance,
}

pub(crate) fn was_interrupted(ended: &DrainProgress) -> bool {
    ended.topics.iter().any(|it| matches!(it.state, TopicState::Waiting | TopicState::Moving(_)))
}

/// Lists the topics that have not migrated or were not verified, and counts those that are at their `place`.
pub(crate) fn outcome(ended: &DrainProgress, place: &str) -> (String, Option<CommandError>) {
    let counts = TopicCounts::of(ended);
    let moved = counts.moved + counts.unverified;
    let message = topics_in_place(moved, counts.all, place);
    let rows: Vec<_> = ended.topics.iter().map(row).filter(|row| row["state"] != "migrated").collect();
    let summary = if counts.all == 0 { String::new() } else { format!("{message}\n") };
    let text = if rows.is_empty() { summary } else { table(RESULTS, &rows) + &summary };
    (text, counts.failure(&message))
}

/// Displays the migrations until they end or the operator stops them. Also returns the results of the checks
/// that it has not shown.
pub(crate) async fn watch(
    drain: ClusterDrain,
    interrupt: &mut Interrupt,
    output: Output,
    style: Style,
) -> Result<(DrainProgress, BTreeMap<TopicName, Preflight>), CommandError> {
    let mut watcher = Watcher::new(drain, output, style);
    let ending = Follower::new(interrupt).follow(&mut watcher).await;
    let preflights = std::mem::take(&mut watcher.preflights);
    Ok((watcher.end(ending).await?.ok_or_else(not_started)?, preflights))
}

/// Displays the progress of a drain, and each check and warning once.
pub(super) struct Watcher {
    drain: ClusterDrain,
    /// `None` until the topics are listed.
    progress: Option<DrainProgress>,
    display: DrainDisplay,
    output: Output,
    style: Style,
    preflights: BTreeMap<TopicName, Preflight>,
    warned: HashSet<String>,
}

impl Watcher {
    pub(super) fn new(drain: ClusterDrain, output: Output, style: Style) -> Self {
        let display = DrainDisplay::new(output, style);
        Self {
            drain,
            progress: None,
            display,
            output,
            style,
            preflights: BTreeMap::new(),
            warned: HashSet::new(),
        }
    }

    /// Returns the final state of each topic, or `None` if the drain was stopped before it had listed them.
    pub(super) async fn end(self, ending: Ending) -> Result<Option<DrainProgress>, CommandError> {
        drop(self.display);
        if ending == Ending::Ended {
            return Ok(Some(self.drain.end().await?));
        }
        let Some(seen) = self.progress else { return Ok(None) };
        // Without an answer, the report has the phases that were last seen.
        let stopped = timeout(STOP_TIMEOUT, self.drain.stop()).await;
        Ok(Some(stopped.ok().and_then(Result::ok).unwrap_or(seen)))
    }
}

impl Followed for Watcher {
    async fn changed(&mut self) -> bool {
        let Some(progress) = self.drain.changed().await else { return false };
        self.progress = Some(progress);
        true
    }

    fn show(&mut self) {
        for (topic, preflight) in self.drain.take_preflights() {
            match self.style {
                Style::NamedTopics if self.output == Output::Table => {
                    self.display.print(&Checklist::new(&topic, &preflight).brief(&topic));
                }
                Style::Cluster { .. } => drop(self.preflights.insert(topic, preflight)),
                Style::NamedTopics | Style::Rebalance => {}
            }
        }
        let Some(progress) = &self.progress else { return };
        self.display.show(progress);
        for warning in warnings(progress, self.output, !self.display.shows_waits()) {
            if self.warned.insert(warning.clone()) {
                self.display.print(&warning);
            }
        }
    }

    fn print(&self, text: &str) {
        self.display.print(text);
    }

    fn begin_stopping(&mut self) {
        self.drain.begin_no_more();
    }

    fn reason_to_continue(&self) -> Option<&'static str> {
        match self.style {
            Style::NamedTopics => self.drain.pauses_producers().then_some(PAUSED),
            Style::Cluster { .. } | Style::Rebalance => Some(COMPLETING),
        }
    }
}

pub(crate) fn not_started() -> CommandError {
    CommandError::WithCode {
        message: "interrupted before the start; nothing has changed".to_owned(),
        code: Exit::Incomplete,
    }
}

pub(crate) fn row(topic: &TopicDrain) -> Value {
    let (state, detail) = match &topic.state {
        TopicState::Waiting => ("not started", String::new()),
        TopicState::Moving(progress) => {
            ("stopped", format!("in phase {}; {}", progress.phase, zmsctl!("migrate resume {}", topic.topic)))
        }
        TopicState::Ended(report) => match report.ending {
            MigrationOutcome::Moved(_) => ("migrated", format!("{report}")),
            _ => ("not migrated", report::summary(report)),
        },
        TopicState::Failed(error @ MigrationError::Unverified { .. }) => {
            ("unverified", sanitize(&remedy::in_error(error)))
        }
        TopicState::Failed(error) => ("failed", sanitize(&error.to_string())),
    };
    json!({ "topic": topic.topic.as_str(), "state": state, "detail": detail })
}
