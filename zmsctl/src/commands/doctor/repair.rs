//! `zmsctl doctor --repair`.

use serde_json::json;
use zms_sdk_client::TopicName;

use crate::{
    args::removal::Confirmation,
    context::{Context, Output},
    error::CommandError,
    exit::Exit,
    ops::{
        doctor::Request,
        inventory::Inventory,
        repair::{
            Surveyor,
            plan::{Step, await_clients, carry_out},
        },
    },
    output::{print::note, view::View},
    text::{plural, sanitize},
};

/// Without a `confirmation`, it only shows the plan.
pub(super) async fn run(
    context: &Context,
    request: &Request,
    confirmation: Option<&Confirmation>,
) -> Result<View, CommandError> {
    if request.to.is_some() && request.topic.is_none() && request.cluster.is_none() {
        return Err(CommandError::Usage("with --repair, --to needs --topic or --cluster".to_owned()));
    }
    let inventory = Inventory::new(context).await?;
    if inventory.admin.clusters().await?.is_empty() {
        let message =
            "the registry has no cluster; apply an export, or add every cluster with `zmsctl cluster add`";
        return Err(CommandError::Missing(message.to_owned()));
    }
    for cluster in request.cluster.iter().chain(&request.to) {
        inventory.admin.cluster(cluster).await?;
    }
    await_clients(&inventory.admin, context.timeout()).await?;
    let surveyor = Surveyor::new(&inventory, request.topic.as_ref()).await?;
    let mut steps = surveyor.plan(select(&surveyor, request)?, request.to.as_ref()).await;
    let Some(confirmation) = confirmation else { return Ok(report(&steps, plan_text(&steps))) };
    note(&match context.output() {
        Output::Table => plan_text(&steps).trim_end().to_owned(),
        Output::Json => json!({ "plan": steps }).to_string(),
    });
    if steps.iter().any(|step| step.problem.is_none()) {
        confirmation.obtain("repair the registry").await?;
    }
    carry_out(&inventory.admin, &mut steps, context.timeout()).await;
    Ok(report(&steps, result_text(&steps)))
}

fn select(
    surveyor: &Surveyor<'_>,
    Request { cluster, topic: only, .. }: &Request,
) -> Result<Vec<TopicName>, CommandError> {
    let mut topics = Vec::from_iter(surveyor.topics());
    topics.retain(|topic| {
        only.as_ref().is_none_or(|only| only == topic)
            && cluster.as_ref().is_none_or(|it| surveyor.is_listed_on(topic, it))
    });
    if topics.is_empty() {
        return Err(CommandError::Missing(
            "neither the registry nor a connected client has such a topic; see `zmsctl clients`".to_owned(),
        ));
    }
    Ok(topics)
}

fn plan_text(steps: &[Step]) -> String {
    let mut lines = Vec::new();
    for Step { topic, cluster, changes, .. } in steps.iter().filter(|step| !step.changes.is_empty()) {
        lines.push(format!("topic {topic} is on {}:", cluster.as_deref().unwrap_or_default()));
        lines.extend(changes.iter().map(|change| format!("  {change}")));
    }
    lines.extend(problems(steps));
    lines.push(summary(steps, "to correct", "to confirm"));
    joined(&lines)
}

fn result_text(steps: &[Step]) -> String {
    let mut lines = vec![summary(steps, "corrected", "confirmed")];
    lines.extend(problems(steps));
    let mut next: Vec<_> =
        steps.iter().filter(|step| step.problem.is_none()).flat_map(|step| &step.next).collect();
    next.sort();
    next.dedup();
    lines.extend(next.into_iter().map(|next| format!("Next: {next}")));
    joined(&lines)
}

fn problems(steps: &[Step]) -> impl Iterator<Item = String> {
    steps
        .iter()
        .filter_map(|step| Some(format!("topic {} is not verified: {}", step.topic, step.problem.as_ref()?)))
}

fn summary(steps: &[Step], changed: &str, unchanged: &str) -> String {
    let verified = || steps.iter().filter(|step| step.problem.is_none());
    let corrections = verified().filter(|step| !step.changes.is_empty()).count();
    let (others, left) = (verified().count() - corrections, steps.len() - verified().count());
    format!("{} {changed}, {others} {unchanged}, {left} not verified", plural(corrections as u64, "topic"))
}

/// The lines quote what clients have written.
fn joined(lines: &[String]) -> String {
    lines.iter().flat_map(|line| [sanitize(line), "\n".to_owned()]).collect()
}

fn report(steps: &[Step], text: String) -> View {
    let left = steps.iter().filter(|step| step.problem.is_some()).count() as u64;
    let failure = (left > 0).then(|| CommandError::WithCode {
        message: format!("{} could not be verified", plural(left, "topic")),
        code: Exit::Incomplete,
    });
    View::Report { value: json!({ "topics": steps }), text, failure }
}
