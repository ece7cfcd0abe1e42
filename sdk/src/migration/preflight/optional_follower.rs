//! Leaves a dead-letter topic that no entry names to a migration of its own, if that needs a decision.

use zms_core::{migration::Check, zmsctl};

use super::context::Context;
use crate::migration::failure_topics::CHECK;

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let Context { topic, source, target, options, .. } = *context;
    if !options.is_optional {
        return Vec::new();
    }
    let command = zmsctl!("topic migrate {} --to {}", topic, target).to_string();
    if let Some(group) = context.state.groups.keys().find(|group| !context.is_running(group)) {
        let detail = format!("its migration could wait for the stopped group {group}");
        return vec![Check::block(CHECK, detail, command)];
    }
    // The letters can be copied only during the migration. The sandbox's engine copies none.
    let could_copy = !options.copies_history && !context.is_forced() && context.is_inspectable().await;
    if could_copy && !context.ends(source).await.is_ok_and(|ends| ends.iter().all(|it| it.start >= it.high)) {
        let detail = "it may hold letters, and no group's entry names it";
        return vec![Check::block(
            CHECK,
            detail,
            format!("{command}, with --copy-history to copy the letters"),
        )];
    }
    Vec::new()
}
