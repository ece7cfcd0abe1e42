//! Looking at moves without touching them.

use serde_json::{Value, json};
use zms_sdk::{
    TopicName,
    migration::{CoordinatorConfig, MigrationProgress, PastMigration, PastOutcome, Phase},
};

use super::{messages::way_back, progress};
use crate::{
    context::Context,
    error::CommandError,
    output::{
        text::visible,
        view::{View, table},
    },
    time::utc,
};

const MOVES: &[&str] = &["topic", "from", "to", "mode", "phase", "startedAt", "begunBy", "waitsFor"];
const PAST: &[&str] = &["endedAt", "from", "to", "outcome", "id"];
const CLIENTS: &[&str] = &["client", "role", "answer"];

/// All moves under way.
pub(super) async fn all(context: &Context) -> Result<View, CommandError> {
    let moves = context.moves(CoordinatorConfig::default()).await?;
    let running = moves.running().await?;
    Ok(View::Many { columns: MOVES, rows: running.iter().map(value).collect() })
}

/// One topic's move, in full.
pub(super) async fn one(context: &Context, topic: &TopicName) -> Result<View, CommandError> {
    let moves = context.moves(CoordinatorConfig::default()).await?;
    let Some(progress) = moves.status(topic).await? else {
        let cluster = context.admin().await?.topic(topic).await?.cluster;
        let value = json!({ "topic": topic.as_str(), "phase": "idle", "cluster": cluster.as_str() });
        return Ok(View::Report {
            value,
            text: format!("{topic} is on {cluster} and was never moved\n"),
            failure: None,
        });
    };
    Ok(View::Report { value: value(&progress), text: text(&progress), failure: None })
}

/// How the last moves ended.
pub(super) async fn history(context: &Context, topic: &TopicName) -> Result<View, CommandError> {
    let moves = context.moves(CoordinatorConfig::default()).await?;
    let past = moves.history(topic).await?;
    if past.is_empty() {
        context.admin().await?.topic(topic).await?;
    }
    let row = |past: &PastMigration| {
        let outcome = match past.outcome {
            PastOutcome::Moved => "moved",
            PastOutcome::Aborted => "aborted",
        };
        let [from, to] = [&past.from, &past.to].map(|cluster| cluster.as_ref().map(ToString::to_string));
        json!({ "endedAt": utc(past.ended_at_ms), "from": from, "to": to, "outcome": outcome, "id": past.id })
    };
    Ok(View::Many { columns: PAST, rows: past.iter().map(row).collect() })
}

fn value(progress: &MigrationProgress) -> Value {
    let mut value = progress::value(progress);
    value["startedAt"] = json!(utc(progress.started_at_ms));
    value
}

fn text(progress: &MigrationProgress) -> String {
    let mut text = progress::lines(progress).join("\n") + "\n";
    if progress.phase == Phase::Idle {
        return text + &format!("zmsctl migrate history {} tells how its moves ended\n", progress.topic);
    }
    let clients = progress.clients.iter().map(|client| {
        json!({ "client": client.node, "role": progress::role(&client.role), "answer": progress::answer(client.answer) })
    });
    if !progress.clients.is_empty() {
        text += &table(CLIENTS, &clients.collect::<Vec<_>>());
    }
    let (began, by) = (utc(progress.started_at_ms), visible(&progress.begun_by));
    let (topic, back) = (&progress.topic, way_back(progress));
    text + &format!("begun {began} by {by}\nresume:   zmsctl migrate resume {topic}\ngo back:  {back}\n")
}
