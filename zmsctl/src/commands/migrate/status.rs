//! `zmsctl migrate status` and `zmsctl migrate history`.

use serde_json::{Value, json};
use zms_core::zmsctl;
use zms_sdk_client::TopicName;
use zms_sdk_operator::{
    admin::AdminError,
    migration::{
        Blocker, MigrationProgress, Migrator, PastMigration, PastOutcome, Phase, Warning,
        failure_topics::Selection,
        presence::{Presences, Subject},
    },
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    foreground::{failure_topics::inspection, plain_groups},
    ops::migration::{
        coordinators::Coordinators, drain_job::DrainStatus, messages::rollback_command, progress,
    },
    output::view::{View, table},
    text::{details::is_verbose, first_few, plural, sanitize},
    time::utc,
    wrap,
};

const RUNNING: &[&str] =
    &["topic", "from", "to", "mode", "phase", "startedAt", "begunBy", "coordinator", "waitsFor"];
const PAST: &[&str] = &["endedAt", "from", "to", "outcome", "id", "mode", "begunBy", "delayedBy"];
const CLIENTS: &[&str] = &["client", "role", "status"];

/// Lists the unfinished drains, and the running migrations that belong to none.
pub(crate) async fn all(context: &Context) -> Result<View, CommandError> {
    let migrator = context.migrator().await?;
    let running = migrator.running().await?;
    let presences = Presences::read(&context.registry().await?, None).await.map_err(AdminError::from)?;
    let row = |progress: &MigrationProgress| {
        let coordinators = Coordinators::of(&presences, Subject::Migration(&progress.topic));
        let mut row = value(progress, &coordinators);
        if context.output() == Output::Table {
            row["coordinator"] = json!(coordinators.brief());
            row["waitsFor"] = json!(short_blockers(progress));
        }
        row
    };
    let drains = match context.output() {
        Output::Table => DrainStatus::read_all(&context.admin().await?).await?,
        // `cluster show` has a drain's JSON, because scripts take each element here for a migration.
        Output::Json => Vec::new(),
    };
    let is_drained = |progress: &MigrationProgress| {
        !is_verbose()
            && drains.iter().any(|drain| drain.running.iter().any(|name| name == progress.topic.as_str()))
    };
    let rows: Vec<_> = running.iter().filter(|progress| !is_drained(progress)).map(row).collect();
    if drains.is_empty() {
        return Ok(View::Many { columns: RUNNING, rows });
    }
    let mut text: String = drains.iter().map(|drain| drain_text(drain, &running)).collect();
    if !rows.is_empty() {
        text += &table(RUNNING, &rows);
    }
    Ok(View::Report { value: Value::Null, text, failure: None })
}

fn drain_text(drain: &DrainStatus, running: &[MigrationProgress]) -> String {
    const BAR_WIDTH: usize = 20;
    let filled = (BAR_WIDTH * drain.migrated.len()).checked_div(drain.total).unwrap_or(0);
    let own =
        running.iter().filter(|progress| drain.running.iter().any(|name| name == progress.topic.as_str()));
    let blockers =
        own.flat_map(|it| progress::own_waits(it).into_iter().map(|wait| (it.topic.as_str(), wait)));
    let mut lines = vec![
        sanitize(&format!("drain of {} with {}", drain.cluster, drain.job.options.join(" "))),
        format!("  [{:BAR_WIDTH$}] {}", "=".repeat(filled), drain.counts()),
        if drain.coordinators.is_empty() {
            format!("  {}; to continue it: {}", drain.coordinators.describe(), drain.continuation)
        } else {
            wrap::hanging("  ", &drain.coordinators.describe())
        },
    ];
    let waits = progress::first_waits(&blockers.collect::<Vec<_>>());
    lines.extend(waits.iter().map(|wait| wrap::hanging("  waiting: ", wait)));
    lines.join("\n") + "\n"
}

/// Lists the first blockers, with one for all partitions of a group.
fn short_blockers(progress: &MigrationProgress) -> String {
    let describe = |blocker: &Blocker| {
        if let Blocker::GroupBehind { group, cluster, .. } = blocker
            && let Some(behind) = progress.groups.iter().find(|it| it.name == *group).and_then(|it| it.behind)
        {
            return format!("group {group} has {} to consume on {cluster}", plural(behind, "message"));
        }
        blocker.to_string()
    };
    let mut blockers: Vec<_> = progress.waits_for.iter().map(describe).collect();
    blockers.dedup();
    first_few(&blockers.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Shows one topic's migration in detail, with those of its retry and dead-letter topics.
pub(crate) async fn one(context: &Context, topic: &TopicName) -> Result<View, CommandError> {
    let migrator = context.migrator().await?;
    let mut view = own(context, &migrator, topic).await?;
    if let View::Report { value, text, .. } = &mut view {
        plain_groups::add(&migrator, topic, "", value, text).await;
    }
    let selection = Selection::of_last_migration(&migrator, topic).await?;
    inspection::add_to_status(&selection, &migrator, topic, view).await
}

async fn own(context: &Context, migrator: &Migrator, topic: &TopicName) -> Result<View, CommandError> {
    // The progress of a record that cannot be read would look idle.
    context.admin().await?.migration(topic).await?;
    let Some(progress) = migrator.status(topic).await? else {
        let cluster = context.admin().await?.topic(topic).await?.cluster;
        let value = json!({ "topic": topic.as_str(), "phase": "idle", "cluster": cluster.as_str() });
        return Ok(View::Report {
            value,
            text: format!("{topic} is on {cluster} and was never migrated\n"),
            failure: None,
        });
    };
    let coordinators = Coordinators::read(&context.registry().await?, topic).await?;
    Ok(View::Report {
        value: value(&progress, &coordinators),
        text: text(&progress, &coordinators),
        failure: None,
    })
}

/// Lists the outcomes of a topic's recent migrations and partition increases.
pub(crate) async fn history(context: &Context, topic: &TopicName) -> Result<View, CommandError> {
    let migrator = context.migrator().await?;
    let past = migrator.history(topic).await?;
    if past.is_empty() {
        context.admin().await?.topic(topic).await?;
    }
    let record = context.admin().await?.migration(topic).await?.unwrap_or_default();
    let row = |past: &PastMigration| {
        let outcome = match past.outcome {
            PastOutcome::Moved => "moved",
            PastOutcome::Aborted => "aborted",
        };
        let [from, to] = [&past.from, &past.to].map(|cluster| cluster.as_ref().map(ToString::to_string));
        let (mode, begun_by) = record.origin_of(&past.id).unzip();
        let row = json!({
            "endedAt": utc(past.ended_at_ms), "from": from, "to": to, "outcome": outcome, "id": past.id,
            "mode": mode, "begunBy": begun_by, "delayedBy": record.delayed_by(&past.id),
        });
        (past.ended_at_ms, row)
    };
    let mut rows: Vec<_> = past.iter().map(row).collect();
    // Scripts take every JSON row for a migration between two clusters.
    let is_table = context.output() == Output::Table;
    for barrier in record.topic.barriers.iter().filter(|barrier| is_table && barrier.id != record.id) {
        let cluster = barrier.cluster.as_str();
        let row = json!({
            "endedAt": utc(barrier.ended_at_ms), "from": cluster, "to": cluster, "outcome": "grown",
            "id": barrier.id, "mode": "grow", "begunBy": null,
        });
        rows.insert(rows.partition_point(|(at, _)| *at <= barrier.ended_at_ms), (barrier.ended_at_ms, row));
    }
    Ok(View::Many { columns: PAST, rows: rows.into_iter().map(|(_, row)| row).collect() })
}

fn value(progress: &MigrationProgress, coordinators: &Coordinators) -> Value {
    let mut value = progress::value(progress);
    value["coordinators"] = json!(coordinators);
    value["startedAt"] = json!(utc(progress.started_at_ms));
    value
}

fn text(progress: &MigrationProgress, coordinators: &Coordinators) -> String {
    let mut text = progress::lines(progress).join("\n") + "\n";
    if progress.phase == Phase::Idle {
        return text
            + &format!("{} lists its past migrations\n", zmsctl!("migrate history {}", progress.topic));
    }
    if let Some(delayed) = progress.warnings.iter().find(|it| matches!(it, Warning::Delayed { .. })) {
        text = format!("{text}  warning: {}\n", sanitize(&delayed.to_string()));
    }
    let clients = progress.clients.iter().map(|client| {
        json!({ "client": client.node, "role": progress::role(&client.role), "status": progress::ack_status(client.answer) })
    });
    if !progress.clients.is_empty() {
        text += &table(CLIENTS, &clients.collect::<Vec<_>>());
    }
    let (started, by) = (utc(progress.started_at_ms), sanitize(&progress.begun_by));
    let (topic, rollback) = (&progress.topic, rollback_command(progress));
    let resume = if coordinators.is_empty() {
        format!(", so it does not advance\nresume:   {}", zmsctl!("migrate resume {}", topic))
    } else {
        String::new()
    };
    text + &format!("started {started} by {by}\n{}{resume}\nrollback: {rollback}\n", coordinators.describe())
}
