//! Refuses to fence, fill or grow a topic in which the brokers keep their own state, or the dead
//! letters of share groups.

use zms_core::{migration::Check, zmsctl};

use super::context::Context;
use crate::migration::text::unreadable;

pub(in crate::migration) const NAME: &str = "internal-topic";

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let Context { topic, source, target, .. } = *context;
    let source = Some(source).filter(|source| *source != target && !context.is_forced());
    let mut checks = Vec::new();
    for cluster in source.into_iter().chain([target]) {
        match context.inspect(cluster, |brokers, topic, timeout| brokers.is_internal(topic, timeout)).await {
            Ok(false) => {}
            Ok(true) => {
                let detail = format!("the brokers of {cluster} use {topic} themselves");
                return vec![Check::block(
                    NAME,
                    detail,
                    format!("remove only its entry: {}", zmsctl!("topic remove {}", topic)),
                )];
            }
            Err(error) => checks.push(unreadable(NAME, "the topic's settings", cluster, &error)),
        }
    }
    checks
}
