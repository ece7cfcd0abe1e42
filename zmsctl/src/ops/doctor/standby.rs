//! Finds topics that have a standby but are not protected.

use zms_core::{metadata::path, migration::failover::standby_of, zmsctl};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::{
    admin::AdminError,
    migration::{Check, CheckStatus, FailoverState},
};

use super::{finding::Finding, snapshot::RegistrySnapshot, subject::Subject};
use crate::ops::migration::remedy;
use crate::{context::Context, error::CommandError, ops::migration::failover, text::plural};

const NO_FAILOVER: &str = "the topic does not fail over when its cluster goes down";

/// `responding` are the clusters in scope that have responded, so that a dead one does not cost a timeout for each topic.
pub(super) async fn check(
    context: &Context,
    snapshot: &RegistrySnapshot,
    responding: &[ClusterName],
) -> Result<Vec<Finding>, CommandError> {
    let admin = context.admin().await?;
    let is_dead = |cluster: &ClusterName| {
        snapshot.scope.clusters.contains(cluster.as_str()) && !responding.contains(cluster)
    };
    let (mut findings, mut pairs, mut count) = (Vec::new(), Vec::new(), 0);
    for (name, entry) in
        snapshot.topics.filled.iter().filter(|(name, _)| snapshot.scope.topics.contains(*name))
    {
        let (Ok(topic), Ok(entry)) = (TopicName::new(name), entry) else { continue };
        let Some(configured) = &entry.standby else { continue };
        count += 1;
        if snapshot.is_migrating(name) {
            continue;
        }
        let subject = Subject::new("topic", &name);
        let is_on_standby = *configured == entry.cluster;
        // An unreadable record is already a finding.
        let record = if is_on_standby { admin.migration(&topic).await.ok().flatten() } else { None };
        let Some(standby) = standby_of(entry, record.as_ref()) else {
            findings.push(
                Finding::warning(subject, format!("is on its own standby, cluster {configured}"))
                    .means(NO_FAILOVER)
                    .action(format!(
                        "migrate it back, or choose another: {}",
                        zmsctl!("topic set {} --standby CLUSTER", name)
                    )),
            );
            continue;
        };
        if is_on_standby {
            findings.push(
                Finding::note(&subject, format!("has failed over from {standby} to {configured}"))
                    .means(format!("it stays on {configured}, and {standby} serves as its standby"))
                    .action(format!("to fail back: {}", zmsctl!("topic migrate {} --to {}", name, standby))),
            );
        }
        if !snapshot.clusters.has_node(standby.as_str()) {
            findings.push(
                Finding::error(subject, format!("its standby, cluster {standby}, is not in the registry"))
                    .means(NO_FAILOVER)
                    .action(format!(
                        "add the cluster, or run `{}`",
                        zmsctl!("topic set {} --no-standby", name)
                    )),
            );
        } else if is_dead(standby) {
            findings.push(
                Finding::error(subject, format!("its standby, cluster {standby}, does not respond"))
                    .means(NO_FAILOVER)
                    .action("restore that cluster, or choose another standby"),
            );
        } else if !is_dead(&entry.cluster) {
            pairs.push((topic, standby.clone()));
        }
    }
    if count == 0 {
        return Ok(findings);
    }
    let results = context.migrator().await?.check_standbys(&pairs).await?;
    let mut unblocked = Vec::new();
    for ((topic, standby), checks) in pairs.iter().zip(results) {
        findings.extend(checks.iter().filter_map(|check| finding(topic, standby, check)));
        unblocked.extend(failover::refusal(topic, standby, &checks).is_none().then(|| topic.clone()));
    }
    // The lack of a controller is reported once for all topics.
    for status in failover::statuses(context, &unblocked).await?.iter().filter(|it| !it.lacks_controller) {
        if let (FailoverState::Protected, Some(reason)) = (status.state, &status.reason) {
            findings.push(
                Finding::note(Subject::new("topic", &status.name), reason)
                    .means("the topic fails over, but it is unknown whether these clients can follow")
                    .action(
                        "upgrade old clients, or check their network path and credentials for the standby",
                    ),
            );
        }
        findings.extend(failover::lack_of_protection(status).map(|lack| {
            Finding::warning(Subject::new("topic", &status.name), lack)
                .means("the topic may not fail over when its cluster goes down")
                .action(format!("resolve that, then check: {}", zmsctl!("topic show {}", status.name)))
        }));
    }
    let controllers =
        context.registry().await?.children(path::CONTROLLERS).await.map_err(AdminError::from)?;
    if controllers.unwrap_or_default().is_empty() {
        findings.push(
            Finding::warning(
                Subject::registry(),
                format!("no controller runs for {} with a standby", plural(count, "topic")),
            )
            .means("no topic fails over")
            .action("run `zmsctl serve`"),
        );
    }
    Ok(findings)
}

/// Leaves out the warnings that any migration of the topic would have.
fn finding(topic: &TopicName, standby: &ClusterName, check: &Check) -> Option<Finding> {
    let (subject, found) = (Subject::new("topic", &topic), format!("standby {standby}: {}", check.detail));
    let finding = match check.status {
        CheckStatus::Block => {
            Finding::error(subject, found).means("a failover would not start, or clients would fail after it")
        }
        CheckStatus::Warn if check.risk.is_some() => {
            Finding::warning(subject, found).means("a failover would go ahead in spite of this")
        }
        _ => return None,
    };
    Some(finding.action(remedy::of(check)))
}
