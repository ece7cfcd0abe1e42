//! Compares the brokers with the registry, and runs the preflight checks for `--to`.

use futures_util::future::join_all;
use zms_core::zmsctl;
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::migration::{Check, CheckStatus, Inventory, MigrationOptions, Migrator};

use super::{Request, finding::Finding, plain_groups, snapshot::RegistrySnapshot, subject::Subject};
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        backlog::history::comes_first,
        inventory::remainder::import_command,
        migration::{checklist::Checklist, remedy},
    },
};

/// `clusters` have responded, so that a dead one does not cost a second timeout.
pub(super) async fn check(
    context: &Context,
    snapshot: &RegistrySnapshot,
    args: &Request,
    clusters: &[ClusterName],
) -> Result<Vec<Finding>, CommandError> {
    let migrator = context.migrator().await?;
    let mut compared = clusters.to_vec();
    if let (Some(topic), None) = (&args.topic, &args.cluster) {
        // An unreadable migration record is already a finding.
        let sources =
            migrator.history(topic).await.unwrap_or_default().into_iter().filter_map(|past| past.from);
        compared = sources.filter(|source| snapshot.cluster(source.as_str()).is_some()).collect();
        compared.sort();
        compared.dedup();
    }
    let (mut findings, states) = Box::pin(plain_groups::check(&migrator, args)).await;
    for (cluster, inventory) in
        compared.iter().zip(join_all(compared.iter().map(|it| migrator.inventory(it))).await)
    {
        match inventory {
            Ok(mut inventory) => {
                for status in &states {
                    inventory.unregistered_groups.retain(|group| *group != status.group);
                    // A group that has moved may have started on the former cluster again.
                    let stranded = inventory
                        .stranded_groups
                        .get_mut(&status.topic)
                        .filter(|_| status.cluster == *cluster);
                    if let Some(groups) = stranded {
                        groups.retain(|group| *group != status.group);
                    }
                }
                for (topic, groups) in &mut inventory.stranded_groups {
                    let reads =
                        groups.iter().map(|group| reads_first(context, snapshot, (group, topic), cluster));
                    let mut is_catching_up = join_all(reads).await.into_iter();
                    groups.retain(|_| is_catching_up.next() != Some(true));
                }
                findings.extend(differences(cluster, &inventory, args));
            }
            Err(error) => findings.push(
                Finding::warning(
                    Subject::new("cluster", &cluster),
                    format!("was not compared with the registry: {error}"),
                )
                .means(INCOMPLETE)
                .action("fix the access to the registry, and run this again"),
            ),
        }
    }
    if let Some(target) = &args.to {
        context.admin().await?.cluster(target).await?;
        findings.extend(preflight(&migrator, args, clusters, target).await?);
    }
    Ok(findings)
}

/// Returns whether a registered group is known to finish the former `cluster`, and to go on by itself.
async fn reads_first(
    context: &Context,
    snapshot: &RegistrySnapshot,
    (group, topic): (&str, &TopicName),
    cluster: &ClusterName,
) -> bool {
    let entry = GroupName::new(group).ok().zip(snapshot.group(group).and_then(|it| it.for_topic(topic)));
    let (Some((group, meta)), Ok(admin)) = (entry, context.admin().await) else { return false };
    comes_first(admin, (&group, &meta), cluster, context.timeout()).await
}

const INCOMPLETE: &str =
    "unregistered topics and groups, and consumers left behind by a migration, may go unreported";

fn differences(cluster: &ClusterName, inventory: &Inventory, args: &Request) -> Vec<Finding> {
    let mut findings = Vec::new();
    let stranded = inventory.stranded_groups.iter();
    for (topic, groups) in stranded.filter(|(topic, _)| args.topic.as_ref().is_none_or(|only| only == *topic))
    {
        findings.extend(groups.iter().map(|group| {
            Finding::warning(
                Subject::new("group", &group),
                format!("still consumes {topic} on cluster {cluster}, which the topic has left"),
            )
            .means("its consumers there receive no new records and report no error")
            .action(format!(
                "`{}` gives it start offsets, and says when and where to restart it",
                zmsctl!("migrate resume {}", topic)
            ))
        }));
    }
    findings.extend(inventory.unknown.iter().map(|check| {
        let finding = if check.is_unread() { Finding::warning } else { Finding::note };
        finding(Subject::new("cluster", &cluster), &check.detail)
            .means(INCOMPLETE)
            .action(remedy::with_override(check).unwrap_or_default())
    }));
    if args.topic.is_some() {
        return findings;
    }
    let found = format!("exists on cluster {cluster} and is not in the registry");
    findings.extend(inventory.unregistered_topics.iter().map(|topic| {
        Finding::note(Subject::new("topic", &topic), &found)
            .means("`zmsctl cluster drain` does not migrate it")
            .action(format!(
                "`{}` registers such topics and their groups, except those that a migration has closed",
                import_command(cluster, [topic.as_str()])
            ))
    }));
    findings.extend(inventory.unregistered_groups.iter().map(|group| {
        Finding::note(Subject::new("group", &group), &found)
            .means(
                "unless it belongs to a standalone reader, its consumers need a restart after each migration",
            )
            .action(format!(
                "nothing, or register it with `{}` and port its consumers to this SDK",
                zmsctl!("cluster import {}", cluster)
            ))
    }));
    findings
}

async fn preflight(
    migrator: &Migrator,
    args: &Request,
    clusters: &[ClusterName],
    target: &ClusterName,
) -> Result<Vec<Finding>, CommandError> {
    let options = MigrationOptions::to(target.clone());
    let mut results = Vec::new();
    if let Some(topic) = &args.topic {
        results.push((topic.clone(), migrator.preflight_alone(topic, &options).await?));
    } else {
        for source in clusters.iter().filter(|source| *source != target) {
            let plans = migrator.preflight_drain(source, &options).await?;
            results.extend(plans.into_iter().map(|(plan, preflight)| (plan.topic, preflight)));
        }
    }
    let findings = results.iter().flat_map(|(topic, preflight)| {
        let checks = Checklist::new(topic, preflight).0.into_iter();
        checks.filter_map(move |check| finding(Subject::new("topic", &topic), &check, target))
    });
    Ok(findings.collect())
}

fn finding(subject: Subject, check: &Check, target: &ClusterName) -> Option<Finding> {
    let found = format!("{}: {}", check.name, check.detail);
    let (finding, verdict) = match check.status {
        CheckStatus::Pass => return None,
        CheckStatus::Warn => (Finding::warning(subject, found), "is not blocked by this"),
        CheckStatus::Unknown => (Finding::warning(subject, found), "has a risk that could not be ruled out"),
        CheckStatus::Block => (Finding::error(subject, found), "cannot start"),
    };
    Some(
        finding
            .means(format!("a migration to {target} {verdict}"))
            .action(remedy::with_override(check).unwrap_or_default()),
    )
}
