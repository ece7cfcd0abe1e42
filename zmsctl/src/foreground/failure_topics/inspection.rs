//! The retry and dead-letter topics in a plan, in `migrate status` and in `migrate verify`.

use std::fmt::Write as _;

use futures_util::future::try_join_all;
use serde_json::{Value, json};
use zms_core::zmsctl;
use zms_sdk_client::TopicName;
use zms_sdk_operator::migration::{
    Check, CheckStatus, Migrator,
    failure_topics::{CHECK, Covered, Selection, Stage},
};

use super::{KEY, kind, label};
use crate::{error::CommandError, foreground::plan::Plan, ops::migration::progress, output::view::View};

/// Adds the `plans` to that of the parent.
pub(crate) fn add_to_plan(selection: &Selection, plans: &[Plan], mut view: View) -> View {
    let View::Report { value, text, failure } = &mut view else { return view };
    let mut rows = Vec::new();
    for (Covered { topic, .. }, plan) in selection.unfinished().zip(plans) {
        let _ = write!(text, "\nThe {} of group {} migrates too:\n{}", kind(topic), topic.group, plan.text());
        rows.push(label(topic, plan.value()));
    }
    let names = Plan::blocked(plans).map(TopicName::as_str).collect::<Vec<_>>().join(", ");
    if !names.is_empty() {
        failure.get_or_insert(CommandError::Refused(format!(
            "{names} cannot be migrated; see the blocking checks"
        )));
    }
    add_rows(selection, value, rows);
    view
}

/// Adds the state of each topic to the parent's status.
pub(crate) async fn add_to_status(
    selection: &Selection,
    migrator: &Migrator,
    parent: &TopicName,
    mut view: View,
) -> Result<View, CommandError> {
    let View::Report { value, text, .. } = &mut view else { return Ok(view) };
    let mut rows = Vec::new();
    for covered in &selection.covered {
        let Covered { topic, cluster, stage, .. } = covered;
        let _ = writeln!(text, "{} of group {}: {}", kind(topic), topic.group, covered.describe());
        let mut row = json!({ "phase": "idle" });
        if matches!(stage, Stage::Running(_))
            && let Some(status) = migrator.status(&topic.name).await?
        {
            for line in progress::lines(&status) {
                let _ = writeln!(text, "  {line}");
            }
            row = progress::value(&status);
        }
        row["cluster"] = json!(cluster.as_str());
        row["finished"] = json!(matches!(stage, Stage::OnTarget));
        rows.push(label(topic, row));
    }
    for (_, reason) in &selection.staying {
        let _ = writeln!(text, "{reason}");
    }
    if !selection.record.is_running() && selection.unfinished().next().is_some() {
        let _ = writeln!(text, "The migration is unfinished; do: {}", zmsctl!("migrate resume {}", parent));
    }
    add_rows(selection, value, rows);
    Ok(view)
}

/// Verifies the topics that have migrated. One that is unfinished blocks.
pub(crate) async fn verify(
    selection: &Selection,
    migrator: &Migrator,
    parent: &TopicName,
) -> Result<Vec<Check>, CommandError> {
    let verify = async |covered: &Covered| {
        if !matches!(covered.stage, Stage::OnTarget) {
            let remedy = zmsctl!("migrate resume {}", parent).to_string();
            return Ok::<_, CommandError>(vec![Check::block(CHECK, covered.describe(), remedy)]);
        }
        let mut checks = migrator.verify(&covered.topic.name).await?.unwrap_or_default();
        checks.retain(|check| check.status != CheckStatus::Pass);
        for check in &mut checks {
            check.detail = format!("{}: {}", covered.topic.name, check.detail);
        }
        Ok(if checks.is_empty() { vec![Check::pass(CHECK, covered.describe())] } else { checks })
    };
    Ok(try_join_all(selection.covered.iter().map(&verify)).await?.concat())
}

/// Lists `rows` and the topics that stay. The report of a topic without such topics gets no further key.
pub(super) fn add_rows(selection: &Selection, value: &mut Value, mut rows: Vec<Value>) {
    rows.extend(selection.staying.iter().map(|(topic, reason)| label(topic, json!({ "stays": reason }))));
    if !rows.is_empty() {
        value[KEY] = rows.into();
    }
}
