//! `zmsctl cluster import`.

use std::fmt::Write as _;

use clap::Args;
use glob::Pattern;
use serde_json::{Value, json};
use zms_sdk_client::{ClusterName, engine::FailureKind};
use zms_sdk_operator::admin::{Admin, EntryName};

use crate::{
    args::NewEntryArgs,
    context::Context,
    error::CommandError,
    java_entries,
    ops::edits::import::{
        import,
        report::{Activity, Outcome, Outcomes, Report},
    },
    ops::failure_topics::letters::journal,
    output::{
        print::note,
        view::{View, table},
    },
    text::{
        fold::{LINE_OF_NAMES, names_within},
        plural,
    },
    wrap,
};

pub(crate) const HELP: &str = "\
A group is registered for the topics on which it has committed offsets or members. It keeps its offsets: the command
changes nothing in Kafka, and no existing entry. The report lists everything that was left out, with the reason.

Examples:
  zmsctl cluster import a --plan
  zmsctl cluster import a
  zmsctl cluster import a --match 'orders*' --match 'payments*'
  zmsctl cluster import a --match _schemas    # a topic with an internal name must be spelled out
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
        let mut journal_failure = None;
        if !self.plan {
            // A service that had no registry must not get its replayed letters a second time.
            if let Err(error) = journal::load(context, &self.name).await {
                note(&format!(
                    "warning: letters that were replayed without a registry may be replayed again: {error}"
                ));
                // Brokers with ACLs refuse the journal's name even if no such topic exists.
                let is_denied = matches!(&error, CommandError::Cluster { error, .. } if error.kind == FailureKind::Denied);
                journal_failure = (!is_denied).then_some(error);
            }
            warn_for_java(&admin, report.topics.added().flat_map(str::parse).map(EntryName::Topic)).await;
            warn_for_java(&admin, report.groups.added().flat_map(str::parse).map(EntryName::Group)).await;
        }
        Ok(view(&report, &self.name, self.plan, report.failure().or(journal_failure)))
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

fn view(report: &Report, cluster: &ClusterName, is_plan: bool, failure: Option<CommandError>) -> View {
    let verb = if is_plan { "to add" } else { "added" };
    let mut text = String::new();
    let added: Vec<_> = report.topics.added().collect();
    if !added.is_empty() {
        let _ = writeln!(text, "{}", wrap::hanging(&format!("topics {verb}: "), &added.join(", ")));
    }
    text += &group_table(report);
    // After a long list of additions, the exceptions stay on the screen.
    for (kind, outcomes) in [("topic", &report.topics), ("group", &report.groups)] {
        for (name, reason) in outcomes.left_out() {
            let _ = writeln!(text, "{}", wrap::hanging("left out: ", &format!("{kind} {name}: {reason}")));
        }
    }
    for (kind, outcomes) in [("topic", &report.topics), ("group", &report.groups)] {
        let _ = writeln!(
            text,
            "{} {verb}, {} already registered, {} left out",
            plural(outcomes.added().count() as u64, kind),
            outcomes.registered().count(),
            outcomes.left_out().count()
        );
    }
    for warning in &report.warnings {
        note(&format!("warning: {warning}"));
    }
    let mut value = json!({
        "cluster": cluster.as_str(),
        "plan": is_plan,
        "topics": outcomes_json(&report.topics),
        "groups": outcomes_json(&report.groups),
        "warnings": report.warnings,
    });
    for (name, Activity { members, lag }) in &report.activity {
        value["activity"][name] = json!({ "members": members, "lag": lag });
    }
    View::Report { value, text, failure }
}

/// Lists the added groups, with those that have members first.
fn group_table(report: &Report) -> String {
    let row = |(name, outcome): (&String, &Outcome)| {
        let (Outcome::Added(topics), Some(Activity { members, lag })) = (outcome, report.activity.get(name))
        else {
            return None;
        };
        let state = if *members > 0 { "running" } else { "no members" };
        let topics = names_within(topics.iter().map(String::as_str), LINE_OF_NAMES / 2);
        Some(json!({ "group": name, "state": state, "lag": lag, "topics": topics }))
    };
    let mut rows: Vec<_> = report.groups.0.iter().filter_map(row).collect();
    rows.sort_by_key(|row| row["state"] != "running");
    if rows.is_empty() { String::new() } else { table(&["group", "state", "lag", "topics"], &rows) }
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
