//! Entries that ZMS's Java clients or its console cannot use.

use futures_util::{StreamExt, stream};
use zms_core::migration::{Check, CheckStatus};
use zms_sdk_operator::admin::{Admin, AdminError, EntryName, Format};

use super::{finding::Finding, snapshot::RegistrySnapshot, subject::Subject};
use crate::ops::CONCURRENCY;
use crate::ops::migration::remedy;

pub(super) async fn check(admin: &Admin, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    // A JSON topic or group is reported only if its cluster is not: that is the first entry to convert.
    let is_checked = |format, cluster: &str| {
        format == Format::Properties
            || snapshot.cluster(cluster).is_some_and(|it| it.format() == Format::Properties)
    };
    let clusters =
        snapshot.scope.clusters.iter().filter_map(|name| name.parse().ok()).map(EntryName::Cluster);
    let topics = snapshot.scope.topics.iter().filter_map(|name| {
        snapshot.topic(name).filter(|it| is_checked(it.format(), it.cluster.as_str()))?;
        name.parse().ok().map(EntryName::Topic)
    });
    let groups = snapshot.scope.groups.iter().filter_map(|name| {
        snapshot.group(name).filter(|it| is_checked(it.format(), it.cluster.as_str()))?;
        name.parse().ok().map(EntryName::Group)
    });
    let entries = stream::iter(clusters.chain(topics).chain(groups));
    entries.map(|entry| check_entry(admin, entry)).buffered(CONCURRENCY).concat().await
}

async fn check_entry(admin: &Admin, entry: EntryName) -> Vec<Finding> {
    match admin.check_java(&entry).await {
        Ok(checks) => checks
            .into_iter()
            .map(|check| finding(Subject::new(entry.kind(), &entry.name()), check))
            .collect(),
        // The registry check reports these.
        Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => Vec::new(),
        Err(error) => vec![
            Finding::warning(
                Subject::new(entry.kind(), &entry.name()),
                format!("was not checked for ZMS's Java clients: {error}"),
            )
            .means("its format or ACL may stop them")
            .action("run `zmsctl doctor` again"),
        ],
    }
}

fn finding(subject: Subject, check: Check) -> Finding {
    let action = format!("`{}`", remedy::of(&check));
    let finding = match (check.name, check.status) {
        ("console-access", _) => {
            Finding::note(subject, check.detail).means("edits in the console fail; zmsctl works")
        }
        (_, CheckStatus::Block) => Finding::error(subject, check.detail).means(
            "Java services fail or do not follow route changes; after the fix, restart those that missed one",
        ),
        _ => Finding::warning(subject, check.detail)
            .means("this is harmless if no Java service of ZMS needs the entry"),
    };
    finding.action(action)
}
