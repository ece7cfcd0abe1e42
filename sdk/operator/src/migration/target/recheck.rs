//! Compares the two topics again before the cutover. A history copy or an interruption can delay it by hours.

use zms_core::{
    metadata::name::TopicName,
    migration::{Blocker, Check, Mode, ObservedState, Phase},
    zmsctl,
};

use super::TargetTopic;
use crate::migration::{clusters::Clusters, error::MigrationError};

/// Fails if a migration in `prepare` has a risk that its operator did not accept. The coordinator handles failed queries.
pub(in crate::migration) async fn recheck(
    clusters: &Clusters,
    topic: &TopicName,
    state: &ObservedState,
) -> Result<(), MigrationError> {
    let Some(record) = state.migration() else { return Ok(()) };
    let (Some(source), Some(target)) = (&record.from, &record.to) else { return Ok(()) };
    if record.phase != Phase::Prepare || record.mode == Mode::Forced || !record.had_preflight() {
        return Ok(());
    }
    let checks = TargetTopic { clusters, topic, source, target, state }.check_existing(false).await;
    let when =
        if record.history_copy.is_some() { "If the target has removed copied records" } else { "Otherwise" };
    let block = |check: Check| {
        let fix = check.advice();
        let remedy = format!(
            "{fix}, then run `{}`. {when}: {}",
            zmsctl!("migrate resume {}", topic),
            zmsctl!("migrate abort {}", topic)
        );
        let detail = format!("the topic has changed since the migration started: {}", check.detail);
        Blocker::Check(Box::new(Check::block(check.name, detail, remedy)))
    };
    let is_unaccepted = |check: &Check| check.risk.is_some_and(|risk| !record.accepts(risk));
    let blocks: Vec<_> = checks.into_iter().flatten().filter(is_unaccepted).map(block).collect();
    if blocks.is_empty() { Ok(()) } else { Err(MigrationError::Refused(blocks)) }
}
