//! Reports the records, offsets and group members that the target already has.

use futures_util::future::join_all;
use zms_core::{
    metadata::name::GroupName,
    migration::{Cause, Check, PartitionEnds},
    zmsctl,
};

use super::{context::Context, members, transactions::open_partitions};
use crate::migration::text::{first_few, unreadable};

const NAME: &str = "target-contents";

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    check(context)
        .await
        .unwrap_or_else(|error| vec![unreadable(NAME, "the log end offsets", context.target, &error)])
}

async fn check(context: &Context<'_>) -> Result<Vec<Check>, String> {
    let target = context.target;
    let ends = if context.topic_on(target).is_some() { context.ends(target).await? } else { Vec::new() };
    let mut checks = Vec::new();
    let records: i64 = ends.iter().map(|ends| ends.high - ends.start).sum();
    if records > 0 {
        let detail = format!(
            "the topic already has records on {target} (up to {records}): migrating groups without offsets there skip \
             them, and new groups can read them"
        );
        checks.push(
            Check::warn(NAME, detail, "nothing, if they are from an earlier stay of the topic")
                .because(Cause::RecordsOnTarget),
        );
    }
    let open = open_partitions(context, target, &ends).await?;
    if !open.is_empty() {
        let detail = format!(
            "a transaction is open on {target} (partitions: {}); consumers cannot read past it",
            first_few(open)
        );
        checks.push(Check::warn(NAME, detail, "end the transaction, or wait for its timeout"));
    }
    let groups = join_all(context.state.groups.keys().map(|group| check_group(context, group, &ends))).await;
    checks.extend(groups.into_iter().flatten());
    if checks.is_empty() {
        checks.push(Check::pass(
            NAME,
            format!("{target} has no records of the topic and no members of its groups"),
        ));
    }
    Ok(checks)
}

async fn check_group(context: &Context<'_>, group: &GroupName, ends: &[PartitionEnds]) -> Option<Check> {
    let target = context.target;
    let mut found = match context.clusters.group(target, group.as_str()).await {
        Ok(found) => found,
        Err(error) => return Some(unreadable(NAME, &format!("group {group}"), target, &error)),
    };
    found.members.retain(|member| member.may_consume(context.topic.as_str()));
    if !found.members.is_empty() {
        let effect = if context.is_forced() {
            "they would share its partitions"
        } else {
            "the migration waits until they leave"
        };
        let members = first_few(found.members.iter().map(members::label));
        let detail = format!("group {group} already has members on {target} ({members}); {effect}");
        return Some(Check::warn(NAME, detail, "stop those consumers"));
    }
    let commits = found.offsets.get(context.topic.as_str())?;
    let unread = (0..).zip(ends).filter_map(|(partition, ends)| {
        let unread = ends.unread(Some(commits.get(&partition)?.offset));
        Some(unread.end - unread.start)
    });
    let unread: i64 = unread.sum();
    let detail = format!(
        "group {group} has offsets on {target}, and would first consume existing records there (up to {unread})"
    );
    let remedy = format!("review them: {}", zmsctl!("group lag {} --cluster {}", group, target));
    (unread > 0).then(|| Check::warn(NAME, detail, remedy).because(Cause::OffsetsOnTarget))
}
