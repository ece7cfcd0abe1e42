//! Adds what only the registry knows to the report of a completed migration: the old cluster's write fence, the
//! instances that have delayed the cutover, and the plain clients.

use std::fmt::Write as _;

use futures_util::{StreamExt, stream};
use serde_json::Value;
use zms_core::{
    migration::{PastCutoverOffsets, Record, Risk},
    zmsctl,
};
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::migration::{
    DrainProgress, FenceKind, MigrationOutcome, MigrationReport, Migrator, TopicState, hand_over::HandOver,
};

use super::plain_groups;
use crate::{
    context::Context,
    ops::{CONCURRENCY, migration},
    output::view::View,
    text::{
        details::is_verbose,
        first_few,
        fold::{LINE_OF_NAMES, by_key, names_within},
        plural, sanitize,
    },
    wrap,
};

/// For the report of one topic. With `accepts_stragglers`, the command has not waited for late messages.
pub(crate) async fn add_to_report(
    context: &Context,
    topic: &TopicName,
    accepts_stragglers: bool,
    mut view: View,
) -> View {
    let has_moved = matches!(&view, View::Report { value, .. } if value["ending"].get("moved").is_some());
    if has_moved && let View::Report { value, text, .. } = &mut view {
        // Only stored final offsets prove the count. Another operator may have used `--accept-stragglers`.
        let is_checked = !accepts_stragglers
            && last_move(context, topic).await.is_some_and(|last| !last.final_to.is_empty());
        // A partition increase that has failed its verification has no report.
        if !text.is_empty() {
            let count = value["stragglers"].as_u64().filter(|_| is_checked);
            let _ = writeln!(text, "  {:18} {}", "late messages", late_messages(count));
        }
        let (kind, delayed_by) = read(context, topic).await;
        if !delayed_by.is_empty() {
            let _ = writeln!(text, "  {:18} {}", "delayed by", sanitize(&delayed_by.join(", ")));
            value["delayedBy"] = delayed_by.into();
        }
        value["fence"] = name(kind).into();
        let _ = writeln!(text, "  {:18} {}", "write fence", describe(kind, topic));
        if let Some(writes) = late_writes(context, topic).await {
            let _ = writeln!(text, "{}", wrap::hanging("  late writes        ", &writes));
        }
        if value["stragglers"].as_u64() > Some(0) || accepts_stranded_producers(context, topic).await {
            let _ = writeln!(text, "{}", wrap::hanging("  plain producers    ", effect_on_producers(kind)));
        }
    }
    if let View::Report { value, text, .. } = &mut view
        && let Ok(migrator) = context.migrator().await
    {
        plain_groups::add(&migrator, topic, "  ", value, text).await;
    }
    view
}

/// For the report of several topics. The text names only the topics that were delayed, had late writes or have
/// no confirmed fence, and it describes each plain group once.
pub(crate) async fn add_to_drain_report(context: &Context, drain: &DrainProgress, mut view: View) -> View {
    let View::Report { value, text, .. } = &mut view else { return view };
    let migrator = &context.migrator().await.ok();
    let rows = value["topics"].as_array_mut().into_iter().flatten().zip(&drain.topics);
    let moved = rows.filter_map(|(row, drained)| match &drained.state {
        TopicState::Ended(report) if matches!(report.ending, MigrationOutcome::Moved(_)) => {
            Some((row, &**report))
        }
        _ => None,
    });
    let reads: Vec<_> =
        moved.map(|(row, report)| add_to_row(context, migrator.as_ref(), report, row)).collect();
    let (remarks, states): (Vec<_>, Vec<_>) = stream::iter(reads).buffered(CONCURRENCY).unzip().await;
    for alike in by_key(remarks.into_iter().flatten(), Remark::key) {
        let names = names_within(alike.iter().map(|remark| remark.topic.as_str()), LINE_OF_NAMES);
        let (subject, remark) = (alike[0].about.subject(), &alike[0].text);
        let _ = writeln!(text, "{}", wrap::hanging("", &format!("{subject} {names}: {remark}")));
    }
    text.push_str(&migration::plain_groups::folded("", &states.concat()));
    view
}

/// A sentence about one topic.
struct Remark<'a> {
    about: About,
    topic: &'a TopicName,
    text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum About {
    Delay,
    SkippedGroups,
    LateWrites,
    PlainProducers,
    Fence(Option<FenceKind>),
    PlainGroups,
}

impl Remark<'_> {
    /// Returns a key that is equal for the remarks which share a line.
    fn key(&self) -> (About, String) {
        let distinction = match self.about {
            _ if is_verbose() => self.topic.to_string(),
            // Equal offsets in two topics are a coincidence.
            About::LateWrites => self.topic.to_string(),
            // The sentence has a command for the topic, and otherwise depends only on the fence.
            About::Fence(_) => String::new(),
            _ => self.text.clone(),
        };
        (self.about, distinction)
    }
}

impl About {
    fn subject(self) -> &'static str {
        match self {
            Self::Delay => "the cutover of",
            Self::SkippedGroups => "skipped groups of",
            Self::LateWrites => "late writes to",
            Self::PlainProducers => "plain producers of",
            Self::Fence(_) => "write fence of",
            Self::PlainGroups => "plain groups of",
        }
    }
}

/// Completes a topic's JSON, and returns what the text should say of it and the states of its plain groups.
async fn add_to_row<'a>(
    context: &Context,
    migrator: Option<&Migrator>,
    report: &'a MigrationReport,
    row: &mut Value,
) -> (Vec<Remark<'a>>, Vec<HandOver>) {
    let topic = &report.topic;
    let mut remarks = Vec::new();
    let mut remark = |about, text| remarks.push(Remark { about, topic, text });
    let (kind, delayed_by) = read(context, topic).await;
    if !delayed_by.is_empty() {
        remark(About::Delay, format!("was delayed by {}", delayed_by.join(", ")));
        row["delayedBy"] = delayed_by.into();
    }
    if !report.skipped.is_empty() {
        let groups: Vec<_> = report.skipped.iter().map(GroupName::as_str).collect();
        remark(About::SkippedGroups, format!("the backlog of {} stays unread", first_few(&groups)));
    }
    if let Some(writes) = late_writes(context, topic).await {
        remark(About::LateWrites, writes);
    }
    if report.stragglers > 0 || accepts_stranded_producers(context, topic).await {
        remark(About::PlainProducers, effect_on_producers(kind).to_owned());
    }
    row["fence"] = name(kind).into();
    if matches!(kind, None | Some(FenceKind::Unfenced)) {
        remark(About::Fence(kind), describe(kind, topic));
    }
    let Some(migrator) = migrator else { return (remarks, Vec::new()) };
    let states = plain_groups::add_to_value(migrator, topic, row).await;
    let states = states.map_err(|error| remark(About::PlainGroups, format!("unknown: {error}")));
    (remarks, states.unwrap_or_default())
}

async fn read(context: &Context, topic: &TopicName) -> (Option<FenceKind>, Vec<String>) {
    let record = record(context, topic).await;
    record.map_or_default(|record| (record.source_fence(), record.delayed_by(&record.id)))
}

/// Names the offsets that reached the source after the cutover, so that `topic tail` can show their records.
async fn late_writes(context: &Context, topic: &TopicName) -> Option<String> {
    let last = last_move(context, topic).await?;
    let ranges =
        last.drain_to.iter().zip(&last.final_to).enumerate().filter(|(_, (cutover, end))| cutover < end);
    let ranges: Vec<_> = ranges
        .map(|(partition, (cutover, end))| format!("{}/{partition}@{cutover} to {}", last.from, end - 1))
        .collect();
    let ranges: Vec<_> = ranges.iter().map(String::as_str).collect();
    (!ranges.is_empty()).then(|| first_few(&ranges))
}

async fn last_move(context: &Context, topic: &TopicName) -> Option<PastCutoverOffsets> {
    context.migration_history(topic).await.ok()?.moves.pop()
}

async fn accepts_stranded_producers(context: &Context, topic: &TopicName) -> bool {
    record(context, topic).await.is_some_and(|record| record.accepts(Risk::StrandedProducers))
}

async fn record(context: &Context, topic: &TopicName) -> Option<Record> {
    context.admin().await.ok()?.migration(topic).await.ok()?
}

fn late_messages(count: Option<u64>) -> String {
    match count {
        None => "not checked; unread and late messages on the old cluster may never be consumed".to_owned(),
        Some(0) => "none seen".to_owned(),
        Some(count) => format!("{} reached the old cluster after the cutover", plural(count, "message")),
    }
}

fn effect_on_producers(kind: Option<FenceKind>) -> &'static str {
    match kind {
        Some(FenceKind::Unfenced) => "their sends are now never consumed; restart them on the new cluster",
        None => "their sends now fail or are never consumed; restart them on the new cluster",
        Some(_) => "their sends now fail if they still use the old cluster; restart them on the new one",
    }
}

fn name(kind: Option<FenceKind>) -> String {
    kind.map_or_else(|| "unknown".to_owned(), |kind| kind.to_string())
}

fn describe(kind: Option<FenceKind>, topic: &TopicName) -> String {
    let verb = match kind {
        Some(FenceKind::Unfenced) => "still accepts",
        None => "may still accept",
        Some(kind) => return kind.to_string(),
    };
    format!(
        "{}; the old cluster {verb} writes, which no group consumes; `{}` reports them",
        name(kind),
        zmsctl!("doctor --topic {}", topic)
    )
}
