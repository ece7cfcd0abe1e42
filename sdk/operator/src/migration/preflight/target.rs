//! Checks the replication factor and the settings of the topic on the target.

use zms_core::migration::Check;

use super::context::Context;
use crate::migration::target::TargetTopic;

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let Context { clusters, topic, source, target, state, .. } = *context;
    let target_topic = TargetTopic { clusters, topic, source, target, state };
    match (context.topic_on(source), context.topic_on(target)) {
        (_, Some(_)) => {
            target_topic.check_existing(context.is_forced()).await.unwrap_or_else(|block| vec![block])
        }
        (Some(source), None) => target_topic.check_creation(source.partitions).await,
        (None, None) => Vec::new(),
    }
}
