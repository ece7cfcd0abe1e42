//! Checks the registry and the clusters, and describes each problem with its impact and remedy.

mod assignor;
mod configs;
mod copies;
mod defaults;
mod fence;
pub(crate) mod finding;
mod java_entries;
mod java_settings;
mod kafka;
mod late_java;
mod limits;
mod links;
mod load;
mod members;
mod migration;
mod outdated;
mod plain_groups;
mod reads;
mod registry;
mod restore;
mod retries;
mod secrets;
mod settings;
mod snapshot;
mod spelling;
mod standby;
pub(crate) mod subject;
mod topic;
mod uncommitted;
mod unfinished;
mod unread;

use zms_sdk_client::{ClusterName, TopicName};

use self::{finding::Finding, snapshot::RegistrySnapshot};
use crate::{context::Context, error::CommandError};

pub(crate) use self::snapshot::Scope;

/// Precedes a remedy that would split a topic if the registry lacked the cluster that it has migrated to.
const UNLESS_RESTORED: &str = "if the registry was restored, run `zmsctl doctor --repair` first";

/// Says what to check. The default is everything.
#[derive(Debug, Default)]
pub(crate) struct Request {
    pub(crate) cluster: Option<ClusterName>,
    pub(crate) topic: Option<TopicName>,
    /// The target of a migration whose preflight checks run too.
    pub(crate) to: Option<ClusterName>,
}

impl Request {
    pub(crate) async fn examine(&self, context: &Context) -> Result<(Scope, Vec<Finding>), CommandError> {
        let admin = context.admin().await?;
        let (snapshot, mut findings) = RegistrySnapshot::read(&admin, self).await?;
        findings.extend(java_entries::check(&admin, &snapshot).await);
        findings.extend(registry::check(&snapshot));
        findings.extend(unfinished::check(&admin, &snapshot).await?);
        findings.extend(spelling::check(&snapshot));
        findings.extend(secrets::check(&*context.registry().await?, &snapshot).await);
        findings.extend(settings::check(&admin, &snapshot).await?);
        let (
            (clusters, responding),
            unread,
            members,
            fences,
            loads,
            links,
            copies,
            defaults,
            configs,
            restore,
        ) = tokio::join!(
            kafka::check(&admin, &snapshot, context.timeout()),
            unread::check(context, &snapshot, self),
            members::check(&admin, &snapshot, context.timeout()),
            fence::check(context, &snapshot, self),
            Box::pin(load::check(context, &snapshot)),
            Box::pin(links::check(context, &admin, &snapshot)),
            Box::pin(copies::check(context, &snapshot, self)),
            Box::pin(defaults::check(context, &snapshot)),
            Box::pin(configs::check(context, &snapshot)),
            Box::pin(restore::check(context, &snapshot, self)),
        );
        findings.extend(
            clusters.into_iter().chain(unread).chain(members).chain(fences).chain(loads).chain(links),
        );
        findings.extend(copies.into_iter().chain(defaults).chain(configs));
        findings.extend(outdated::check(&admin, &snapshot).await);
        findings.extend(java_settings::check(&admin, &snapshot).await);
        findings.extend(Box::pin(late_java::check(context, &snapshot)).await?);
        findings.extend(migration::check(context, &snapshot, self, &responding).await?);
        findings.extend(Box::pin(standby::check(context, &snapshot, &responding)).await?);
        restore.apply_to(&mut findings);
        findings.sort_by(|one, other| (one.severity, &one.subject).cmp(&(other.severity, &other.subject)));
        Ok((snapshot.scope, findings))
    }
}

/// Runs all checks. A finding that applies to several entries is returned once, with their names in
/// `subjects`.
pub(crate) async fn merged_findings(context: &Context) -> Result<Vec<finding::Merged>, CommandError> {
    Ok(finding::merged(&Request::default().examine(context).await?.1))
}
