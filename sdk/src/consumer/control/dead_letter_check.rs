//! Reports a dead-letter topic that is not registered, before a message needs it.

use std::{sync::Arc, time::Duration};

use tracing::warn;
use zms_core::metadata::name::TopicName;

use super::context::SubscriptionContext;

/// How often the registry is read until the topic is there.
const INTERVAL: Duration = Duration::from_secs(2);

/// Degrades the subscription's health until `topic` is registered. The subscription starts anyway, because the topic
/// may be added at any time and other messages do not need it.
pub(crate) fn watch_dead_letter_topic(context: &Arc<SubscriptionContext>, topic: TopicName) {
    let (Some(registry), Ok(runtime)) = (context.registry.clone(), tokio::runtime::Handle::try_current())
    else {
        return;
    };
    let context = Arc::clone(context);
    runtime.spawn(async move {
        let watch = async {
            loop {
                match (registry.has_topic)(topic.clone()).await {
                    Some(true) => break,
                    Some(false) => report(&context, &topic),
                    None => {}
                }
                tokio::time::sleep(INTERVAL).await;
            }
            context.view().dead_letter_topic = None;
        };
        tokio::select! {
            () = watch => {}
            () = context.stopping() => {}
        }
    });
}

fn report(context: &SubscriptionContext, topic: &TopicName) {
    let reason = format!(
        "the dead-letter topic {topic} is not in the registry, so a message that fails will block; create and register \
         it with `zmsctl topic create {topic} --cluster <cluster> --partitions <number> --register`"
    );
    if context.view().dead_letter_topic.replace(reason.clone()).is_none() {
        warn!(group = %context.group, "{reason}");
    }
}
