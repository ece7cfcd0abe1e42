//! Warns if a topic has been routed to a cluster that lacks it, or on which it is closed.

use std::time::Duration;

use zms_core::{consumer::retry_topic, metadata::property::nearest, zmsctl};
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::Admin;

use crate::{
    context::Context,
    ops::{
        brokers::{Brokers, endpoint::has_engine},
        failure_topics::links::Role,
        problem::Problem,
    },
    output::print::note,
};

/// The entry is already written, so an unreachable cluster must not delay the command for long.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn warn(
    context: &Context,
    cluster: &ClusterName,
    topics: impl IntoIterator<Item = &TopicName>,
) {
    let topics: Vec<_> = topics.into_iter().collect();
    if !topics.is_empty()
        && let Err(problem) = check(context, cluster, &topics).await
    {
        note(&format!("note: not checked that the topic exists and accepts writes: {problem}"));
    }
}

async fn check(context: &Context, cluster: &ClusterName, topics: &[&TopicName]) -> Result<(), Problem> {
    let admin = context.admin().await?;
    if !has_engine(cluster, &admin.cluster(cluster).await?) {
        return Ok(());
    }
    let brokers = Brokers::connect(&admin, cluster, context.timeout().min(TIMEOUT)).await?;
    for topic in topics {
        if brokers.topic(topic).await?.is_none() {
            let existing = brokers.topics().await.map_or_default(|listing| listing.names);
            let similar = nearest(existing.iter().map(String::as_str), topic.as_str());
            let similar = similar.map_or_default(|name| format!(" (did you mean {name}?)"));
            let create = create_command(&admin, topic).await;
            note(&format!(
                "warning: topic {topic} does not exist on cluster {cluster}{similar}; create it with \
                 `{create}`, or remove the entry with `{}`",
                zmsctl!("topic remove {}", topic)
            ));
        } else if brokers.is_closed(topic).await? {
            note(&format!(
                "warning: topic {topic} has a write fence on cluster {cluster}, so every send fails; if a \
                 migration has taken it to another cluster, register it there instead; otherwise run `{}`",
                zmsctl!("topic reopen {} --cluster {}", topic, cluster)
            ));
        }
    }
    Ok(())
}

/// A group's retry or dead-letter topic needs settings that only the group's own command chooses.
async fn create_command(admin: &Admin, topic: &TopicName) -> String {
    let retries_of = retry_topic::group_of(topic.as_str());
    let partitions = if retries_of.is_some() { retry_topic::PARTITIONS } else { 1 };
    let dead_letters_of = topic.as_str().strip_prefix("dlq.").and_then(|group| GroupName::new(group).ok());
    for (role, group) in [(Role::Retries, retries_of), (Role::DeadLetters, dead_letters_of)] {
        if let Some(group) = group
            && admin.group(&group).await.is_ok()
        {
            return role.command(&group, topic);
        }
    }
    zmsctl!("topic create {} --partitions {}", topic, partitions).to_string()
}
