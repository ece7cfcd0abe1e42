//! Runs a migration in the foreground, and handles Ctrl-C.

use std::{future::Future, time::Duration};

use tokio::time::{Instant, timeout};
use zms_sdk::{
    TopicName,
    migration::{Blocker, MigrationError, MigrationHandle, MigrationOutcome, MigrationProgress, Phase},
};

use super::{
    display::{ProgressDisplay, with_times},
    failure_topics::Runs,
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

/// How often the display is refreshed while nothing changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for reading the migration's state after an interrupt.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The response to the first Ctrl-C while a migration pauses producers.
pub(super) const PAUSED: &str =
    "producers are paused: stopping as soon as they resume; press Ctrl-C again to stop now";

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
    let result = follow(topic, run, &mut others, &mut interrupt, expected, output).await;
    if result.is_err() {
        others.begin_stopping();
    }
    others.finish(&mut interrupt).await;
    match result {
        Ok(view) => Ok((view, others)),
        Err(error) => Err(others.add_to_error(topic, error)),
    }
}

/// Displays all migrations until that of `topic` ends or is interrupted.
async fn follow(
    topic: &TopicName,
    mut run: MigrationHandle,
    others: &mut Runs,
    interrupt: &mut Interrupt,
    expected: Expected,
    output: Output,
) -> Result<View, CommandError> {
    let mut display = ProgressDisplay::new(output);
    let mut progress = run.progress();
    let mut received = Instant::now();
    // Verification follows the last phase, when the migration is idle again.
    let mut last_running = run.progress();
    let mut warned = Vec::new();
    // With JSON output, every line of stderr is a progress object.
    let mut checklist_is_due = output == Output::Table;
    loop {
        tokio::select! {
            changed = timeout(REFRESH_INTERVAL, run.changed()) => match changed {
                Ok(Some(changed)) => (progress, received) = (changed, Instant::now()),
                Ok(None) => break,
                Err(_elapsed) => {}
            },
            () = others.changed() => {}
            () = interrupt.received() => {
                if others.begin_stopping() {
                    others.stop().await;
                    return Err(stop(run, &last_running).await);
                }
                if pauses_producers(&progress) || others.pauses_producers() {
                    display.print(PAUSED);
                }
            }
        }
        if progress.phase != Phase::Idle {
            last_running.clone_from(&progress);
        }
        if others.is_stopping() && !pauses_producers(&progress) && !others.pauses_producers() {
            others.stop().await;
            return Err(stop(run, &last_running).await);
        }
        if checklist_is_due && let Some(preflight) = run.preflight() {
            display.print(
                &Checklist::new(topic, &preflight).text_for(subject(&run.progress()), &preflight.groups),
            );
            warned = preflight.survey.warnings;
            checklist_is_due = false;
        }
        display.show(&with_times(&progress, |left| left.saturating_sub(received.elapsed())));
        for warning in &progress.warnings {
            if !warned.contains(warning) {
                display.warn(warning);
                warned.push(warning.clone());
            }
        }
        for line in others.update() {
            display.print(&line);
        }
    }
    if checklist_is_due && let Some(preflight) = run.preflight() {
        display
            .print(&Checklist::new(topic, &preflight).text_for(subject(&run.progress()), &preflight.groups));
    }
    drop(display);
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
            "interrupted; the registry did not report the state of the migration of {topic}\n  \
             check: zmsctl migrate status {topic}",
            topic = seen.topic
        ),
    };
    CommandError::WithCode { message, code: Exit::Interrupted }
}

/// The error for an interrupt before anything was written to the registry.
pub(crate) fn not_started(topic: &TopicName) -> CommandError {
    let message = format!(
        "interrupted before the start; nothing has changed\n  \
         check: zmsctl migrate status {topic}"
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
