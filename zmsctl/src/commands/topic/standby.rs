//! The `--standby` option of `zmsctl topic set`.

use std::collections::BTreeSet;

use clap::Args;
use zms_core::consumer::retry_topic;
use zms_sdk::{
    ClusterName, TopicName,
    admin::{Safety, TopicMeta},
    migration::CheckStatus,
};

use crate::{
    context::Context,
    error::CommandError,
    failover,
    output::{print::note, text::sanitize},
    placement,
};

#[derive(Debug, Args)]
pub(super) struct StandbyArgs {
    /// The cluster that `zmsctl serve` fails the topic over to. The topic is created there, and must pass the
    /// preflight checks. Its groups' dead-letter and retry topics get the same standby. Without a value, it
    /// is the other cluster of the pool that would have the lowest load.
    #[arg(long, value_name = "CLUSTER", conflicts_with = "cluster")]
    #[expect(clippy::option_option, reason = "clap's type for an option whose value is optional")]
    standby: Option<Option<ClusterName>>,
    /// Remove the standby. The topic stays on that cluster's brokers.
    #[arg(long, conflicts_with = "standby")]
    no_standby: bool,
}

impl StandbyArgs {
    pub(super) fn to(standby: ClusterName) -> Self {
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

    /// Gives the standby to the dead-letter topics of `topics` too, and reports the state of each topic.
    pub(super) async fn follow_up(&self, context: &Context, topics: &[TopicName]) {
        if self.standby.is_some()
            && let Err(error) = self.try_follow_up(context, topics).await
        {
            note(&format!("warning: cannot check whether the topics are protected: {error}"));
        }
    }

    async fn try_follow_up(&self, context: &Context, topics: &[TopicName]) -> Result<(), CommandError> {
        let admin = context.admin().await?;
        let dead_letters = dead_letters_left_behind(context, topics).await?;
        for (topic, refusal) in dead_letters.iter().zip(self.prepare(context, &dead_letters).await?) {
            let result = match refusal {
                Some(refusal) => Err(refusal),
                None => {
                    admin.set_topic(topic, Safety::Checked, |it| self.apply(it)).await.map_err(Into::into)
                }
            };
            note(&sanitize(&match result {
                Ok(_) => format!("{} has the same standby now", retry_topic::describe(topic)),
                Err(error) => format!("warning: {} has no standby: {error}", retry_topic::describe(topic)),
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

/// Returns the dead-letter topics that share their cluster with one of `topics`, and have no standby.
async fn dead_letters_left_behind(
    context: &Context,
    topics: &[TopicName],
) -> Result<Vec<TopicName>, CommandError> {
    let admin = context.admin().await?;
    let migrator = context.migrator().await?;
    let mut found = BTreeSet::new();
    for topic in topics {
        let cluster = admin.topic(topic).await?.cluster;
        // An unconfirmed retry topic may belong to an application, so the operator decides about it.
        let failures = migrator.failure_topics(topic).await?;
        for dead_letters in failures.dead_letters.into_iter().chain(failures.retries) {
            // The topic's state names one that is not registered.
            if admin.topic(&dead_letters).await.is_ok_and(|it| it.cluster == cluster && it.standby.is_none())
            {
                found.insert(dead_letters);
            }
        }
    }
    Ok(found.into_iter().collect())
}
