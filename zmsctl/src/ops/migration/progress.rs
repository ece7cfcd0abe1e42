//! Formats the progress of a migration, for the live display and for `migrate status`.

use std::fmt::Write as _;

use zms_core::zmsctl;
use zms_sdk_operator::migration::{AckStatus, Blocker, ClientRole, GroupProgress, MigrationProgress, Phase};

use crate::{
    ops::migration::{
        likeness::Likeness,
        messages::{current_phase, remedy_in_phase},
    },
    text::{
        fold::{LINE_OF_NAMES, by_key, names_within},
        plural, sanitize,
    },
};

/// The maximum number of blockers listed. The rest are counted.
const MAX_BLOCKERS: usize = 6;

/// Returns the first line: the topic, its clusters, the mode and the current phase.
pub(crate) fn headline(progress: &MigrationProgress) -> String {
    let MigrationProgress { topic, from, to, mode, .. } = progress;
    match (from, to) {
        (Some(on), _) if mode.is_grow() => format!("{topic}  on {on}  {mode}  {}", current_phase(progress)),
        (Some(from), Some(to)) => format!("{topic}  {from} -> {to}  {mode}  {}", current_phase(progress)),
        _ => format!("{topic}  {}", current_phase(progress)),
    }
}

/// Returns the number of acknowledgements received and required, or `None` if the phase requires none.
pub(crate) fn acks(progress: &MigrationProgress) -> Option<(usize, usize)> {
    let count = |wanted| progress.clients.iter().filter(|client| client.answer == wanted).count();
    let (given, awaited) = (count(AckStatus::Given), count(AckStatus::Awaited));
    (given + awaited > 0).then_some((given, given + awaited))
}

/// Describes a group's progress, without its name.
pub(crate) fn group(progress: &MigrationProgress, group: &GroupProgress) -> String {
    let mut text = format!("on {}", group.cluster);
    let left = progress.left.as_ref().or(progress.from.as_ref());
    match (group.behind, left) {
        (Some(behind), Some(left)) if behind > 0 => {
            let _ = write!(text, ", {} to consume on {left}", plural(behind, "message"));
        }
        _ => {}
    }
    let _ = write!(text, ", {}", plural(group.members as u64, "registered consumer"));
    if group.is_suspended {
        text.push_str(", suspended");
    }
    if group.was_skipped {
        text.push_str(", skipped");
    }
    text
}

/// Returns the coordinator's current error, if any, and the first blockers with their remedies.
pub(crate) fn blockers(progress: &MigrationProgress) -> Vec<String> {
    let mut lines: Vec<_> = own_waits(progress).into_iter().map(|wait| wait.text).collect();
    let shown = MAX_BLOCKERS + usize::from(progress.trouble.is_some());
    let more = lines.len().saturating_sub(shown);
    lines.truncate(shown);
    if more > 0 {
        lines.push(format!("and {more} more"));
    }
    lines
}

/// Returns the coordinator's current error, if any, and all blockers with their remedies.
pub(crate) fn own_waits(progress: &MigrationProgress) -> Vec<Wait> {
    let trouble = |error: &String| Wait { cause: Likeness::Trouble, text: sanitize(error) };
    let wait = |blocker: &Blocker, text: String| Wait {
        cause: Likeness::of_blocker(blocker),
        text: with_remedy(progress, blocker, &text),
    };
    let mut waits: Vec<_> = progress.trouble.iter().map(trouble).collect();
    let all = progress.waits_for.iter().filter(|blocker| !matches!(blocker, Blocker::Copying { .. }));
    for same in all.collect::<Vec<_>>().chunk_by(|one, other| has_same_cause(one, other)) {
        match same {
            [first, _, _, ..] => waits.push(wait(first, of_partitions(first, same))),
            few => waits.extend(few.iter().map(|blocker| wait(blocker, blocker.to_string()))),
        }
    }
    waits.dedup();
    waits
}

/// If `blocker` is a group without members, returns its name and the end of a sentence with the remedy.
pub(crate) fn stopped_group(progress: &MigrationProgress, blocker: &Blocker) -> Option<(String, String)> {
    let Blocker::GroupBehind { group, suspended: false, .. } = blocker else { return None };
    progress.groups.iter().find(|entry| entry.name == *group && entry.members == 0)?;
    let skip = zmsctl!("migrate skip-group {} {}", progress.topic, group).to_string();
    Some((
        sanitize(group.as_str()),
        format!(", and no registered consumer; do: start one, or skip its backlog with {skip}"),
    ))
}

/// Returns whether two blockers differ only in their partition and its offsets.
fn has_same_cause(one: &Blocker, other: &Blocker) -> bool {
    match (one, other) {
        (Blocker::GroupBehind { group, .. }, Blocker::GroupBehind { group: other, .. }) => group == other,
        (Blocker::OpenTransaction { .. }, Blocker::OpenTransaction { .. }) => true,
        _ => false,
    }
}

/// Describes blockers that have the same cause in one sentence.
fn of_partitions(first: &Blocker, all: &[&Blocker]) -> String {
    let Blocker::GroupBehind { group, cluster, suspended, .. } = first else {
        return format!("{first}, and likewise in {}", plural(all.len() as u64 - 1, "other partition"));
    };
    let mut unread = 0;
    let mut bound = "";
    for blocker in all {
        if let Blocker::GroupBehind { position, mark, .. } = blocker {
            unread += mark.abs_diff(position.unwrap_or(0));
            // The log may start above offset 0.
            bound = if position.is_none() { "up to " } else { bound };
        }
    }
    let state = if *suspended { "; the group is suspended" } else { "" };
    let unread = plural(unread, "unread message");
    format!("group {group} has {bound}{unread} in {} partitions on {cluster}{state}", all.len())
}

fn with_remedy(progress: &MigrationProgress, blocker: &Blocker, text: &str) -> String {
    let text = sanitize(text);
    if let Some((_, remedy)) = stopped_group(progress, blocker) {
        return text + &remedy;
    }
    match remedy_in_phase(progress, blocker) {
        Some(remedy) => format!("{text}; do: {}", sanitize(&remedy)),
        None => text,
    }
}

/// The progress of one or more history copies.
pub(crate) fn copied(copied: u64, total: u64) -> String {
    let percent = copied.saturating_mul(100).checked_div(total).unwrap_or(100);
    format!("{copied} of {} copied ({percent}%)", plural(total, "offset"))
}

pub(crate) fn value(progress: &MigrationProgress) -> serde_json::Value {
    let mut value = serde_json::json!(progress);
    if let Some(copy) = progress.copy() {
        value["copy"] = serde_json::json!(copy);
    }
    value
}

pub(crate) fn lines(progress: &MigrationProgress) -> Vec<String> {
    let mut lines = vec![headline(progress)];
    if progress.phase != Phase::Idle {
        lines.extend(progress.copy().map(|copy| format!("  history  {}", copied(copy.copied, copy.total))));
        if let Some((given, all)) = acks(progress) {
            lines.push(format!("  clients  {given} of {all} ready"));
        }
        lines.extend(
            progress.groups.iter().map(|entry| format!("  group {}  {}", entry.name, group(progress, entry))),
        );
    }
    lines.extend(blockers(progress).into_iter().map(|wait| format!("  waiting: {wait}")));
    lines
}

pub(crate) fn role(role: &ClientRole) -> String {
    match role {
        ClientRole::Producer => "producer".to_owned(),
        ClientRole::Member(group) => format!("consumer in {group}"),
    }
}

pub(crate) fn ack_status(answer: AckStatus) -> &'static str {
    match answer {
        AckStatus::Given => "ready",
        AckStatus::Awaited => "pending",
        AckStatus::NotNeeded => "-",
        AckStatus::Impossible => "unsupported: a Java client",
    }
}

/// What a migration waits for, or several migrations of a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wait {
    /// The same for as long as the cause is, whichever topics wait.
    pub(crate) cause: Likeness,
    pub(crate) text: String,
}

/// Folds the [`own_waits`] of many topics by their cause, so that a group which holds up several appears
/// once.
pub(crate) fn waits(of_topics: &[(&str, Wait)]) -> Vec<Wait> {
    let describe = |alike: Vec<&(&str, Wait)>| {
        let mut topics: Vec<_> = alike.iter().map(|(topic, _)| *topic).collect();
        topics.dedup();
        let (_, Wait { cause, text }) = alike[0];
        Wait { cause: cause.clone(), text: format!("{}: {text}", names_within(topics, LINE_OF_NAMES / 2)) }
    };
    by_key(of_topics, |(_, wait)| wait.cause.clone()).into_iter().map(describe).collect()
}

/// Returns the first [`waits`], and counts the rest.
pub(crate) fn first_waits(of_topics: &[(&str, Wait)]) -> Vec<String> {
    let waits = waits(of_topics);
    let more = waits.len().checked_sub(MAX_BLOCKERS).filter(|more| *more > 0);
    let first = waits.into_iter().take(MAX_BLOCKERS).map(|wait| wait.text);
    first.chain(more.map(|more| format!("and {more} more"))).collect()
}
