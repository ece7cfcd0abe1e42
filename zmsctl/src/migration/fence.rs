//! Adds what only the record knows to the report of a completed migration: the old cluster's write fence, and
//! the instances that have delayed the cutover.

use std::fmt::Write as _;

use zms_sdk::{
    TopicName,
    migration::{DrainProgress, FenceKind, MigrationOutcome, TopicState},
};

use crate::{context::Context, output::view::View, text::sanitize};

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
    }
    view
}

/// For the report of a cluster drain. The text names only the topics that were delayed, or
/// have no confirmed fence.
pub(crate) async fn add_to_drain_report(context: &Context, drain: &DrainProgress, mut view: View) -> View {
    let View::Report { value, text, .. } = &mut view else { return view };
    for (row, drained) in value["topics"].as_array_mut().into_iter().flatten().zip(&drain.topics) {
        let TopicState::Ended(report) = &drained.state else { continue };
        let (topic, MigrationOutcome::Moved(_)) = (&report.topic, &report.ending) else { continue };
        let (kind, delayed_by) = read(context, topic).await;
        if !delayed_by.is_empty() {
            let _ = writeln!(text, "{topic} was delayed by {}", sanitize(&delayed_by.join(", ")));
            row["delayedBy"] = delayed_by.into();
        }
        row["fence"] = name(kind).into();
        if matches!(kind, None | Some(FenceKind::Unfenced)) {
            let _ = writeln!(text, "write fence of {topic}: {}", describe(kind, topic));
        }
    }
    view
}

async fn read(context: &Context, topic: &TopicName) -> (Option<FenceKind>, Vec<String>) {
    let record = async { context.admin().await.ok()?.migration(topic).await.ok()? }.await;
    record.map(|record| (record.source_fence(), record.delayed_by(&record.id))).unwrap_or_default()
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
