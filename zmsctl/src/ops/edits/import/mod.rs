//! Registers the topics and groups that a cluster already has.

mod groups;
pub(crate) mod report;
mod topics;

use glob::Pattern;
use zms_sdk_client::ClusterName;
use zms_sdk_operator::{
    admin::{Admin, AdminError, Format},
    migration::Migrator,
};

use self::report::{Outcome, Report};
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        brokers::Brokers,
        problem::{CircuitBreaker, Problem},
        registry::{dry_run::DryRun, snapshot::Snapshot},
    },
};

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

/// Registers the topics that match one of `patterns`, or all if there is none, and their groups. A plan
/// writes nothing.
pub(crate) async fn import(
    context: &Context,
    cluster: &ClusterName,
    patterns: &[Pattern],
    format: Format,
    is_plan: bool,
) -> Result<Report, CommandError> {
    let registry = context.registry().await?;
    let admin = Admin::new(if is_plan { DryRun::over(registry.clone()) } else { registry.clone() });
    admin.check_format(format, cluster).await?;
    let brokers = Brokers::connect(&admin, cluster, context.timeout()).await?;
    let listing = brokers.topics().await?;
    for pattern in patterns {
        if !listing.names.iter().chain(&listing.internal).any(|name| pattern.matches(name)) {
            return Err(CommandError::Missing(format!("no topic on cluster {cluster} matches {pattern}")));
        }
    }
    let snapshot = Snapshot::read(&registry).await?;
    let breaker = CircuitBreaker::default();
    let migrator = if is_plan { None } else { Some(context.migrator().await?) };
    let import = Import { cluster, patterns, format, admin, migrator, snapshot, brokers, breaker };

    let mut report = Report::default();
    import.topics(&listing, &mut report).await;
    if let Err(problem) = import.groups(&listing, &mut report).await {
        report.failure = Some(problem);
    }
    Ok(report)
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

fn left_out(reason: impl Into<String>) -> Outcome {
    Outcome::LeftOut(reason.into())
}
