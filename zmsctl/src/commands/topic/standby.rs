//! The `--standby` option of `zmsctl topic set`.

use clap::Args;
use zms_core::consumer::retry_topic;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::admin::TopicMeta;

use crate::{
    context::Context,
    error::CommandError,
    ops::{
        edits::standby::{self, Preparation},
        migration::failover,
        placement,
    },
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
        let preparations = standby::prepare(context, topics, standby).await?;
        Ok(topics.iter().zip(preparations).map(|(topic, it)| warn_of_checks(topic, it).err()).collect())
    }

    /// Applies the change to the retry and dead-letter topics of `topics` too, and reports the state of each
    /// topic that has got a standby.
    pub(super) async fn follow_up(&self, context: &Context, topics: &[TopicName]) {
        if let Some(Some(standby)) = &self.standby
            && let Err(error) = protect(context, topics, standby).await
        {
            note(&format!("warning: cannot check whether the topics are protected: {error}"));
        }
        if self.no_standby
            && let Err(error) = standby::remove_from_failure_topics(context, topics, note_removal).await
        {
            note(&sanitize(&format!(
                "warning: a retry or dead-letter topic may have kept its standby: {error}"
            )));
        }
    }
}

fn warn_of_checks(topic: &TopicName, preparation: Preparation) -> Result<(), CommandError> {
    for check in preparation? {
        note(&sanitize(&format!("warning: topic {topic}: {}: {}", check.name, check.detail)));
    }
    Ok(())
}

async fn protect(context: &Context, topics: &[TopicName], standby: &ClusterName) -> Result<(), CommandError> {
    for (topic, preparation) in standby::set_on_failure_topics(context, topics, standby).await? {
        let described = retry_topic::describe(&topic);
        note(&sanitize(&match warn_of_checks(&topic, preparation) {
            Ok(()) => format!("{described} has the same standby now"),
            Err(error) => format!("warning: {described} did not get the standby: {error}"),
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

fn note_removal(topic: &TopicName, is_kept: bool) {
    let outcome = if is_kept { "keeps its standby for another topic" } else { "has no standby now either" };
    note(&sanitize(&format!("{} {outcome}", retry_topic::describe(topic))));
}
