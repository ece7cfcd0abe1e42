//! Prepares the standby of topics, and keeps that of their groups' retry and dead-letter topics the same.

use std::collections::BTreeSet;

use zms_core::migration::failover::standby_of;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::{
    admin::{GroupMeta, Link, Safety, TopicMeta},
    migration::{Check, CheckStatus},
};

use crate::{context::Context, error::CommandError, ops::migration::failover};

/// The checks of a topic that did not pass, if none of them blocks. Otherwise the reason why the topic must
/// not get the standby.
pub(crate) type Preparation = Result<Vec<Check>, CommandError>;

/// Checks the topics and creates them on the standby.
pub(crate) async fn prepare(
    context: &Context,
    topics: &[TopicName],
    standby: &ClusterName,
) -> Result<Vec<Preparation>, CommandError> {
    let admin = context.admin().await?;
    admin.cluster(standby).await?;
    let pairs: Vec<_> = topics.iter().map(|topic| (topic.clone(), standby.clone())).collect();
    let results = context.migrator().await?.prepare_standbys(&pairs).await?;
    let mut preparations = Vec::new();
    for (topic, checks) in topics.iter().zip(results) {
        preparations.push(match failover::refusal(topic, standby, &checks) {
            None => Ok(checks.into_iter().filter(|check| check.status != CheckStatus::Pass).collect()),
            // A missing topic has the exit code that it has in any other change.
            Some(refusal) => {
                Err(admin.topic(topic).await.map_or_else(Into::into, |_| CommandError::Refused(refusal)))
            }
        });
    }
    Ok(preparations)
}

/// Gives the retry and dead-letter topics of `topics` the standby that those have got.
pub(crate) async fn set_on_failure_topics(
    context: &Context,
    topics: &[TopicName],
    standby: &ClusterName,
) -> Result<Vec<(TopicName, Preparation)>, CommandError> {
    let admin = context.admin().await?;
    // The operator has chosen the standby of a topic that no entry names.
    let is_left_behind = |link: &Link, entry: &TopicMeta| {
        entry.standby.as_ref().is_none_or(|own| link.is_in_entry && own != standby)
    };
    let found = failure_topics_beside(context, topics, is_left_behind).await?;
    let mut preparations = prepare(context, &found, standby).await?;
    for (topic, preparation) in found.iter().zip(&mut preparations) {
        let change = |entry: &mut TopicMeta| entry.standby = Some(standby.clone());
        if preparation.is_ok()
            && let Err(error) = admin.set_topic(topic, Safety::Checked, change).await
        {
            *preparation = Err(error.into());
        }
    }
    Ok(found.into_iter().zip(preparations).collect())
}

/// Removes the standby from the topics that the groups' entries name, unless it serves another topic's group.
/// Calls `report` for each of them, with whether it has kept its standby.
pub(crate) async fn remove_from_failure_topics(
    context: &Context,
    topics: &[TopicName],
    report: impl Fn(&TopicName, bool),
) -> Result<(), CommandError> {
    let admin = context.admin().await?;
    let has_standby = |link: &Link, entry: &TopicMeta| link.is_in_entry && entry.standby.is_some();
    let found = failure_topics_beside(context, topics, has_standby).await?;
    let groups = if found.is_empty() { Vec::new() } else { admin.groups().await? };
    for name in &found {
        let groups = groups.iter().filter_map(|entry| entry.meta.as_ref().ok()?.as_ref());
        let users =
            groups.filter(|it| [&it.retry_topic, &it.dead_letter_topic].contains(&&Some(name.clone())));
        let mut is_needed = false;
        for parent in users.flat_map(GroupMeta::topic_names) {
            is_needed |= admin.topic(&parent).await?.standby.is_some();
        }
        if !is_needed {
            admin.set_topic(name, Safety::Checked, |topic| topic.standby = None).await?;
        }
        report(name, is_needed);
    }
    Ok(())
}

/// Gives the topic's standby, if it has one, the new partition count.
pub(crate) async fn grow(context: &Context, topic: &TopicName) -> Result<(), CommandError> {
    let admin = context.admin().await?;
    let (entry, record) = (admin.topic(topic).await?, admin.migration(topic).await?);
    let Some(standby) = standby_of(&entry, record.as_ref()) else { return Ok(()) };
    let checks = context.migrator().await?.prepare_standbys(&[(topic.clone(), standby.clone())]).await?;
    match checks.iter().flatten().find(|check| check.status == CheckStatus::Block) {
        None => Ok(()),
        Some(block) => {
            Err(CommandError::Refused(format!("the standby {standby} would not work: {}", block.detail)))
        }
    }
}

/// Returns the retry and dead-letter topics that share their cluster with one of `topics`, and are `wanted`.
async fn failure_topics_beside(
    context: &Context,
    topics: &[TopicName],
    wanted: impl Fn(&Link, &TopicMeta) -> bool,
) -> Result<Vec<TopicName>, CommandError> {
    let admin = context.admin().await?;
    let migrator = context.migrator().await?;
    let mut found = BTreeSet::new();
    for topic in topics {
        let cluster = admin.topic(topic).await?.cluster;
        for links in migrator.failure_topics(topic).await?.into_values() {
            // A topic that only has the name of a retry topic may belong to an application.
            let retries = links.retries.filter(|link| link.is_confirmed);
            for link in retries.into_iter().chain(links.dead_letters) {
                // The topic's state names one that is not registered.
                if admin.topic(&link.topic).await.is_ok_and(|it| it.cluster == cluster && wanted(&link, &it))
                {
                    found.insert(link.topic);
                }
            }
        }
    }
    Ok(found.into_iter().collect())
}
