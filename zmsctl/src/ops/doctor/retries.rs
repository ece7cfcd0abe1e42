//! Reports waiting retries that no member reads, or that are overdue.

use std::time::Duration;

use zms_core::zmsctl;
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, AdminError};

use super::{finding::Finding, links::LinkedGroup, snapshot::RegistrySnapshot, subject::Subject};
use crate::{
    context::Context,
    ops::{
        backlog::failures::{Counter, Retries},
        failure_topics::links::{Role, loss::amount, setup::registered},
    },
    time,
};

/// The threshold of the alert `ZmsRetriesOverdue`. A rebalance or a restart delays a retry for less.
const OVERDUE: Duration = Duration::from_secs(600);

pub(super) async fn check(
    context: &Context,
    admin: &Admin,
    snapshot: &RegistrySnapshot,
    groups: &[LinkedGroup<'_>],
) -> Vec<Finding> {
    let groups: Vec<_> =
        groups.iter().filter_map(|group| Some((group, &group.links.retries.as_ref()?.topic))).collect();
    let entries: Vec<_> = groups.iter().map(|(group, _)| (group.name.clone(), group.entry.clone())).collect();
    let counts = match Counter::new(context).await {
        Ok(mut counter) => counter.count(context, &entries).await,
        Err(error) => return groups.iter().map(|(group, _)| unknown(group, &error.to_string())).collect(),
    };
    let mut findings = Vec::new();
    for ((group, topic), found) in groups.into_iter().zip(counts) {
        let retries = found.retries;
        if let Some(failure) = retries.waiting.failure().or(retries.overdue_ms.failure()) {
            let cluster = snapshot.topic(topic.as_str()).map_or(&group.entry.cluster, |entry| &entry.cluster);
            findings.push(unknown(group, &failure.message).without_reading(cluster.as_str()));
        }
        if retries.waiting.value().is_some_and(|waiting| waiting > 0) {
            let finding = waiting(admin, group, topic, &retries).await;
            findings.extend(finding.unwrap_or_else(|error| Some(unknown(group, &error.to_string()))));
        }
    }
    findings
}

async fn waiting(
    admin: &Admin,
    group: &LinkedGroup<'_>,
    topic: &TopicName,
    retries: &Retries,
) -> Result<Option<Finding>, AdminError> {
    let name = &group.name;
    let subject = Subject::new("group", &name);
    let count = amount(Role::Retries, &retries.waiting);
    let members = admin.members(name).await?;
    let readers = match GroupName::new(topic.as_str()) {
        Ok(reader) => registered(admin.members(&reader).await)?.unwrap_or_default(),
        Err(_) => Vec::new(),
    };
    if !members.is_empty() && readers.is_empty() {
        let action = if members.iter().all(|member| member.proto.is_none()) {
            "start a member that uses this SDK, because ZMS's Java consumers do not read a retry topic"
                .to_owned()
        } else if group.entry.retry_topic.is_some() {
            "restart a member".to_owned()
        } else {
            format!("`{}`, then restart a member", Role::Retries.command(name, topic))
        };
        let found = format!("has {count} in {topic}, which none of its members reads");
        return Ok(Some(
            Finding::warning(subject, found)
                .means("they are not handled, and the retention will delete them")
                .action(action),
        ));
    }
    let overdue_ms = retries.overdue_ms.value().unwrap_or(0);
    // A suspended group has a note of its own, but a running one does not expect its reader to be suspended.
    if Duration::from_millis(overdue_ms) < OVERDUE || group.entry.suspend {
        return Ok(None);
    }
    let action = if retries.is_suspended {
        format!("`{}`", zmsctl!("group set {} --suspend false", topic))
    } else if members.is_empty() {
        "start the group's consumers before the retention deletes the retries".to_owned()
    } else {
        format!(
            "look for a blocked message in the members' logs, and watch `{}`",
            zmsctl!("group lag {}", name)
        )
    };
    let age = time::since(time::now_ms().saturating_sub(overdue_ms));
    let found = format!("has {count} in {topic}, the most overdue by {age}");
    Ok(Some(
        Finding::warning(subject, found)
            .means("failed messages are not attempted again in time")
            .action(action),
    ))
}

fn unknown(group: &LinkedGroup<'_>, reason: &str) -> Finding {
    Finding::warning(
        Subject::new("group", &group.name),
        format!("its waiting retries cannot be read: {reason}"),
    )
    .means("some may be overdue")
    .action("fix the cause and run this again")
}
