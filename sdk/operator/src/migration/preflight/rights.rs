//! Tries the rights that the coordinator needs to read the topic's state and to migrate its groups.

use futures_util::future::{join, join_all};
use zms_core::{
    metadata::name::{ClusterName, GroupName},
    migration::{BrokerQuery, BrokerResponse, Cause, Check, Commit},
};
use zms_sdk_client::engine::{FailureKind, inspect::ReadAccess};

use super::context::Context;
use crate::migration::{
    options::PreflightScope,
    text::{doctor, unreadable},
};

pub(super) const NAME: &str = "rights";

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let groups = join_all(context.state.groups.keys().map(|group| check_group(context, group)));
    let ((configs, read), groups) = join(join(target_configs(context), source_read(context)), groups).await;
    let mut checks: Vec<_> = configs.into_iter().chain(read).chain(groups.into_iter().flatten()).collect();
    if checks.is_empty() {
        checks.push(Check::pass(
            NAME,
            "this principal may describe the topic and its settings, and migrate its groups",
        ));
    }
    checks
}

pub(super) fn missing(right: &str, cluster: &ClusterName, purpose: &str) -> Check {
    let detail = format!("this principal lacks {right} on {cluster}, which the migration needs to {purpose}");
    Check::block(NAME, detail, format!("grant {right} on {cluster}"))
        .because(Cause::MissingRight(purpose.into()))
}

/// The coordinator has already read the settings wherever the topic exists.
async fn target_configs(context: &Context<'_>) -> Option<Check> {
    let (topic, target) = (context.topic, context.target);
    if context.topic_on(target).is_some() {
        return None;
    }
    match context
        .inspect(target, |brokers, topic, timeout| brokers.may_describe_configs(topic, timeout))
        .await
    {
        Ok(true) => None,
        Ok(false) => {
            Some(missing(&format!("DescribeConfigs on topic {topic}"), target, "verify the new topic"))
        }
        Err(error) => Some(unreadable(NAME, "the rights on the topic", target, &error)),
    }
}

/// The coordinator reads the source only when a group without SDK members stops short of the log end offset.
async fn source_read(context: &Context<'_>) -> Option<Check> {
    let (topic, source) = (context.topic, context.source);
    // This reads a record, and could at most warn.
    let is_skipped = context.is_forced() || context.options.checks == PreflightScope::Readiness;
    if is_skipped || !context.state.groups.keys().any(|group| coordinator_commits(context, group)) {
        return None;
    }
    let probe = async {
        let ends = context.ends(source).await?;
        let Some((partition, ends)) = (0..).zip(ends).find(|(_, ends)| ends.stable > ends.start) else {
            return Ok(true);
        };
        let last = [(partition, ends.stable - 1..ends.stable)].into();
        match context.has_gaps(last).await {
            Err(error) if error.kind != FailureKind::Denied => Err(error.reason),
            result => Ok(result.is_ok()),
        }
    };
    match probe.await {
        Ok(true) => None,
        Ok(false) => {
            let detail = format!(
                "this principal lacks Read on topic {topic} on {source}: if the log ends in an offset gap, the migration \
                 cannot confirm that a group without SDK members has finished"
            );
            Some(
                Check::warn(NAME, detail, format!("grant Read on topic {topic} on {source}"))
                    .because(Cause::MissingRight("confirm the end of a backlog".into())),
            )
        }
        Err(error) => {
            let detail = format!("cannot read the rights on the topic on {source}: {error}");
            Some(Check::unknown(NAME, detail, doctor(source)).because(Cause::FailedRead(source.clone())))
        }
    }
}

async fn check_group(context: &Context<'_>, group: &GroupName) -> Vec<Check> {
    let (topic, target) = (context.topic, context.target);
    let unknown = |cluster, error| unreadable(NAME, &format!("the rights on group {group}"), cluster, &error);
    let mut checks = Vec::new();
    for cluster in [context.source, target].into_iter().skip(usize::from(context.is_forced())) {
        match context.clusters.group(cluster, group.as_str()).await {
            Ok(_) => {}
            Err(error) if error.kind == FailureKind::Denied => {
                checks.push(missing(&format!("Describe on group {group}"), cluster, "read its offsets"));
            }
            Err(error) => checks.push(unknown(cluster, error)),
        }
    }
    if coordinator_commits(context, group) && !has_start_offsets(context, group).await {
        let purpose = "commit start offsets for a group without SDK members";
        match context.may_consume(target, group.as_str()).await {
            Ok(ReadAccess::Allowed) => {}
            Ok(ReadAccess::GroupDenied) => {
                checks.push(missing(&format!("Read on group {group}"), target, purpose));
            }
            Ok(ReadAccess::TopicDenied) => {
                checks.push(missing(&format!("Read on topic {topic}"), target, purpose));
            }
            Err(error) => checks.push(unknown(target, error)),
        }
    }
    checks
}

/// Returns `true` if the group has no SDK member to commit its start offsets on the target.
fn coordinator_commits(context: &Context<'_>, group: &GroupName) -> bool {
    let mut members = context.state.members.get(group).into_iter().flat_map(|it| it.values().flatten());
    !context.is_broadcast(group) && members.next().is_none()
}

async fn has_start_offsets(context: &Context<'_>, group: &GroupName) -> bool {
    let query = BrokerQuery::committed(context.target, group);
    let record = context.state.migration();
    let is_valid = |commit: &Commit| {
        !commit.tag.as_ref().zip(record).is_some_and(|(tag, record)| record.was_aborted(tag.as_str()))
    };
    // A copy moves the start offsets beyond any existing commit.
    !context.options.copies_history
        && context.topic_on(context.target).is_some()
        && matches!(context.ask(query).await, BrokerResponse::Committed(commits) if commits.iter().all(|it| it.as_ref().is_some_and(is_valid)))
}
