//! `zmsctl cluster import`: registers the topics and groups that a cluster already has.

mod groups;
mod report;
mod topics;

use clap::Args;
use glob::Pattern;
use zms_sdk::{
    ClusterName,
    admin::{Admin, AdminError, EntryName, Format},
    migration::Migrator,
};

use self::report::{Outcome, Report};
use crate::{
    args::NewEntryArgs,
    context::Context,
    error::CommandError,
    java_entries,
    ops::{
        brokers::Brokers,
        dry_run::DryRun,
        problem::{CircuitBreaker, Problem},
        snapshot::Snapshot,
    },
    output::view::View,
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

/// The state of one run.
struct Import<'a> {
    cluster: &'a ClusterName,
    patterns: &'a [Pattern],
    format: Format,
    admin: Admin,
    /// `None` in a plan.
    migrator: Option<Migrator>,
    snapshot: Snapshot,
    brokers: Brokers,
    breaker: CircuitBreaker,
}

impl ImportArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let (cluster, registry) = (&self.name, context.registry().await?);
        let admin = Admin::new(if self.plan { DryRun::over(registry.clone()) } else { registry.clone() });
        let format = self.entry.format(&admin, Some(cluster)).await?;
        admin.check_format(format, cluster).await?;
        let brokers = Brokers::connect(context, &admin, cluster, context.timeout()).await?;
        let listing = brokers.topics().await?;
        for pattern in &self.patterns {
            if !listing.names.iter().chain(&listing.internal).any(|name| pattern.matches(name)) {
                return Err(CommandError::Missing(format!(
                    "no topic on cluster {cluster} matches {pattern}"
                )));
            }
        }
        let snapshot = Snapshot::read(&registry).await?;
        let breaker = CircuitBreaker::default();
        let migrator = if self.plan { None } else { Some(context.migrator().await?) };
        let import =
            Import { cluster, patterns: &self.patterns, format, admin, migrator, snapshot, brokers, breaker };

        let mut report = Report::default();
        import.topics(&listing, &mut report).await;
        if let Err(problem) = import.groups(&listing, &mut report).await {
            report.failure = Some(problem);
        }
        if !self.plan {
            warn_for_java(&import.admin, report.topics.added().flat_map(str::parse).map(EntryName::Topic))
                .await;
            warn_for_java(&import.admin, report.groups.added().flat_map(str::parse).map(EntryName::Group))
                .await;
        }
        Ok(report.view(cluster, self.plan))
    }
}

impl Import<'_> {
    fn matches(&self, name: &str) -> bool {
        self.patterns.is_empty() || self.patterns.iter().any(|pattern| pattern.matches(name))
    }

    /// Adds an entry. Returns `false` if another writer has added it since the snapshot.
    async fn add<M>(&self, write: impl Future<Output = Result<M, AdminError>>) -> Result<bool, Problem> {
        let write = async {
            match write.await {
                Err(AdminError::Exists { .. }) => Ok(false),
                result => Ok(result.map(|_| true)?),
            }
        };
        self.breaker.call(write).await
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

fn left_out(reason: impl Into<String>) -> Outcome {
    Outcome::LeftOut(reason.into())
}
