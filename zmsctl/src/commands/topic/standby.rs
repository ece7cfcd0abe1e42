//! The `--standby` option of `zmsctl topic set`.

use clap::Args;
use zms_sdk::{
    ClusterName, TopicName,
    admin::TopicMeta,
    migration::{Check, CheckStatus},
};

use crate::{
    context::Context,
    error::CommandError,
    output::{print::note, text::sanitize},
};

#[derive(Debug, Args)]
pub(super) struct StandbyArgs {
    /// The cluster that `zmsctl serve` fails the topic over to. The topic is created there, and must pass the preflight checks.
    #[arg(long, value_name = "CLUSTER", conflicts_with = "cluster")]
    standby: Option<ClusterName>,
    /// Remove the standby. The topic stays on that cluster's brokers.
    #[arg(long, conflicts_with = "standby")]
    no_standby: bool,
}

impl StandbyArgs {
    pub(super) fn apply(&self, topic: &mut TopicMeta) {
        if self.no_standby || self.standby.is_some() {
            topic.standby.clone_from(&self.standby);
        }
    }

    /// Checks the topics and creates them on the standby. Returns the reason for each that must not be changed.
    pub(super) async fn prepare(
        &self,
        context: &Context,
        topics: &[TopicName],
    ) -> Result<Vec<Option<CommandError>>, CommandError> {
        let Some(standby) = &self.standby else { return Ok(topics.iter().map(|_| None).collect()) };
        let admin = context.admin().await?;
        admin.cluster(standby).await?;
        let pairs: Vec<_> = topics.iter().map(|topic| (topic.clone(), standby.clone())).collect();
        let results = context.migrator().await?.prepare_standbys(&pairs).await?;
        let mut refusals = Vec::new();
        for (topic, checks) in topics.iter().zip(results) {
            let blocks: Vec<_> =
                checks.iter().filter(|check| check.status == CheckStatus::Block).map(describe).collect();
            if blocks.is_empty() {
                for check in checks.iter().filter(|check| check.status != CheckStatus::Pass) {
                    note(&sanitize(&format!("warning: topic {topic}: {}: {}", check.name, check.detail)));
                }
                refusals.push(None);
                continue;
            }
            // A missing topic has the exit code that it has in any other change.
            let missing = admin.topic(topic).await.err().map(CommandError::from);
            let refusal =
                format!("{standby} would not work as the standby of {topic}: {}", blocks.join("; "));
            refusals.push(Some(missing.unwrap_or(CommandError::Refused(refusal))));
        }
        Ok(refusals)
    }
}

fn describe(check: &Check) -> String {
    let remedy = check.remedy.as_ref().map(|remedy| format!(" (do: {remedy})")).unwrap_or_default();
    format!("{}{remedy}", check.detail)
}
