//! Adds what only the registry knows to the report of a completed migration: the old cluster's write fence, the
//! instances that have delayed the cutover, and the plain clients.

use std::fmt::Write as _;

use zms_core::migration::{Record, Risk};
use zms_sdk::{
    TopicName,
    migration::{DrainProgress, FenceKind, MigrationOutcome, TopicState},
};

use super::plain_groups;
use crate::{
    context::Context,
    output::view::View,
    text::{first_few, sanitize},
    wrap,
};

/// For the report of one topic.
pub(crate) async fn add_to_report(context: &Context, topic: &TopicName, mut view: View) -> View {
    if let View::Report { value, text, .. } = &mut view
        && value["ending"].get("moved").is_some()
    {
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

/// For the report of a cluster drain. The text names only the topics that were delayed, or
/// have no confirmed fence.
pub(crate) async fn add_to_drain_report(context: &Context, drain: &DrainProgress, mut view: View) -> View {
    let View::Report { value, text, .. } = &mut view else { return view };
    let migrator = context.migrator().await;
    for (row, drained) in value["topics"].as_array_mut().into_iter().flatten().zip(&drain.topics) {
        let TopicState::Ended(report) = &drained.state else { continue };
        let (topic, MigrationOutcome::Moved(_)) = (&report.topic, &report.ending) else { continue };
        let (kind, delayed_by) = read(context, topic).await;
        if !delayed_by.is_empty() {
            let _ = writeln!(text, "{topic} was delayed by {}", sanitize(&delayed_by.join(", ")));
            row["delayedBy"] = delayed_by.into();
        }
        if let Some(writes) = late_writes(context, topic).await {
            let _ = writeln!(text, "{}", wrap::hanging("", &format!("late writes to {topic}: {writes}")));
        }
        if report.stragglers > 0 || accepts_stranded_producers(context, topic).await {
            let _ = writeln!(text, "plain producers of {topic}: {}", effect_on_producers(kind));
        }
        if let Ok(migrator) = &migrator {
            plain_groups::add(migrator, topic, &format!("{topic}: "), row, text).await;
        }
        row["fence"] = name(kind).into();
        if matches!(kind, None | Some(FenceKind::Unfenced)) {
            let _ = writeln!(text, "write fence of {topic}: {}", describe(kind, topic));
        }
    }
    view
}

async fn read(context: &Context, topic: &TopicName) -> (Option<FenceKind>, Vec<String>) {
    let record = record(context, topic).await;
    record.map(|record| (record.source_fence(), record.delayed_by(&record.id))).unwrap_or_default()
}

/// Names the offsets that reached the source after the cutover, so that `topic tail` can show their records.
async fn late_writes(context: &Context, topic: &TopicName) -> Option<String> {
    let last = context.migration_history(topic).await.ok()?.moves.pop()?;
    let ranges =
        last.drain_to.iter().zip(&last.final_to).enumerate().filter(|(_, (cutover, end))| cutover < end);
    let ranges: Vec<_> = ranges
        .map(|(partition, (cutover, end))| format!("{}/{partition}@{cutover} to {}", last.from, end - 1))
        .collect();
    let ranges: Vec<_> = ranges.iter().map(String::as_str).collect();
    (!ranges.is_empty()).then(|| first_few(&ranges))
}

async fn accepts_stranded_producers(context: &Context, topic: &TopicName) -> bool {
    record(context, topic).await.is_some_and(|record| record.accepts(Risk::StrandedProducers))
}

async fn record(context: &Context, topic: &TopicName) -> Option<Record> {
    context.admin().await.ok()?.migration(topic).await.ok()?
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
        "{}; the old cluster {verb} writes, which no group consumes; `zmsctl doctor --topic {topic}` reports them",
        name(kind)
    )
}
