//! The `--standby` option of `zmsctl topic set`.

use std::collections::BTreeSet;

use clap::Args;
use zms_core::consumer::retry_topic;
use zms_sdk::{
    ClusterName, TopicName,
    admin::{GroupMeta, Link, LinkSource, Safety, TopicMeta},
    migration::CheckStatus,
};

use crate::{
    context::Context,
    error::CommandError,
    ops::{failover, placement},
    output::print::note,
    text::sanitize,
};

#[derive(Debug, Args)]
pub(super) struct StandbyArgs {
    /// The cluster that `zmsctl serve` fails the topic over to. The topic is created there, and must pass the
    /// preflight checks. Its groups' dead-letter and retry topics get the same standby. Without a value, it
    /// is the other cluster of the pool that would have the lowest load.
    #[arg(long, value_name = "CLUSTER", conflicts_with = "cluster")]
    #[expect(clippy::option_option, reason = "clap's type for an option whose value is optional")]
    standby: Option<Option<ClusterName>>,
    /// Remove the standby, also from the topics that its groups' entries name. The topic stays on that
    /// cluster's brokers.
    #[arg(long, conflicts_with = "standby")]
    no_standby: bool,
}

impl StandbyArgs {
    pub(crate) fn to(standby: ClusterName) -> Self {
        Self { standby: Some(Some(standby)), no_standby: false }
    }

    /// Chooses the standby from the pool, if the operator has named none.
    pub(super) async fn choose(
        &mut self,
        context: &Context,
        topics: &[TopicName],
    ) -> Result<(), CommandError> {
        if let Some(standby @ None) = &mut self.standby {
            let choice = placement::choose_standby(context, &context.admin().await?, topics).await?;
            *standby = Some(choice.announce("the standby", context.output())?);
        }
        Ok(())
    }

    pub(super) fn apply(&self, topic: &mut TopicMeta) {
        if self.no_standby || self.standby.is_some() {
            topic.standby = self.standby.clone().flatten();
        }
    }

    /// Checks the topics and creates them on the standby. Returns the reason for each that must not be changed.
    pub(super) async fn prepare(
        &self,
        context: &Context,
        topics: &[TopicName],
    ) -> Result<Vec<Option<CommandError>>, CommandError> {
        let Some(Some(standby)) = &self.standby else { return Ok(topics.iter().map(|_| None).collect()) };
        let admin = context.admin().await?;
        admin.cluster(standby).await?;
        let pairs: Vec<_> = topics.iter().map(|topic| (topic.clone(), standby.clone())).collect();
        let results = context.migrator().await?.prepare_standbys(&pairs).await?;
        let mut refusals = Vec::new();
        for (topic, checks) in topics.iter().zip(results) {
            let Some(refusal) = failover::refusal(topic, standby, &checks) else {
                for check in checks.iter().filter(|check| check.status != CheckStatus::Pass) {
                    note(&sanitize(&format!("warning: topic {topic}: {}: {}", check.name, check.detail)));
                }
                refusals.push(None);
                continue;
            };
            // A missing topic has the exit code that it has in any other change.
            let missing = admin.topic(topic).await.err().map(CommandError::from);
            refusals.push(Some(missing.unwrap_or(CommandError::Refused(refusal))));
        }
        Ok(refusals)
    }

    /// Applies the change to the retry and dead-letter topics of `topics` too, and reports the state of each
    /// topic that has got a standby.
    pub(super) async fn follow_up(&self, context: &Context, topics: &[TopicName]) {
        if self.standby.is_some()
            && let Err(error) = self.try_follow_up(context, topics).await
        {
            note(&format!("warning: cannot check whether the topics are protected: {error}"));
        }
        if self.no_standby
            && let Err(error) = remove_from_failure_topics(context, topics).await
        {
            note(&sanitize(&format!(
                "warning: a retry or dead-letter topic may have kept its standby: {error}"
            )));
        }
    }

    async fn try_follow_up(&self, context: &Context, topics: &[TopicName]) -> Result<(), CommandError> {
        let admin = context.admin().await?;
        let standby = self.standby.clone().flatten();
        // The operator has chosen the standby of a topic that no entry names.
        let is_left_behind = |link: &Link, entry: &TopicMeta| {
            entry.standby.is_none() || (link.source == LinkSource::Entry && entry.standby != standby)
        };
        let dead_letters = failure_topics_beside(context, topics, is_left_behind).await?;
        for (topic, refusal) in dead_letters.iter().zip(self.prepare(context, &dead_letters).await?) {
            let result = match refusal {
                Some(refusal) => Err(refusal),
                None => {
                    admin.set_topic(topic, Safety::Checked, |it| self.apply(it)).await.map_err(Into::into)
                }
            };
            note(&sanitize(&match result {
                Ok(_) => format!("{} has the same standby now", retry_topic::describe(topic)),
                Err(error) => {
                    format!("warning: {} did not get the standby: {error}", retry_topic::describe(topic))
                }
            }));
        }
        for status in failover::statuses(context, topics).await? {
            note(&sanitize(&match failover::lack_of_protection(&status) {
                Some(lack) => format!("warning: topic {} {lack}", status.name),
                None => format!("topic {} is protected", status.name),
            }));
        }
        Ok(())
    }
}

/// Removes the standby from the topics that the groups' entries name, unless it serves another topic's group.
async fn remove_from_failure_topics(context: &Context, topics: &[TopicName]) -> Result<(), CommandError> {
    let admin = context.admin().await?;
    let has_standby =
        |link: &Link, entry: &TopicMeta| link.source == LinkSource::Entry && entry.standby.is_some();
    let found = failure_topics_beside(context, topics, has_standby).await?;
    let groups = if found.is_empty() { Vec::new() } else { admin.group_entries().await? };
    for name in &found {
        let groups = groups.iter().filter_map(|entry| entry.meta.as_ref().ok()?.as_ref());
        let users =
            groups.filter(|it| [&it.retry_topic, &it.dead_letter_topic].contains(&&Some(name.clone())));
        let mut is_needed = false;
        for parent in users.flat_map(GroupMeta::topic_names) {
            is_needed |= admin.topic(&parent).await?.standby.is_some();
        }
        let outcome = if is_needed {
            "keeps its standby for another topic"
        } else {
            admin.set_topic(name, Safety::Checked, |topic| topic.standby = None).await?;
            "has no standby now either"
        };
        note(&sanitize(&format!("{} {outcome}", retry_topic::describe(name))));
    }
    Ok(())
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
        for links in migrator.failure_topics(topic).await?.groups.into_values() {
            // A topic that only has the name of a retry topic may belong to an application.
            let retries = links.retries.filter(|link| link.source != LinkSource::Name);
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
