//! Keeps a changelog or repartition topic on the source for as long as its application needs to write there.
//!
//! The write fence would otherwise keep the application from processing the rest of its input.

use tokio::time::{Instant, sleep};
use zms_core::{
    metadata::{name::TopicName, path},
    migration::{Check, Risk},
    zmsctl,
};
use zms_sdk_client::engine::{EngineError, inspect::BrokerGroup};

use super::{consumers::POLL_INTERVAL, context::Context, linked::NAME, members::SESSION_EXPIRY};
use crate::migration::hand_over::{CHECK, Inquiry, TopicCopy, consumed_topics, is_internal_to, store};

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let Context { shared, topic, .. } = *context;
    if context.is_forced() || context.options.checks.is_for_standby() {
        return Vec::new();
    }
    let scan = context.source_groups().await;
    let Some(name) = scan.application_of(topic.as_str()) else { return Vec::new() };
    let mut topics = Vec::new();
    for other in consumed_topics(&scan.groups[name]) {
        let Ok(other) = TopicName::new(other) else { continue };
        if !store::is_dismissed(shared, &other, name).await.unwrap_or(false) {
            topics.push(other);
        }
    }
    let Some(input) = topics.iter().find(|it| !is_internal_to(name, it.as_str())) else { return Vec::new() };
    if !Inquiry::new(shared, input).is_plain(&scan, name).await.unwrap_or(true) {
        return Vec::new();
    }
    let subject = format!("the topic belongs to the Streams application {name}");
    let group = once_stopped(context, name, input).await.map_err(|it| format!("cannot be read: {it}"));
    vec![match async { has_finished(context, name, &group?, &topics).await }.await {
        Ok(()) => Check::warn(
            CHECK,
            subject,
            format!("keep it stopped until: {}", zmsctl!("migrate wait {} {}", input, name)),
        ),
        Err(reason) => {
            let wait = zmsctl!("migrate wait {} {} --until drained", input, name).to_string();
            let remedy = format!("migrate its input first, and stop the application after: {wait}");
            Check::block(NAME, format!("{subject}, which {reason}"), remedy)
                .unless_accepted(Risk::StrandedConsumers)
        }
    }]
}

/// A Streams instance does not leave its group when it stops. Once the input has moved, which is the time to
/// stop it, this waits for its session to expire.
async fn once_stopped(
    context: &Context<'_>,
    name: &str,
    input: &TopicName,
) -> Result<BrokerGroup, EngineError> {
    let has_moved =
        store::route(context.shared, input).await.ok().flatten().is_some_and(|it| it.home == *context.target);
    let deadline = Instant::now() + SESSION_EXPIRY;
    loop {
        let group = context.clusters.group(context.source, name).await?;
        if group.members.is_empty() || !has_moved || Instant::now() >= deadline {
            return Ok(group);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails with the reason why the application may still write on the source.
async fn has_finished(
    context: &Context<'_>,
    name: &str,
    group: &BrokerGroup,
    topics: &[TopicName],
) -> Result<(), String> {
    let Context { shared, clusters, source, target, .. } = *context;
    if !group.members.is_empty() {
        return Err(format!("has members on {source}"));
    }
    for topic in topics {
        let route = store::route(shared, topic).await.ok().flatten();
        let has_left = route.is_some_and(|it| it.home == *target && (it.closing.is_none() || it.is_fenced));
        let is_idle = context.batch.contains(topic)
            && shared
                .registry
                .children(&path::topic(topic))
                .await
                .is_ok_and(|it| it.is_none_or(|it| it.is_empty()));
        if !has_left && !is_idle && !is_internal_to(name, topic.as_str()) {
            return Err(format!("may still receive records of {topic} on {source}"));
        }
        if (TopicCopy { clusters, topic, cluster: source }).has_unread(group).await != Ok(false) {
            return Err(format!("has not finished {topic} on {source}"));
        }
    }
    Ok(())
}
