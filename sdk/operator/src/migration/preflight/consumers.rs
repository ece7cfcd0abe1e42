//! Finds groups that use the topic on the source and can neither follow nor be handed over.

use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep};
use zms_core::migration::{Check, Risk};
use zms_sdk_client::engine::inspect::BrokerGroup;

use super::{context::Context, members, share_groups};
use crate::migration::text::{first_few, unreadable};

pub(super) const NAME: &str = "consumers";
pub(super) const CONSEQUENCE: &str = "would stay on the source and receive no new records, without any error";
pub(super) const REMEDY: &str = "stop those consumers, or port them to this SDK with a registered group";
pub(super) const JOIN: &str = "replace ZMS_KAFKA with ZMS_ZK in those instances";
pub(super) const LIMIT: &str = "consumers that neither join a group nor commit";
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than the default `group.initial.rebalance.delay.ms`.
const FIRST_REBALANCE: Duration = Duration::from_secs(5);

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    if context.is_forced() {
        return Vec::new();
    }
    let (mut checks, of_registered) = join(unregistered(context), members::checks(context)).await;
    checks.extend(of_registered);
    checks.extend(Box::pin(share_groups::checks(context)).await);
    if checks.is_empty() && context.plain_groups().await.as_ref().is_ok_and(Vec::is_empty) {
        let source = context.source;
        checks.push(Check::pass(NAME, format!("every group of the topic on {source} can follow")));
    }
    if let Some(first) = checks.first_mut() {
        first.limit = Some(LIMIT);
    }
    checks
}

async fn unregistered(context: &Context<'_>) -> Vec<Check> {
    let topic = context.topic.as_str();
    let scan = context.source_groups().await;
    let registered = context.shared.groups.read().await.unwrap_or_default();
    let candidates = scan.groups.iter().filter(|(name, group)| {
        let uses_topic = group.offsets.contains_key(topic) || !group.members_on(topic).is_empty();
        let is_bound = context.state.groups.keys().any(|bound| bound.as_str() == *name);
        !is_bound && (uses_topic || (is_forming(group) && !registered.contains_key(*name)))
    });
    let names: Vec<&String> = candidates.map(|(name, _)| name).collect();
    let checks = join_all(names.into_iter().map(|name| check_group(context, name))).await;
    checks.into_iter().flatten().chain(scan.unknown.iter().cloned()).collect()
}

/// During a group's first rebalance, the brokers do not report its topics.
fn is_forming(group: &BrokerGroup) -> bool {
    group.is_rebalancing
        && group.offsets.is_empty()
        && group.members.iter().all(|it| it.assignment.is_empty())
}

async fn check_group(context: &Context<'_>, name: &str) -> Option<Check> {
    let (topic, source) = (context.topic.as_str(), context.source);
    if context.plain_group(name).await.is_some() {
        return None;
    }
    // During a cluster drain, the scan can be a minute old.
    let deadline = Instant::now() + FIRST_REBALANCE.min(context.shared.wait);
    let group = loop {
        match context.clusters.group(source, name).await {
            Ok(group) if is_forming(&group) && Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            Ok(group) => break group,
            Err(error) => return Some(unreadable(NAME, &format!("group {name}"), source, &error)),
        }
    };
    let members = group.members_on(topic);
    if !members.is_empty() {
        let members = first_few(members.into_iter().map(members::label));
        return Some(stranded(format!(
            "group {name} is not registered for the topic: its members ({members}) {CONSEQUENCE}"
        )));
    }
    if is_forming(&group) {
        let detail = format!(
            "the unregistered group {name} is in its first rebalance, so its topics are not known yet"
        );
        // It has read nothing yet, so it is no worse off than a group that starts after the checks.
        return Some(Check::unknown(NAME, detail, "run the plan again in a few seconds"));
    }
    // The offsets are those of a broadcast instance or a standalone reader, which follow the migration, or of a
    // group that the registry now gives other topics.
    None
}

pub(super) fn stranded(detail: String) -> Check {
    Check::block(NAME, detail, REMEDY).unless_accepted(Risk::StrandedConsumers)
}
