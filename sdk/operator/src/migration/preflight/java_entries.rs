//! Checks that ZMS's Java clients can read the target's entry and renew their registrations.

use std::sync::Arc;

use futures_util::future::join_all;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::{Blocker, Check, CheckStatus, ObservedState, Phase},
    zmsctl,
};

use super::context::Context;
use crate::{
    admin::{
        Admin, AdminError,
        java::{FORMAT, JavaRoute},
    },
    migration::{error::MigrationError, shared::Shared},
};

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    check_entries(
        context.shared,
        context.topic,
        context.state,
        context.target,
        context.options.accepts_legacy,
    )
    .await
}

/// Repeats the checks for a migration in `prepare`, and fails on a block that its operator did not accept.
pub(in crate::migration) async fn recheck_java_entries(
    shared: &Shared,
    topic: &TopicName,
    state: &ObservedState,
) -> Result<(), MigrationError> {
    let Some(record) = state.migration() else { return Ok(()) };
    let (Phase::Prepare, Some(target)) = (&record.phase, &record.to) else { return Ok(()) };
    // A migration that was stored without a preflight has had no chance to accept a risk.
    let is_unaccepted = |risk| record.had_preflight() && !record.accepts(risk);
    let is_blocking =
        |check: &Check| check.status == CheckStatus::Block && check.risk.is_none_or(is_unaccepted);
    let block = |check: Check| {
        let fix = check.advice();
        let remedy = format!(
            "run `{fix}`, then `{}`. Otherwise: {}",
            zmsctl!("migrate resume {}", topic),
            zmsctl!("migrate abort {}", topic)
        );
        Blocker::Check(Box::new(Check::block(check.name, check.detail, remedy)))
    };
    let checks = check_entries(shared, topic, state, target, record.legacy).await;
    let blocks: Vec<_> = checks.into_iter().filter(is_blocking).map(block).collect();
    if blocks.is_empty() { Ok(()) } else { Err(MigrationError::Refused(blocks)) }
}

async fn check_entries(
    shared: &Shared,
    topic: &TopicName,
    state: &ObservedState,
    target: &ClusterName,
    assume_java: bool,
) -> Vec<Check> {
    let topic = state.topic.iter().map(|entry| JavaRoute::topic(topic, &entry.value));
    let groups = state.groups.iter().map(|(name, entry)| JavaRoute::group(name, &entry.value));
    let routes: Vec<_> = topic.chain(groups).filter(|route| !route.is_json()).collect();
    let (admin, targets) = (Admin::new(Arc::clone(&shared.registry)), [target]);
    let results = routes.iter().map(|route| async {
        let mut checks = admin.check_java_restart(route, &targets, assume_java).await?;
        checks.extend(admin.check_suspension(route, target).await?);
        Ok::<_, AdminError>(checks)
    });
    let unknown = |error| {
        vec![Check::unread(FORMAT, format!("the entries could not be checked: {error}"), "zmsctl doctor")]
    };
    let mut checks: Vec<_> =
        join_all(results).await.into_iter().flat_map(|it| it.unwrap_or_else(unknown)).collect();
    // The topic and its groups can report the same fault of the target. Keep the most severe result.
    checks.sort_by(|one, other| one.detail.cmp(&other.detail).then(other.status.cmp(&one.status)));
    checks.dedup_by(|one, other| one.detail == other.detail);
    if !routes.is_empty() && checks.iter().all(|check| check.name != FORMAT) {
        checks.push(Check::pass(FORMAT, format!("the entry of cluster {target} is in ZMS's format")));
    }
    checks
}
