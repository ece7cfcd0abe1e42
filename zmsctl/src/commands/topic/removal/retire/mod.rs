//! `zmsctl topic retire`: deletes the copy that a migration has left on a cluster.

mod checks;

use std::collections::BTreeMap;

use clap::Args;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use zms_sdk::{
    ClusterName, TopicName,
    migration::{Check, Migrator},
};

use self::checks::{Retirement, check_auto_creation, examine};
use super::{
    Confirmation,
    copy::{COLUMNS, Connections, TopicCopy},
    obstacle,
};
use crate::{
    context::{Context, Output},
    error::CommandError,
    ops::{
        migration::checklist::Checklist,
        problem::{PROBLEM, Problem},
    },
    output::{
        print::note,
        view::{View, list, table},
    },
    signal::Interrupt,
    text::plural,
};

pub(crate) const HELP: &str = "\
The topic must be fenced on that cluster, every group must have consumed it there, and the cluster must not be its
standby. Dead letters must have been replayed or copied. The command refuses if one of these facts cannot be read. The
retained records are deleted, and unless the migration has copied them, they exist nowhere else.

Examples:
  zmsctl topic retire orders --cluster a --plan
  zmsctl topic retire orders --cluster a
  zmsctl topic retire orders payments --cluster a --yes
";

/// The number of topics that are locked and deleted at a time. A lock also delays a failover.
const CONCURRENT_DELETIONS: usize = 4;

#[derive(Debug, Args)]
pub(crate) struct RetireArgs {
    /// The topic names. Nothing is deleted unless all pass their checks.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<TopicName>,
    /// The cluster that the topic has left.
    #[arg(long)]
    cluster: ClusterName,
    /// Only run the checks, and show what would be deleted.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    auto_creation: AutoCreationArgs,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct AutoCreationArgs {
    /// Retire topics even if the brokers create missing topics. A producer that has missed the migration then
    /// creates the topic again, and nobody consumes its records.
    #[arg(long)]
    accept_auto_creation: bool,
}

/// The outcome for several topics.
pub(crate) struct Retired {
    pub(crate) text: String,
    pub(crate) value: Value,
    pub(crate) failure: Option<CommandError>,
}

impl RetireArgs {
    pub(crate) async fn run(mut self, context: &Context) -> Result<View, CommandError> {
        self.names.sort();
        self.names.dedup();
        let (admin, cluster) = (context.admin().await?, &self.cluster);
        admin.cluster(cluster).await?;
        for topic in &self.names {
            admin.topic(topic).await?;
        }
        let found =
            examine(context, &context.migrator().await?, cluster, &self.names, self.auto_creation).await?;
        let (text, value) = preview(&found, cluster);
        let refused = found.iter().filter(|it| obstacle(&it.checks).is_some()).count();
        if self.plan || refused > 0 {
            let message = format!(
                "nothing was deleted, because {refused} of {} did not pass; see the checks",
                plural(found.len() as u64, "topic")
            );
            return Ok(View::Report {
                value,
                text,
                failure: (refused > 0).then_some(CommandError::Refused(message)),
            });
        }
        note(&if context.output() == Output::Table {
            text.trim_end().to_owned()
        } else {
            json!({ "plan": value }).to_string()
        });
        if found.iter().any(|it| it.copy.is_some()) {
            self.confirmation
                .obtain(&format!("delete {} on {cluster}", plural(found.len() as u64, "topic")))
                .await?;
        }
        let Retired { text, value, failure } =
            retire_all(context, &[(cluster.clone(), self.names)].into(), self.auto_creation).await?;
        Ok(View::Report { value, text, failure })
    }
}

/// Returns the check that keeps every topic of `cluster` from being retired, if there is one.
pub(crate) async fn cluster_obstacle(
    context: &Context,
    cluster: &ClusterName,
    auto_creation: AutoCreationArgs,
) -> Result<Option<Check>, CommandError> {
    let brokers = Connections::default().to(context, cluster).await?;
    Ok(obstacle(&[check_auto_creation(&brokers, auto_creation).await]).cloned())
}

fn preview(found: &[Retirement], cluster: &ClusterName) -> (String, Value) {
    let mut lines = Vec::new();
    for Retirement { topic, copy, checks, .. } in found {
        let is_gone = copy.is_none() && obstacle(checks).is_none();
        lines.push(if is_gone {
            format!("{topic} does not exist on {cluster}:")
        } else {
            format!("{topic} on {cluster}:")
        });
        lines.extend(Checklist(checks.clone()).lines());
    }
    let copies: Vec<_> = found.iter().filter_map(|it| it.copy.as_ref()).map(TopicCopy::row).collect();
    let deleted = if copies.is_empty() {
        String::new()
    } else {
        format!("To be deleted:\n{}", table(COLUMNS, &copies))
    };
    let value = |it: &Retirement| {
        let mut row = row(it, cluster);
        row["canRetire"] = obstacle(&it.checks).is_none().into();
        row["checks"] = Checklist(it.checks.clone()).value();
        row
    };
    (lines.join("\n") + "\n" + &deleted, found.iter().map(value).collect())
}

fn row(retirement: &Retirement, cluster: &ClusterName) -> Value {
    let name = || json!({ "topic": retirement.topic.as_str(), "cluster": cluster.as_str() });
    retirement.copy.as_ref().map_or_else(name, TopicCopy::row)
}

/// Checks each copy, and deletes those that pass. The operator has agreed. Ctrl-C starts no further deletion.
pub(crate) async fn retire_all(
    context: &Context,
    copies: &BTreeMap<ClusterName, Vec<TopicName>>,
    auto_creation: AutoCreationArgs,
) -> Result<Retired, CommandError> {
    let (migrator, mut interrupt) = (&context.migrator().await?, Interrupt::install()?);
    let total: usize = copies.values().map(Vec::len).sum();
    let mut rows = Vec::new();
    let mut first_code = None;
    for (cluster, topics) in copies {
        let found = interrupt.cancellable(examine(context, migrator, cluster, topics, auto_creation)).await;
        let found = match found {
            None => break,
            Some(found) => found.unwrap_or_else(|error| unexamined(topics, &error.into())),
        };
        let deletions = stream::iter(found).take_until(interrupt.received());
        let deletions = deletions
            .map(|it| async move { (row(&it, cluster), delete(context, migrator, cluster, it).await) });
        let results: Vec<_> = deletions.buffered(CONCURRENT_DELETIONS).collect().await;
        let was_interrupted = results.len() < topics.len();
        for (mut row, result) in results {
            row["retired"] = result.is_ok().into();
            if let Err(problem) = result {
                first_code.get_or_insert(problem.code);
                row[PROBLEM] = problem.message.into();
            }
            rows.push(row);
        }
        if was_interrupted {
            break;
        }
    }
    let retired = rows.iter().filter(|row| row["retired"] == true).count();
    let all = plural(total as u64, "topic");
    let text = format!("{}Retired {retired} of {all}.\n", list(&[COLUMNS, &["retired"]].concat(), &rows));
    let message = format!("{} of {all} could not be retired; see the table", total - retired);
    let failure =
        (retired < total).then(|| CommandError::WithCode { message, code: first_code.unwrap_or(1) });
    Ok(Retired { text, value: rows.into(), failure })
}

fn unexamined(topics: &[TopicName], problem: &Problem) -> Vec<Retirement> {
    let checks = vec![super::unknown("registry", problem)];
    topics
        .iter()
        .map(|topic| Retirement { topic: topic.clone(), basis: None, copy: None, checks: checks.clone() })
        .collect()
}

async fn delete(
    context: &Context,
    migrator: &Migrator,
    cluster: &ClusterName,
    retirement: Retirement,
) -> Result<(), Problem> {
    let Retirement { topic, basis, copy, checks } = retirement;
    let Some(mut basis) = basis.filter(|_| obstacle(&checks).is_none()) else {
        let reason =
            |check: &Check| format!("{}; do: {}", check.detail, check.remedy.as_deref().unwrap_or_default());
        return Err(Problem::refused(obstacle(&checks).map(reason).unwrap_or_default()));
    };
    // A later topic of this name starts at offset 0 again.
    basis.record.forget_barriers(cluster);
    let work = async {
        if let Some(copy) = &copy {
            copy.delete().await?;
        }
        // This removes the ACLs of the fence, which outlive the topic, and the record's memory of it.
        migrator.reopen(&topic, cluster).await.map_err(CommandError::from)?;
        Ok(())
    };
    basis.locked(&context.registry().await?, &topic, work).await
}
