//! Finds stopped consumers with unread records, which either hold up the migration or stay behind.

use std::{collections::HashMap, ops::Range};

use futures_util::future::{join, join_all};
use zms_core::{
    metadata::{ConsumeFrom, name::GroupName},
    migration::{BrokerQuery, BrokerResponse, Cause, Check, PartitionEnds, Risk},
    text::plural,
    zmsctl,
};
use zms_sdk_client::engine::inspect::Committer;

use super::context::Context;
use crate::migration::{inventory::owners, text::unreadable};

pub(super) const NAME: &str = "backlog";

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    if context.is_forced() {
        return Vec::new();
    }
    let ends = match context.ends(context.source).await {
        Ok(ends) if ends.iter().all(|ends| ends.start >= ends.high) => return Vec::new(),
        Ok(ends) => ends,
        Err(error) => return vec![unreadable(NAME, "the end offsets", context.source, &error)],
    };
    let topic = context.topic.as_str();
    let scan = context.source_groups().await;
    let readers = scan.groups.iter().filter(|(name, group)| {
        let is_sdk = owner(context, name).is_some() || group.has_commit_by(topic, Committer::Sdk);
        let is_registered = context.state.groups.keys().any(|registered| registered.as_str() == *name);
        group.is_simple && group.offsets.contains_key(topic) && is_sdk && !is_registered
    });
    let readers: Vec<_> = readers.map(|(name, _)| reader(context, name, &ends)).collect();
    let groups = context.state.groups.keys().map(|group| stopped_group(context, group, &ends));
    let (groups, readers) = join(join_all(groups), join_all(readers)).await;
    groups.into_iter().chain(readers).flatten().collect()
}

async fn stopped_group(context: &Context<'_>, group: &GroupName, ends: &[PartitionEnds]) -> Option<Check> {
    let Context { topic, source, .. } = *context;
    let entry = &context.state.groups.get(group)?.value;
    let plain = context.plain_group(group.as_str()).await;
    if plain.is_some_and(|plain| plain.group.is_dismissed) {
        return None;
    }
    let has_plain_members =
        plain.and_then(|it| it.described.get(source)).is_some_and(|it| !it.members.is_empty());
    if has_plain_members || entry.broadcast || (context.is_running(group) && !entry.suspend) {
        return None;
    }
    let commits = match context.ask(BrokerQuery::committed(source, group)).await {
        BrokerResponse::Committed(commits) => commits,
        BrokerResponse::Unreadable(reason) => {
            return Some(unreadable(NAME, &format!("the backlog of group {group}"), source, &reason));
        }
        _ => return None,
    };
    // The coordinator goes by the registry's `latest`, but a consumer that has never run may start elsewhere.
    if entry.consume_from == ConsumeFrom::Latest && commits.iter().all(Option::is_none) {
        let detail = format!(
            "group {group} has no offsets and starts at latest, so it will not receive the records on {source}"
        );
        let remedy = format!("if it needs them: {}", zmsctl!("group set {} --consume-from earliest", group));
        return Some(Check::warn(NAME, detail, remedy).because(Cause::NoOffsets(group.as_str().into())));
    }
    let starts = match entry.consume_from {
        ConsumeFrom::Timestamp(time) if commits.iter().all(Option::is_none) => {
            offsets_at(context, time).await
        }
        _ => HashMap::new(),
    };
    let positions = commits.iter().zip(ends).enumerate().map(|(partition, (commit, ends))| {
        let start = starts.get(&partition).map_or(0, |offset| offset.unwrap_or(ends.stable));
        (partition, commit.as_ref().map_or(start, |commit| commit.offset))
    });
    let ranges = match context.unread(source, ends, &positions.collect()).await {
        Ok(ranges) => ranges,
        Err(reason) => {
            return Some(unreadable(NAME, &format!("the backlog of group {group}"), source, &reason));
        }
    };
    let mut unread = 0;
    for (partition, Range { start: from, end: to }) in ranges {
        // The range may hold only transaction markers.
        let remainder = BrokerQuery::Remainder { cluster: source.clone(), partition, from, to };
        if unread > 0 || context.ask(remainder).await != BrokerResponse::Remainder(false) {
            unread += to - from;
        }
    }
    let (state, fix) = match plain {
        Some(_) => ("has no members", "let it run"),
        None if entry.suspend => ("is suspended", "resume it"),
        None => ("has no running consumer", "start one"),
    };
    let detail = format!(
        "group {group} {state}, and has up to {} on {source}; the migration will cut over, but \
         will not end until the group has caught up",
        plural(unread, "unread record")
    );
    let remedy = format!(
        "{fix}, or skip its backlog after the cutover: {}",
        zmsctl!("migrate skip-group {} {}", topic, group)
    );
    // Starting a consumer does not help a suspended group, so a report must not list it among the stopped ones.
    let is_suspended = plain.is_none() && entry.suspend;
    let cause = if is_suspended { Cause::Other } else { Cause::Backlog(group.as_str().into()) };
    (unread > 0).then(|| Check::warn(NAME, detail, remedy).because(cause))
}

/// Returns each partition's first offset from that time on. If the lookup fails, all records count as unread,
/// as they do for the coordinator.
async fn offsets_at(context: &Context<'_>, timestamp_ms: i64) -> HashMap<usize, Option<i64>> {
    let offsets =
        context.shared.clusters.offsets_for_times(context.source, context.topic, timestamp_ms).await;
    let indexed = |(partition, offset)| Some((usize::try_from(partition).ok()?, offset));
    offsets.into_iter().flatten().filter_map(indexed).collect()
}

/// A broadcast instance or standalone reader that stores its offsets under `name` finishes the source when it
/// runs. Release 0.1.5 does so only during the migration, and the commits do not tell the release.
async fn reader(context: &Context<'_>, name: &str, ends: &[PartitionEnds]) -> Option<Check> {
    // An instance counts as plain until one has registered, as after a restore of the registry. No restart
    // would make it finish the source.
    let may_be_instance = owner(context, name).is_some_and(|group| context.is_broadcast(group));
    if !may_be_instance && context.plain_group(name).await.is_some() {
        return None;
    }
    let source = context.source;
    let remedy = format!("run it during the migration, or delete group {name} on {source} if it is obsolete");
    Some(match has_unread(context, name, ends).await {
        Ok(false) => return None,
        Ok(true) if owner(context, name).is_some_and(|group| !context.is_running(group)) => {
            let detail = format!(
                "the broadcast instance {name} is stopped, and with release 0.1 would never receive its unread \
                 records on {source}"
            );
            Check::block(NAME, detail, remedy).unless_accepted(Risk::StrandedConsumers)
        }
        Ok(true) => Check::warn(
            NAME,
            format!(
                "{name} has unread records on {source}, and with release 0.1 receives them only if it is running"
            ),
            remedy,
        ),
        Err(error) => unreadable(NAME, &format!("the backlog of {name}"), source, &error),
    })
}

async fn has_unread(context: &Context<'_>, name: &str, ends: &[PartitionEnds]) -> Result<bool, String> {
    // During a cluster drain, the scan's offsets can be hours old.
    let group = context.clusters.group(context.source, name).await.map_err(|error| error.reason)?;
    let positions = group.positions(context.topic.as_str());
    for (partition, Range { start: from, end: to }) in
        context.unread(context.source, ends, &positions).await?
    {
        match context
            .ask(BrokerQuery::Remainder { cluster: context.source.clone(), partition, from, to })
            .await
        {
            BrokerResponse::Remainder(false) => {}
            BrokerResponse::Unreadable(reason) => return Err(reason),
            _ => return Ok(true),
        }
    }
    Ok(false)
}

fn owner<'a>(context: &Context<'a>, name: &str) -> Option<&'a GroupName> {
    context.state.groups.keys().find(|group| owners(name).any(|owner| owner == group.as_str()))
}
