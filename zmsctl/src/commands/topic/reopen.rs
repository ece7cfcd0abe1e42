//! `zmsctl topic reopen`.

use clap::Args;
use serde_json::json;
use zms_core::zmsctl;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::{
    admin::AdminError,
    migration::{Blocker, MigrationError, ReopenOutcome},
};

use crate::{
    context::Context,
    error::CommandError,
    ops::repair::ensure_not_moved,
    output::{print::note, view::View},
};

pub(super) const EXAMPLES: &str = "\
Examples:
  zmsctl topic reopen orders --cluster a    # the cluster that the topic has left
  zmsctl topic reopen orders                # the topic's own cluster, after a manual switch back

A migration back reopens the topic by itself.
";

#[derive(Debug, Args)]
pub(crate) struct ReopenArgs {
    /// The topic.
    name: TopicName,
    /// The cluster with the fence. The default is the topic's own cluster.
    #[arg(long)]
    cluster: Option<ClusterName>,
}

impl ReopenArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let (admin, topic) = (context.admin().await?, &self.name);
        let migrator = context.migrator().await?;
        let (cluster, live) = match (self.cluster, admin.topic(topic).await) {
            (cluster, Ok(entry)) => (cluster.unwrap_or_else(|| entry.cluster.clone()), Some(entry.cluster)),
            // The migration record outlives the topic's entry.
            (Some(cluster), Err(AdminError::Missing { .. })) if migrator.status(topic).await?.is_some() => {
                (cluster, None)
            }
            (_, Err(error)) => return Err(error.into()),
        };
        admin.cluster(&cluster).await?;
        ensure_not_moved(context, topic, &cluster).await?;
        let outcome = migrator.reopen(topic, &cluster).await.map_err(|error| match &error {
            MigrationError::Refused(blockers) if matches!(blockers[..], [Blocker::AnotherMove { .. }]) => {
                CommandError::Refused(format!(
                    "a running migration of {topic} controls the fence on {cluster}; end it first: {}",
                    zmsctl!("migrate resume {}", topic)
                ))
            }
            _ => error.into(),
        })?;
        let text = match outcome {
            ReopenOutcome::AlreadyOpen => format!("{topic} has no write fence on {cluster}\n"),
            ReopenOutcome::TopicMissing => {
                format!(
                    "{topic} does not exist on {cluster}; any ACLs of its write fence have been removed\n"
                )
            }
            _ => format!("removed the write fence of {topic} on {cluster}\n"),
        };
        if let Some(live) = live.filter(|live| *live != cluster && outcome == ReopenOutcome::Reopened) {
            note(&format!(
                "warning: {topic} is on {live}, so its groups may never consume new records on {cluster}"
            ));
        }
        let value = json!({ "topic": topic.as_str(), "cluster": cluster.as_str(), "outcome": outcome });
        Ok(View::Report { value, text, failure: None })
    }
}
