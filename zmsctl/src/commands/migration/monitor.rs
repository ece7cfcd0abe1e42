//! Seeing a move through, with the operator looking on.

use std::{future::Future, time::Duration};

use tokio::time::timeout;
use zms_sdk::{
    TopicName,
    migration::{Blocker, MigrationError, MigrationHandle, MigrationOutcome, MigrationProgress, Phase},
};

use super::{
    display::Screen,
    messages::{remedy, stopped},
    preflight::Checklist,
    report,
};
use crate::{
    error::CommandError,
    output::{
        text::visible,
        view::{Output, View},
    },
    signal::Interrupt,
};

/// How often the screen is looked after while nothing changes.
const LOOK: Duration = Duration::from_secs(1);
/// How long the registry has to say how a move stands that nobody watches any more.
const ANSWER: Duration = Duration::from_secs(5);
/// The exit code after Ctrl-C.
const INTERRUPTED: u8 = 30;

/// What the operator wants to come of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wish {
    Moves,
    Stays,
}

/// Sees a move through that is about to run, to its end or to the operator's Ctrl-C.
pub(super) async fn follow(
    topic: &TopicName,
    run: impl Future<Output = Result<MigrationHandle, CommandError>>,
    wish: Wish,
    output: Output,
) -> Result<View, CommandError> {
    let mut interrupt = Interrupt::watch()?;
    let mut run = interrupt.before(run).await.unwrap_or_else(|| Err(not_begun(topic)))?;
    let mut screen = Screen::new(output);
    let mut progress = run.progress();
    // Verification follows the last phase, when the migration is idle again.
    let mut last_running = run.progress();
    let mut warned = Vec::new();
    let mut wants_to_stop = false;
    // With JSON output, every line of stderr is a progress object.
    let mut checklist_is_due = output == Output::Table;
    loop {
        tokio::select! {
            changed = timeout(LOOK, run.changed()) => match changed {
                Ok(Some(changed)) => progress = changed,
                Ok(None) => break,
                Err(_nothing_new) => {}
            },
            () = interrupt.received() => {
                if wants_to_stop || !has_senders_hold(&progress) {
                    return Err(stop(run, &last_running).await);
                }
                wants_to_stop = true;
                screen.say("producers are paused: stopping as soon as they resume; Ctrl-C again stops at once");
            }
        }
        if progress.phase != Phase::Idle {
            last_running.clone_from(&progress);
        }
        if wants_to_stop && !has_senders_hold(&progress) {
            return Err(stop(run, &last_running).await);
        }
        if checklist_is_due && let Some(preflight) = run.preflight() {
            screen.say(&Checklist::new(topic, &preflight).text());
            warned = preflight.survey.warnings;
            checklist_is_due = false;
        }
        screen.show(&progress);
        for warning in &progress.warnings {
            if !warned.contains(warning) {
                screen.warn(warning);
                warned.push(warning.clone());
            }
        }
    }
    if checklist_is_due && let Some(preflight) = run.preflight() {
        screen.say(&Checklist::new(topic, &preflight).text());
    }
    drop(screen);
    let report = match run.end().await {
        Err(MigrationError::Unverified { report, failures, .. }) => {
            return Ok(super::verify::unverified(&report, failures));
        }
        ended => ended.map_err(|error| refused(topic, error))?,
    };
    let is_wished = match report.ending {
        MigrationOutcome::Moved(_) => wish != Wish::Stays,
        MigrationOutcome::Aborted(None) => wish != Wish::Moves,
        MigrationOutcome::Aborted(Some(_)) => wish == Wish::Stays,
        MigrationOutcome::NothingToDo => true,
    };
    Ok(report::view(&report, is_wished))
}

/// Nobody else may end these phases before a limit: whoever runs the move had better see them through.
fn has_senders_hold(progress: &MigrationProgress) -> bool {
    matches!(progress.phase, Phase::Fence | Phase::Cut)
}

/// Stops a run, and says how things stand then: what was seen last may be out of date.
async fn stop(run: MigrationHandle, seen: &MigrationProgress) -> CommandError {
    let what = match timeout(ANSWER, run.stop()).await {
        Ok(Ok(now)) => stopped(seen, &now),
        _ => format!(
            "stopped watching; the registry did not report the state of the migration of {topic}\n  \
             look:  zmsctl migrate status {topic}",
            topic = seen.topic
        ),
    };
    CommandError::Found { what, code: INTERRUPTED }
}

/// Whoever is stopped before he has reached the registry has changed nothing there.
fn not_begun(topic: &TopicName) -> CommandError {
    let what = format!(
        "stopped before anything was done; nothing has changed\n  \
         look:  zmsctl migrate status {topic}"
    );
    CommandError::Found { what, code: INTERRUPTED }
}

/// Why a move did not begin or go on, with what to do.
fn refused(topic: &TopicName, error: MigrationError) -> CommandError {
    let MigrationError::Refused(obstacles) = error else { return error.into() };
    if let [Blocker::Stopped(stopped)] = &obstacles[..] {
        let lines: Vec<_> = stopped.lines().iter().map(|line| visible(line)).collect();
        return CommandError::Refused(format!("{topic}: {}", lines.join("\n  ")));
    }
    let reasons = obstacles.iter().map(|obstacle| {
        let remedy = remedy(topic, obstacle).map_or_else(String::new, |remedy| format!("; do: {remedy}"));
        visible(&format!("{obstacle}{remedy}"))
    });
    CommandError::Refused(format!("{topic}: {}", reasons.collect::<Vec<_>>().join("\n  ")))
}
