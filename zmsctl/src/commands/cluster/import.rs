//! `zmsctl cluster import`.

use std::fmt::Write as _;

use clap::Args;
use glob::Pattern;
use serde_json::{Value, json};
use zms_sdk::{
    ClusterName,
    admin::{Admin, EntryName},
};

use crate::{
    args::NewEntryArgs,
    context::Context,
    error::CommandError,
    java_entries,
    ops::edits::import::{
        import,
        report::{Outcome, Outcomes, Report},
    },
    output::{
        print::note,
        view::{View, table},
    },
    text::plural,
};

pub(crate) const HELP: &str = "\
A group is registered for the topics on which it has committed offsets or members. It keeps its offsets: the command
changes nothing in Kafka, and no existing entry. The report lists everything that was left out, with the reason.

Examples:
  zmsctl cluster import a --plan
  zmsctl cluster import a
  zmsctl cluster import a --match 'orders*' --match 'payments*'
";

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// The cluster, which must be in the registry.
    name: ClusterName,
    /// Import only the topics that match this pattern, and their groups. Repeatable.
    #[arg(long = "match", value_name = "GLOB")]
    patterns: Vec<Pattern>,
    /// Show what would be registered, and write nothing.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    entry: NewEntryArgs,
}

impl ImportArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = context.admin().await?;
        let format = self.entry.format(&admin, Some(&self.name)).await?;
        let report = import(context, &self.name, &self.patterns, format, self.plan).await?;
        if !self.plan {
            warn_for_java(&admin, report.topics.added().flat_map(str::parse).map(EntryName::Topic)).await;
            warn_for_java(&admin, report.groups.added().flat_map(str::parse).map(EntryName::Group)).await;
        }
        Ok(view(&report, &self.name, self.plan))
    }
}

/// New entries of one kind have the same format, cluster and ACL, so none has a problem unless the first has.
async fn warn_for_java(admin: &Admin, entries: impl Iterator<Item = EntryName>) {
    let mut entries = entries.peekable();
    let Some(first) = entries.peek() else { return };
    if !admin.check_java(first).await.is_ok_and(|checks| checks.is_empty()) {
        java_entries::warn(admin, entries).await;
    }
}

fn view(report: &Report, cluster: &ClusterName, is_plan: bool) -> View {
    let verb = if is_plan { "to add" } else { "added" };
    let (mut rows, mut summary) = (Vec::new(), String::new());
    for (kind, outcomes) in [("topic", &report.topics), ("group", &report.groups)] {
        let row =
            |name, result, detail| json!({ "kind": kind, "name": name, "result": result, "detail": detail });
        for (name, outcome) in &outcomes.0 {
            if let Outcome::Added(topics) = outcome {
                rows.push(row(name.as_str(), verb, topics.join(", ")));
            }
        }
        rows.extend(outcomes.left_out().map(|(name, reason)| row(name, "left out", reason.to_owned())));
        let _ = writeln!(
            summary,
            "{} {verb}, {} already registered, {} left out",
            plural(outcomes.added().count() as u64, kind),
            outcomes.registered().count(),
            outcomes.left_out().count()
        );
    }
    // After a long list of additions, the exceptions stay on the screen.
    rows.sort_by_key(|row| row["result"] != verb);
    let list =
        if rows.is_empty() { String::new() } else { table(&["kind", "name", "result", "detail"], &rows) };
    for warning in &report.warnings {
        note(&format!("warning: {warning}"));
    }
    let value = json!({
        "cluster": cluster.as_str(),
        "plan": is_plan,
        "topics": outcomes_json(&report.topics),
        "groups": outcomes_json(&report.groups),
        "warnings": report.warnings,
    });
    View::Report { value, text: list + &summary, failure: report.failure() }
}

fn outcomes_json(outcomes: &Outcomes) -> Value {
    let added = outcomes.0.iter().filter_map(|(name, outcome)| match outcome {
        Outcome::Added(topics) if topics.is_empty() => Some(json!({ "name": name })),
        Outcome::Added(topics) => Some(json!({ "name": name, "topics": topics })),
        _ => None,
    });
    json!({
        "added": added.collect::<Value>(),
        "alreadyRegistered": outcomes.registered().collect::<Value>(),
        "leftOut": outcomes.left_out().map(|(name, reason)| json!({ "name": name, "reason": reason })).collect::<Value>(),
    })
}
