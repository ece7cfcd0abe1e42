//! Checks that ZMS's Java clients can read the target's entry and renew their registrations.

use std::sync::Arc;

use futures_util::future::join_all;
use zms_core::migration::Check;

use super::Context;
use crate::admin::{
    Admin,
    java::{FORMAT, JavaRoute},
};

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let topic = context.world.topic.iter().map(|entry| JavaRoute::topic(context.topic, &entry.value));
    let groups = context.world.groups.iter().map(|(name, entry)| JavaRoute::group(name, &entry.value));
    let routes: Vec<_> = topic.chain(groups).filter(|route| !route.is_json()).collect();
    let (admin, targets) = (Admin::new(Arc::clone(&context.shared.registry)), [context.target]);
    let results =
        routes.iter().map(|route| admin.check_java_restart(route, &targets, context.options.accepts_legacy));
    let unknown = |error| {
        vec![Check::unknown(FORMAT, format!("the entries could not be checked: {error}"), "zmsctl doctor")]
    };
    let mut checks: Vec<_> =
        join_all(results).await.into_iter().flat_map(|it| it.unwrap_or_else(unknown)).collect();
    // The topic and its groups can report the same fault of the target. Keep the most severe result.
    checks.sort_by(|one, other| one.detail.cmp(&other.detail).then(other.status.cmp(&one.status)));
    checks.dedup_by(|one, other| one.detail == other.detail);
    if !routes.is_empty() && checks.iter().all(|check| check.name != FORMAT) {
        checks
            .push(Check::pass(FORMAT, format!("the entry of cluster {} is in ZMS's format", context.target)));
    }
    checks
}
