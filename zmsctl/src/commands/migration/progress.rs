//! A move as it is shown, wherever that is.

use std::fmt::Write as _;

use zms_core::metadata::name::shell_quoted;
use zms_sdk::migration::{AckStatus, Blocker, ClientRole, GroupProgress, MigrationProgress, Phase};

use super::messages::{now, remedy_in_phase};
use crate::output::text::{counted, visible};

/// Obstacles shown at a time: an operator takes on the first, and sees how many there are.
const OBSTACLES: usize = 6;

/// The first line: the topic, its way, and what happens now.
pub(super) fn headline(progress: &MigrationProgress) -> String {
    let MigrationProgress { topic, from, to, mode, .. } = progress;
    match (from, to) {
        (Some(from), Some(to)) => format!("{topic}  {from} -> {to}  {mode}  {}", now(progress)),
        _ => format!("{topic}  {}", now(progress)),
    }
}

/// How many clients have done what the phase asks, of how many; `None` where it asks nothing.
pub(super) fn answers(progress: &MigrationProgress) -> Option<(usize, usize)> {
    let count = |wanted| progress.clients.iter().filter(|client| client.answer == wanted).count();
    let (given, awaited) = (count(AckStatus::Given), count(AckStatus::Awaited));
    (given + awaited > 0).then_some((given, given + awaited))
}

/// How far a group is, without its name.
pub(super) fn group(progress: &MigrationProgress, group: &GroupProgress) -> String {
    let mut text = format!("on {}", group.cluster);
    let left = progress.left.as_ref().or(progress.from.as_ref());
    match (group.behind, left) {
        (Some(behind), Some(left)) if behind > 0 => {
            let _ = write!(text, ", {} to handle on {left}", counted(behind, "message"));
        }
        _ => {}
    }
    let _ = write!(text, ", {}", counted(group.members as u64, "registered consumer"));
    if group.is_suspended {
        text.push_str(", suspended");
    }
    if group.was_skipped {
        text.push_str(", skipped");
    }
    text
}

/// What it waits for, each with what to do, and what keeps the run from going on.
pub(super) fn waits(progress: &MigrationProgress) -> Vec<String> {
    let mut lines: Vec<String> = progress.trouble.iter().map(|trouble| visible(trouble)).collect();
    let obstacles = progress.waits_for.iter().filter(|obstacle| !matches!(obstacle, Blocker::Copying { .. }));
    lines.extend(obstacles.clone().take(OBSTACLES).map(|obstacle| with_remedy(progress, obstacle)));
    let more = obstacles.count().saturating_sub(OBSTACLES);
    if more > 0 {
        lines.push(format!("and {more} more"));
    }
    lines
}

fn with_remedy(progress: &MigrationProgress, obstacle: &Blocker) -> String {
    let words = visible(&obstacle.to_string());
    if let Blocker::GroupBehind { group, suspended: false, .. } = obstacle
        && progress.groups.iter().any(|of| of.name == *group && of.members == 0)
    {
        let skip = format!("zmsctl migrate skip-group {} {}", progress.topic, shell_quoted(group));
        return format!(
            "{words}, and no registered consumer; do: start one, or leave them unread with {skip}"
        );
    }
    match remedy_in_phase(progress, obstacle) {
        Some(remedy) => format!("{words}; do: {}", visible(&remedy)),
        None => words,
    }
}

/// The progress of one or more history copies.
pub(super) fn copied(copied: u64, total: u64) -> String {
    let percent = copied.saturating_mul(100).checked_div(total).unwrap_or(100);
    format!("{copied} of {total} offsets copied ({percent}%)")
}

/// All of it, for programs.
pub(super) fn value(progress: &MigrationProgress) -> serde_json::Value {
    let mut value = serde_json::json!(progress);
    if let Some(copy) = progress.copy() {
        value["copy"] = serde_json::json!(copy);
    }
    value
}

/// All of it, as lines.
pub(super) fn lines(progress: &MigrationProgress) -> Vec<String> {
    let mut lines = vec![headline(progress)];
    if progress.phase != Phase::Idle {
        lines.extend(progress.copy().map(|copy| format!("  history  {}", copied(copy.copied, copy.total))));
        if let Some((given, all)) = answers(progress) {
            lines.push(format!("  clients  {given} of {all} are ready"));
        }
        lines
            .extend(progress.groups.iter().map(|of| format!("  group {}  {}", of.name, group(progress, of))));
    }
    lines.extend(waits(progress).into_iter().map(|wait| format!("  waits: {wait}")));
    lines
}

/// A client's part, for lists.
pub(super) fn role(role: &ClientRole) -> String {
    match role {
        ClientRole::Producer => "producer".to_owned(),
        ClientRole::Member(group) => format!("consumer in {group}"),
    }
}

/// What a client has said to what the phase asks.
pub(super) fn answer(answer: AckStatus) -> &'static str {
    match answer {
        AckStatus::Given => "ready",
        AckStatus::Awaited => "waited for",
        AckStatus::NotNeeded => "-",
        AckStatus::Impossible => "takes no part: a Java client, or an old SDK",
    }
}
