//! What several commands show about a topic's standby, and how they prepare one.

use zms_core::migration::failover::standby_of;
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::{
    admin::{Admin, AdminError, TopicMeta},
    migration::{Blocker, Cause, Check, CheckStatus, FailoverState, TopicStatus},
};

use crate::{context::Context, error::CommandError, ops::migration::checklist::Checklist};

/// Replaces the standby of a topic that has failed over with the cluster that it would fail over to now. The
/// entry keeps naming the cluster that the topic is on.
pub(crate) async fn show_effective_standby(admin: &Admin, name: &TopicName, topic: &mut TopicMeta) {
    if topic.standby.as_ref() == Some(&topic.cluster) {
        let record = admin.migration(name).await.ok().flatten();
        topic.standby = standby_of(topic, record.as_ref()).or(topic.standby.as_ref()).cloned();
    }
}

/// Returns the failover status of each of `topics` that has a standby.
pub(crate) async fn statuses(
    context: &Context,
    topics: &[TopicName],
) -> Result<Vec<TopicStatus>, CommandError> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    // Each such number of topics adds `--wait` once more.
    let rounds = u32::try_from(1 + topics.len() / 100).unwrap_or(u32::MAX);
    Ok(context.migrator().await?.failover_status(topics, context.timeout().saturating_mul(rounds)).await?)
}

/// Says why a topic is not protected, if it is not.
pub(crate) fn lack_of_protection(status: &TopicStatus) -> Option<String> {
    let reason = status.reason.as_deref().unwrap_or("it is being migrated");
    (status.state != FailoverState::Protected).then(|| format!("is not protected: {reason}"))
}

/// Says why a standby would not work, if one of its `checks` blocks.
pub(crate) fn refusal<'a>(
    topic: &TopicName,
    standby: &ClusterName,
    checks: impl IntoIterator<Item = &'a Check>,
) -> Option<String> {
    let describe = |check: &Check| {
        let remedy =
            check.remedy.as_ref().map_or_default(|remedy| format!(" (do: {})", super::remedy::text(remedy)));
        format!("{}{remedy}", check.detail)
    };
    let blocks = checks.into_iter().filter(|check| check.status == CheckStatus::Block);
    // The checks of a standby do not note timeouts, so each failed read of a cluster counts as its outage.
    let with_outage = |check: &Check| match &check.cause {
        Cause::FailedRead(cluster) => check.clone().because(Cause::Outage(cluster.clone())),
        Cause::Refusal(refusal) if let Blocker::NoAnswer { fact, .. } = &**refusal => {
            check.clone().because(Cause::Outage(fact.cluster().clone()))
        }
        _ => check.clone(),
    };
    let blocks = Checklist(blocks.map(with_outage).collect()).with_each_outage_once();
    let blocks: Vec<_> = blocks.iter().map(describe).collect();
    (!blocks.is_empty())
        .then(|| format!("{standby} would not work as the standby of {topic}: {}", blocks.join("; ")))
}

/// Says which topics are not protected, if `name` is the default dead-letter topic of their group and has no
/// standby. Such a topic ends their protection as soon as it is registered beside them.
pub(crate) async fn dead_letter_warnings(context: &Context, name: &TopicName) -> Vec<String> {
    let Some(group) = name.as_str().strip_prefix("dlq.").and_then(|group| GroupName::new(group).ok()) else {
        return Vec::new();
    };
    let warning =
        |status: &TopicStatus| Some(format!("topic {} {}", status.name, lack_of_protection(status)?));
    let found = async { statuses(context, &topics_that_would_leave(context, name, &group).await?).await };
    match found.await {
        Ok(statuses) => statuses.iter().filter_map(warning).collect(),
        Err(error) => {
            vec![format!("cannot check whether the topics of group {group} are protected: {error}")]
        }
    }
}

/// Returns the topics of `group` that would fail over without its dead-letter topic.
async fn topics_that_would_leave(
    context: &Context,
    dead_letters: &TopicName,
    group: &GroupName,
) -> Result<Vec<TopicName>, CommandError> {
    let admin = context.admin().await?;
    let entry = admin.topic(dead_letters).await?;
    let topics = match admin.group(group).await {
        Err(AdminError::Missing { .. }) => return Ok(Vec::new()),
        group => group?.topic_names(),
    };
    let mut found = Vec::new();
    for name in topics.into_iter().filter(|_| entry.standby.is_none()) {
        let topic = admin.topic(&name).await?;
        found.extend((topic.standby.is_some() && topic.cluster == entry.cluster).then_some(name));
    }
    Ok(found)
}
