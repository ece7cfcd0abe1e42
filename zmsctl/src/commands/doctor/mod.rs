//! `zmsctl doctor`.

mod repair;

use clap::Args;
use serde_json::json;
use zms_sdk_client::{ClusterName, TopicName};

use crate::{
    args::removal::Confirmation,
    context::{Context, Output},
    error::CommandError,
    exit::Exit,
    ops::doctor::{
        Request, Scope,
        finding::{self, Finding, Severity},
        subject::Subject,
    },
    output::view::View,
    text::plural,
};

pub(crate) const ABOUT: &str = "\
Checks that:
  - entries are readable, consistent, and refer to entries that exist
  - the registry is not older than the clients and the brokers, as it is after a restore
  - each cluster responds and has the expected cluster id
  - the settings of each topic and group are valid for a client
  - each topic exists and has leaders, and the size limits of its brokers, config and producers are consistent
  - the registered consumers of each group are members at the brokers
  - the retry and dead-letter topics of each group exist and would lose nothing, and no retry is unread or overdue
  - each topic could fail over to its standby, if it has one, and a controller runs

Also reports:
  - clusters of a pool whose load is 80% or more
  - unread records on clusters that neither a topic nor its group points to, and writes to a cluster that a topic has left
  - unregistered topics and groups, and consumers that a migration has left behind
  - settings that the ZMS console has erased, or that have no current backup

A finding that applies to several entries is printed and counted once; --output json lists and counts each.
Clusters are checked in parallel, so unreachable ones cost one --wait in total.

Only --repair changes anything. Run it after every restore of the registry. It finds each topic's cluster from
the clients' routes and the brokers, shows its plan, and corrects the topic, its groups and its migration record.

Exit codes: 0 no errors (there may be warnings and notes), 20 at least one error, 6 the registry is unreachable.
With --repair: 0 every topic is verified, 5 no confirmation, 32 a topic is left alone or a client does not follow.

Examples:
  zmsctl doctor
  zmsctl doctor --topic orders
  zmsctl doctor --cluster b --wait 3s
  zmsctl doctor --cluster a --to b
  zmsctl doctor --repair --plan
  zmsctl doctor --output json | jq '.findings[] | select(.severity == \"error\")'
";

#[derive(Debug, Args)]
#[command(after_help = ABOUT)]
pub(crate) struct DoctorArgs {
    /// Check only this cluster, with its topics and groups.
    #[arg(long)]
    cluster: Option<ClusterName>,
    /// Check only this topic, with its clusters and groups.
    #[arg(long)]
    topic: Option<TopicName>,
    /// Also run the preflight checks for a migration to this cluster. A blocking check is an error. With
    /// --repair, the cluster that the selected topics are on, where the evidence does not show it.
    #[arg(long, value_name = "CLUSTER")]
    to: Option<ClusterName>,
    /// Correct a registry that was restored from a backup, instead of running the checks.
    #[arg(long)]
    repair: bool,
    /// Only show what the repair would change.
    #[arg(long, requires = "repair")]
    plan: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl DoctorArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let request = Request { cluster: self.cluster, topic: self.topic, to: self.to };
        if self.repair {
            return Box::pin(repair::run(context, &request, (!self.plan).then_some(&self.confirmation)))
                .await;
        }
        match request.examine(context).await {
            Ok((scope, findings)) => Ok(report(&scope, &findings, context.output())),
            Err(failure) if failure.code() == Exit::RegistryUnreachable => {
                Ok(no_registry(failure, context.output()))
            }
            Err(failure) => Err(failure),
        }
    }
}

fn report(scope: &Scope, findings: &[Finding], output: Output) -> View {
    let number = |severity| match output {
        Output::Table => finding::count_listed(findings, severity),
        Output::Json => findings.iter().filter(|finding| finding.severity == severity).count() as u64,
    };
    let (errors, warnings, notes) =
        (number(Severity::Error), number(Severity::Warning), number(Severity::Note));
    let (clusters, topics, groups) = (scope.clusters.len(), scope.topics.len(), scope.groups.len());
    let value = json!({
        "findings": findings,
        "errors": errors,
        "warnings": warnings,
        "notes": notes,
        "checked": { "clusters": clusters, "topics": topics, "groups": groups },
    });
    let found =
        format!("{}, {}, {}", plural(errors, "error"), plural(warnings, "warning"), plural(notes, "note"));
    let checked = format!(
        "{}, {}, {}",
        plural(clusters as u64, "cluster"),
        plural(topics as u64, "topic"),
        plural(groups as u64, "group")
    );
    let text = format!("{}{found}; checked {checked}\n", finding::list(findings));
    let failure = (errors > 0).then(|| CommandError::WithCode {
        message: format!("doctor found {}", plural(errors, "error")),
        code: Exit::DoctorErrors,
    });
    View::Report { value, text, failure }
}

/// Reports an unreachable registry as a finding, so that the JSON output keeps its shape.
fn no_registry(failure: CommandError, output: Output) -> View {
    let finding = Finding::error(Subject::registry(), failure.to_string())
        .means("running clients keep their current routes; changes do not reach them, and new clients may not start")
        .action("check that ZooKeeper is up and that --zk is correct, or increase --wait");
    let View::Report { value, text, .. } = report(&Scope::default(), &[finding], output) else {
        return View::Printed;
    };
    View::Report { value, text, failure: Some(failure) }
}
