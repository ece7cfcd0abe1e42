//! Prints the warnings that several commands give after an edit of the registry.

use std::{collections::BTreeMap, time::Duration};

use zms_core::migration::failover::ClientReport;
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, GroupMeta, Safety};

use super::print::note;
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        backlog::stranded::{Query, TopicChange, clusters_of, search},
        brokers::group_creation::{command, on_cluster},
        failure_topics::links::{Role, loss::Losses, setup::GroupChange},
        migration::failover::dead_letter_warnings,
    },
    text::{details::is_verbose, sanitize},
};

/// A cluster can have a reason for each of its topics and groups.
const MAX_REASONS: usize = 6;
/// The request timeout after a route change, which may be a failover from a dead cluster.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Warns about the groups of `topics` that will not read the clusters that those have left.
pub(crate) async fn warn_after_topic_change(context: &Context, topics: &BTreeMap<TopicName, TopicChange>) {
    if topics.values().all(|topic| topic.left.is_empty()) {
        return;
    }
    let groups = match async { Ok::<_, CommandError>(context.admin().await?.groups().await?) }.await {
        Ok(groups) => groups,
        Err(failure) => return warn_unchecked(&failure),
    };
    let mut queries = Vec::new();
    for entry in groups {
        let meta = entry.meta.inspect_err(|error| warn_unchecked(error));
        let (Ok(group), Ok(Some(meta))) = (GroupName::new(&entry.name), meta) else { continue };
        for meta in meta.per_topic() {
            let Some(topic) = topics.get(&meta.topic) else { continue };
            queries.extend(Query::for_clusters(&group, &meta, &topic.meta, &topic.left));
        }
    }
    if !queries.is_empty() {
        warn(context, queries).await;
        note("sends in flight may still reach the previous cluster; `zmsctl doctor` finds those records");
    }
}

/// Warns about unread records on the clusters that a group has left.
pub(crate) async fn warn_after_group_change(
    context: &Context,
    group: &GroupName,
    before: &GroupMeta,
    after: &GroupMeta,
) {
    let left = &clusters_of(&before.cluster, before.gate.as_ref())
        - &clusters_of(&after.cluster, after.gate.as_ref());
    if left.is_empty() || before.topic != after.topic {
        return;
    }
    match async { Ok::<_, CommandError>(context.admin().await?.topic(&after.topic).await?) }.await {
        Ok(topic) => warn(context, Query::for_clusters(group, after, &topic, &left)).await,
        Err(failure) => warn_unchecked(&failure),
    }
}

async fn warn(context: &Context, queries: Vec<Query>) {
    let report = search(context, queries, context.timeout().min(SHORT_TIMEOUT)).await;
    for unread in &report.unread {
        let level = if unread.is_stranded() { "warning" } else { "note" };
        note(&format!("{level}: group {} {}", unread.query.group, unread.summary()));
        note(&format!("  {}", unread.meaning()));
        note(&format!("  do: {}", unread.action()));
    }
    for (cluster, unknown) in &report.unknown {
        note(&format!("warning: cluster {cluster}: {}; `zmsctl doctor` checks again", unknown.summary()));
    }
}

fn warn_unchecked(error: &dyn std::fmt::Display) {
    note(&format!(
        "warning: unread records on the previous cluster are unknown: {error}; `zmsctl doctor` checks again"
    ));
}

/// Prints the [`dead_letter_warnings`] for a topic that has just been registered.
pub(crate) async fn warn_of_dead_letters(context: &Context, name: &TopicName) {
    for warning in dead_letter_warnings(context, name).await {
        note(&format!("warning: {}", sanitize(&warning)));
    }
}

/// Creates a group on the brokers that need that. The entry is written by now, and an SDK consumer creates
/// its own group, so a failure is a warning.
pub(crate) async fn create_group_on_brokers(
    admin: &Admin,
    name: &GroupName,
    group: &GroupMeta,
    timeout: Duration,
) {
    for meta in group.per_topic() {
        for cluster in clusters_of(&meta.cluster, meta.gate.as_ref()) {
            if let Err(error) = on_cluster(admin, &cluster, name.clone(), meta.topic.clone(), timeout).await {
                note(&format!(
                    "warning: group {name} may be missing on the brokers of cluster {cluster}, where Java consumers \
                     would then receive nothing: {error}; after the fix, run `{}`",
                    command(name, &meta.cluster)
                ));
            }
        }
    }
}

/// Names the unhandled messages on a cluster that its topics have left.
pub(crate) async fn warn_of_messages_left(context: &Context, cluster: &ClusterName) {
    let losses = Losses::of_cluster_removal(context, cluster).await;
    warn_of_each(&losses.map_or_else(|error| vec![error.to_string()], |(losses, _)| losses.0));
}

/// Prints the first warnings, and counts the rest.
pub(crate) fn warn_of_each(warnings: &[String]) {
    for warning in first(warnings) {
        note(&format!("warning: {warning}"));
    }
}

fn first(reasons: &[String]) -> Vec<String> {
    match reasons.split_at_checked(MAX_REASONS).filter(|(_, rest)| rest.len() > 1 && !is_verbose()) {
        Some((first, rest)) => [first, &[format!("and {} more, which --verbose lists", rest.len())]].concat(),
        None => reasons.to_vec(),
    }
}

/// States the backlog of a group that is being removed.
pub(crate) async fn warn_of_backlog(context: &Context, name: &GroupName, group: &GroupMeta) {
    for line in Losses::of_backlog(context, name, group).await.0 {
        note(&format!("warning: {line}"));
    }
}

/// Refuses an edit that has losses, unless it is forced.
pub(crate) fn accept_losses(Losses(losses): Losses, safety: Safety) -> Result<(), CommandError> {
    if safety == Safety::Checked && !losses.is_empty() {
        return Err(CommandError::Refused(format!(
            "{}; nothing was changed. --force accepts that",
            first(&losses).join(";\n  ")
        )));
    }
    for loss in losses {
        note(&format!("warning: {loss}"));
    }
    Ok(())
}

/// Says which running members do not follow the group's new links, which they read only at their start.
pub(crate) async fn advise_restart(admin: &Admin, group: GroupChange<'_>) {
    let GroupChange { name, before, after } = group;
    let is_changed = |role: Role| before.and_then(|before| role.topic_of(before)) != role.topic_of(after);
    if !Role::ALL.into_iter().any(is_changed) {
        return;
    }
    let Ok(members) = admin.members(name).await else {
        return note(&format!("restart any running consumers of {name}, so that they follow the change"));
    };
    let reports = members.into_iter().filter_map(|member| member.data);
    let reports: Vec<_> = reports.map(|data| ClientReport::parse(data.to_string().as_bytes())).collect();
    if let Some(topic) = after.retry_topic.as_ref().filter(|_| is_changed(Role::Retries))
        && reports.iter().any(|report| report.retry_topic.as_ref() != Some(topic))
    {
        note(&format!("restart the consumers of {name}: running ones do not read {topic} yet"));
    }
    let mut used = reports.iter().filter_map(|report| report.dead_letter_topic.as_ref());
    if is_changed(Role::DeadLetters)
        && let Some(topic) = used.find(|topic| Some(*topic) != after.dead_letter_topic.as_ref())
    {
        note(&format!(
            "running consumers of {name} send dead letters to {topic} until they restart, and after that if their retry \
             policy names it"
        ));
    }
}
