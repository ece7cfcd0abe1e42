//! Runs the migration of one topic in the foreground.

use std::future::Future;

use tokio::time::{Instant, timeout};
use zms_core::zmsctl;
use zms_sdk_client::TopicName;
use zms_sdk_operator::migration::{
    Blocker, MigrationError, MigrationHandle, MigrationOutcome, MigrationProgress, Phase, Warning,
};

use super::{
    display::{ProgressDisplay, with_times},
    failure_topics::Runs,
    follow::{Ending, Followed, Follower, PAUSED, STOP_TIMEOUT},
    report,
};
use crate::{
    context::Output,
    error::CommandError,
    exit::Exit,
    ops::migration::{
        checklist::Checklist,
        messages::{remedy, stopped},
    },
    output::view::View,
    signal::Interrupt,
    text::sanitize,
};

/// The outcome for which the command exits with 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expected {
    Migrated,
    Aborted,
}

/// Starts a migration through `run`, and displays it until it ends or is interrupted.
pub(crate) async fn monitor(
    topic: &TopicName,
    run: impl Future<Output = Result<MigrationHandle, CommandError>>,
    interrupt: Interrupt,
    expected: Expected,
    output: Output,
) -> Result<View, CommandError> {
    let run = async { Ok((run.await?, Runs::default())) };
    Ok(Box::pin(monitor_all(topic, run, interrupt, expected, output)).await?.0)
}

/// Like [`monitor`], with the migrations of the topic's retry and dead-letter topics. The caller adds their
/// results to the report.
pub(crate) async fn monitor_all(
    topic: &TopicName,
    run: impl Future<Output = Result<(MigrationHandle, Runs), CommandError>>,
    mut interrupt: Interrupt,
    expected: Expected,
    output: Output,
) -> Result<(View, Runs), CommandError> {
    let (run, mut others) = interrupt.cancellable(run).await.unwrap_or_else(|| Err(not_started(topic)))?;
    let mut follower = Follower::new(&mut interrupt);
    let mut shown = Shown::new(topic, run, &mut others, output);
    let ending = follower.follow(&mut shown).await;
    let Shown { run, display, last_running, .. } = shown;
    drop(display);
    let result = match ending {
        Ending::Ended => conclude(topic, run, expected).await,
        Ending::MustStop => {
            others.stop().await;
            Err(stop(run, &last_running).await)
        }
    };
    follower.is_stopping |= result.is_err();
    others.finish(&mut follower).await;
    match result {
        Ok(view) => Ok((view, others)),
        Err(error) => Err(others.add_to_error(topic, error)),
    }
}

/// The migration of a topic, with those of its retry and dead-letter topics.
struct Shown<'a> {
    topic: &'a TopicName,
    run: MigrationHandle,
    others: &'a mut Runs,
    display: ProgressDisplay,
    progress: MigrationProgress,
    received: Instant,
    has_ended: bool,
    /// Verification follows the last phase, when the migration is idle again.
    last_running: MigrationProgress,
    warned: Vec<Warning>,
    checklist_is_due: bool,
}

impl<'a> Shown<'a> {
    fn new(topic: &'a TopicName, run: MigrationHandle, others: &'a mut Runs, output: Output) -> Self {
        Self {
            topic,
            others,
            display: ProgressDisplay::new(output),
            progress: run.progress(),
            received: Instant::now(),
            has_ended: false,
            last_running: run.progress(),
            warned: Vec::new(),
            // With JSON output, every line of stderr is a progress object.
            checklist_is_due: output == Output::Table,
            run,
        }
    }
}

impl Followed for Shown<'_> {
    async fn changed(&mut self) -> bool {
        tokio::select! {
            changed = self.run.changed() => match changed {
                Some(progress) => (self.progress, self.received) = (progress, Instant::now()),
                None => self.has_ended = true,
            },
            () = self.others.next_state() => {}
        }
        if self.progress.phase != Phase::Idle {
            self.last_running.clone_from(&self.progress);
        }
        !self.has_ended
    }

    fn show(&mut self) {
        if self.checklist_is_due
            && let Some(preflight) = self.run.preflight()
        {
            let checklist = Checklist::new(self.topic, &preflight);
            self.display.print(&checklist.text_for(subject(&self.run.progress()), &preflight.groups));
            self.warned = preflight.survey.warnings;
            self.checklist_is_due = false;
        }
        if self.has_ended {
            return;
        }
        self.display.show(&with_times(&self.progress, |left| left.saturating_sub(self.received.elapsed())));
        for warning in &self.progress.warnings {
            if !self.warned.contains(warning) {
                self.display.warn(warning);
                self.warned.push(warning.clone());
            }
        }
        for line in self.others.update() {
            self.display.print(&line);
        }
    }

    fn print(&self, text: &str) {
        self.display.print(text);
    }

    fn reason_to_continue(&self) -> Option<&'static str> {
        pauses_producers(&self.progress).then_some(PAUSED).or(self.others.reason_to_continue())
    }
}

/// Returns the report of a migration that has ended.
async fn conclude(topic: &TopicName, run: MigrationHandle, expected: Expected) -> Result<View, CommandError> {
    let view = if run.progress().mode.is_grow() { report::of_growth } else { report::view };
    let report = match run.end().await {
        Err(MigrationError::Unverified { report, failures, .. }) => {
            return Ok(super::verify::unverified(&report, failures));
        }
        ended => ended.map_err(|error| refused(topic, error))?,
    };
    let is_expected = match report.ending {
        MigrationOutcome::Moved(_) => expected != Expected::Aborted,
        MigrationOutcome::Aborted(None) => expected != Expected::Migrated,
        MigrationOutcome::Aborted(Some(_)) => expected == Expected::Aborted,
        MigrationOutcome::NothingToDo => true,
    };
    Ok(view(&report, is_expected))
}

fn subject(progress: &MigrationProgress) -> &'static str {
    if progress.mode.is_grow() { "the increase" } else { "the migration" }
}

/// Producers stay paused in these phases until the coordinator advances or a timeout expires.
pub(super) fn pauses_producers(progress: &MigrationProgress) -> bool {
    matches!(progress.phase, Phase::Fence | Phase::Cut)
}

/// Stops the coordinator, and reports the current state, because `seen` may be stale.
async fn stop(run: MigrationHandle, seen: &MigrationProgress) -> CommandError {
    let message = match timeout(STOP_TIMEOUT, run.stop()).await {
        Ok(Ok(now)) => stopped(seen, &now),
        _ => format!(
            "interrupted; the registry did not report the state of the migration of {topic}\n  check: {}",
            zmsctl!("migrate status {}", seen.topic),
            topic = seen.topic
        ),
    };
    CommandError::WithCode { message, code: Exit::Interrupted }
}

/// The error for an interrupt before anything was written to the registry.
pub(crate) fn not_started(topic: &TopicName) -> CommandError {
    let message = format!(
        "interrupted before the start; nothing has changed\n  check: {}",
        zmsctl!("migrate status {}", topic)
    );
    CommandError::WithCode { message, code: Exit::Interrupted }
}

/// Adds the remedies to the error of a refused migration.
pub(crate) fn refused(topic: &TopicName, error: MigrationError) -> CommandError {
    let MigrationError::Refused(blockers) = error else { return error.into() };
    if let [Blocker::Stopped(stopped)] = &blockers[..] {
        let lines: Vec<_> = stopped.lines().iter().map(|line| sanitize(line)).collect();
        return CommandError::Refused(format!("{topic}: {}", lines.join("\n  ")));
    }
    let reasons = blockers.iter().map(|blocker| {
        let remedy = remedy(topic, blocker).map_or_else(String::new, |remedy| format!("; do: {remedy}"));
        sanitize(&format!("{blocker}{remedy}"))
    });
    CommandError::Refused(format!("{topic}: {}", reasons.collect::<Vec<_>>().join("\n  ")))
}
