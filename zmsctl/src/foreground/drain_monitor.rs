//! Runs the migrations of many topics in the foreground, and lists their results.

use std::{collections::HashSet, future::Future, time::Duration};

use serde_json::{Value, json};
use tokio::time::timeout;
use zms_sdk::migration::{
    ClusterDrain, DrainProgress, MigrationError, MigrationOutcome, TopicDrain, TopicState,
};

use super::{
    drain_display::{DrainDisplay, warnings},
    report,
};
use crate::{
    context::Output,
    error::CommandError,
    exit::Exit,
    ops::migration::{checklist::Checklist, drain_result::TopicCounts},
    output::view::table,
    signal::Interrupt,
    text::{sanitize, topics_in_place},
};

pub(crate) const RESULTS: &[&str] = &["topic", "state", "detail"];

/// How often the display is refreshed while nothing changes.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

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

/// Displays the drain, with the checks of each topic, until it ends or the operator stops it.
pub(crate) async fn watch(
    drain: impl Future<Output = Result<ClusterDrain, CommandError>>,
    interrupt: Interrupt,
    output: Output,
) -> Result<DrainProgress, CommandError> {
    follow(drain, interrupt, output, output == Output::Table).await
}

/// Like [`watch`], for a caller that has shown the checks.
pub(crate) async fn watch_quietly(
    drain: impl Future<Output = Result<ClusterDrain, CommandError>>,
    output: Output,
) -> Result<DrainProgress, CommandError> {
    follow(drain, Interrupt::install()?, output, false).await
}

async fn follow(
    drain: impl Future<Output = Result<ClusterDrain, CommandError>>,
    mut interrupt: Interrupt,
    output: Output,
    shows_checks: bool,
) -> Result<DrainProgress, CommandError> {
    let mut drain = interrupt.cancellable(drain).await.unwrap_or_else(|| Err(not_started()))?;
    let mut watcher = Watcher::new(output, shows_checks);
    // None until the topics are listed.
    let mut progress = None;
    let mut is_stopping = false;
    let mut has_ended = false;
    while !has_ended {
        tokio::select! {
            // Progress is polled first, so that the report includes every migration that has started.
            biased;
            changed = timeout(REFRESH_INTERVAL, drain.changed()) => match changed {
                Ok(Some(changed)) => progress = Some(changed),
                Ok(None) => has_ended = true,
                Err(_elapsed) => {}
            },
            () = interrupt.received() => {
                if is_stopping {
                    return progress.ok_or_else(not_started);
                }
                is_stopping = true;
                drain.begin_no_more();
                watcher.display.print("starting no more migrations, and completing the running ones; press Ctrl-C again to stop now");
            }
        }
        watcher.show(&drain, progress.as_ref());
    }
    Ok(drain.end().await?)
}

/// Displays the progress of a drain, and each check and warning once.
pub(super) struct Watcher {
    pub(crate) display: DrainDisplay,
    output: Output,
    shows_checks: bool,
    warned: HashSet<String>,
}

impl Watcher {
    pub(crate) fn new(output: Output, shows_checks: bool) -> Self {
        Self { display: DrainDisplay::new(output), output, shows_checks, warned: HashSet::new() }
    }

    pub(crate) fn show(&mut self, drain: &ClusterDrain, progress: Option<&DrainProgress>) {
        for (topic, preflight) in drain.take_preflights().iter().filter(|_| self.shows_checks) {
            self.display.print(&Checklist::new(topic, preflight).brief(topic));
        }
        let Some(progress) = progress else { return };
        self.display.show(progress);
        for warning in warnings(progress, self.output) {
            if self.warned.insert(warning.clone()) {
                self.display.print(&warning);
            }
        }
    }
}

fn not_started() -> CommandError {
    CommandError::WithCode {
        message: "interrupted before the start; nothing has changed".to_owned(),
        code: Exit::Incomplete,
    }
}

pub(crate) fn row(topic: &TopicDrain) -> Value {
    let (state, detail) = match &topic.state {
        TopicState::Waiting => ("not started", String::new()),
        TopicState::Moving(progress) => {
            ("stopped", format!("in phase {}; zmsctl migrate resume {}", progress.phase, topic.topic))
        }
        TopicState::Ended(report) => match report.ending {
            MigrationOutcome::Moved(_) => ("migrated", format!("{report}")),
            _ => ("not migrated", report::summary(report)),
        },
        TopicState::Failed(error @ MigrationError::Unverified { .. }) => {
            ("unverified", sanitize(&error.to_string()))
        }
        TopicState::Failed(error) => ("failed", sanitize(&error.to_string())),
    };
    json!({ "topic": topic.topic.as_str(), "state": state, "detail": detail })
}
