//! The retry and dead-letter topics in a plan, in `migrate status` and in `migrate verify`.

use std::fmt::Write as _;

use futures_util::future::try_join_all;
use serde_json::{Value, json};
use zms_sdk::{migration::{failure_topics::{Stage, Selection, Covered}, Check, CheckStatus, Migrator, Mode, Preflight}, TopicName};

use super::{KEY, kind, label};
use crate::{error::CommandError, migration::{options::MigrationArgs, plan::Plan}, ops::migration::progress, output::view::View};

const CHECK: &str = "failure-topics";

    /// Returns a plan for each of the [unfinished](Selection::unfinished) topics, in their order.
    pub(crate) async fn plans(
        selection: &Selection,
        migrator: &Migrator,
        args: &MigrationArgs,
    ) -> Result<Vec<Plan>, CommandError> {
        let plan = async |Covered { topic, cluster, stage, .. }: &Covered| {
            let mut plan = Plan {
                topic: topic.name.clone(),
                from: cluster.clone(),
                to: args.to.clone(),
                mode: args.mode(),
                resumes: None,
                preflight: Preflight::default(),
            };
            if let Stage::Running(record) = stage {
                plan.from = record.from.clone().unwrap_or(plan.from);
                plan.mode = record.mode.clone();
                plan.resumes = Some(record.phase.clone());
            } else {
                plan.preflight = migrator.preflight(&topic.name, &args.to_options_for(topic)).await?;
            }
            Ok(plan)
        };
        try_join_all(selection.unfinished().map(&plan)).await
    }

    /// Returns whether a blocked topic keeps its parents from starting. During an outage, nothing may delay
    /// them.
    pub(crate) fn holds_parents(selection: &Selection, args: &MigrationArgs) -> bool {
        selection.is_new() && args.mode() != Mode::Forced
    }

    /// Returns the check that refuses the parents, if one of the `plans` is blocked and holds them.
    pub(crate) fn obstacle(selection: &Selection, plans: &[Plan], args: &MigrationArgs) -> Option<Check> {
        let names = blocked(plans).filter(|_| holds_parents(selection, args))?;
        let detail = format!("{names} must migrate with it, and cannot start");
        Some(Check::block(CHECK, detail, format!("resolve the blocking checks of {names}")))
    }

    /// Adds the `plans` to that of the parent.
    pub(crate) fn add_to_plan(selection: &Selection, plans: &[Plan], mut view: View) -> View {
        let View::Report { value, text, failure } = &mut view else { return view };
        let mut rows = Vec::new();
        for (Covered { topic, .. }, plan) in selection.unfinished().zip(plans) {
            let _ = write!(
                text,
                "\nThe {} of group {} migrates too:\n{}",
                kind(topic),
                topic.group,
                plan.text()
            );
            rows.push(label(topic, plan.value()));
        }
        if let Some(names) = blocked(plans) {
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
        for covered in selection: &Selection.covered {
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
        for (_, reason) in selection: &Selection.staying {
            let _ = writeln!(text, "{reason}");
        }
        if !selection.record.is_running() && selection.unfinished().next().is_some() {
            let _ = writeln!(text, "The migration is unfinished; do: zmsctl migrate resume {parent}");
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
                let remedy = format!("zmsctl migrate resume {parent}");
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
        let staying = selection.staying.iter().filter(|(topic, _)| topic.is_taken_along());
        rows.extend(staying.map(|(topic, reason)| label(topic, json!({ "stays": reason }))));
        if !rows.is_empty() {
            value[KEY] = rows.into();
        }
    }

fn blocked(plans: &[Plan]) -> Option<String> {
    let names: Vec<_> =
        plans.iter().filter(|plan| !plan.can_begin()).map(|plan| plan.topic.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}
