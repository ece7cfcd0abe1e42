//! The options that name a group's dead-letter topic.

use clap::Args;
use zms_sdk_client::{ClusterName, GroupName, TopicName};

use crate::{
    context::Context,
    error::CommandError,
    ops::failure_topics::letters::source::{Search, Source},
    output::print::note,
};

#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// The group whose handler failed.
    group: GroupName,
    /// The dead-letter topic, which other groups may share. Default: the one in the group's entry, or else
    /// dlq.GROUP.
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<TopicName>,
    /// Do not look for letters on this cluster, for example because it is down. Repeatable.
    #[arg(long, value_name = "CLUSTER")]
    skip_cluster: Vec<ClusterName>,
}

impl SourceArgs {
    pub(crate) async fn find(&self, context: &Context) -> Result<Source, CommandError> {
        let search = Search {
            group: self.group.clone(),
            dead_letter_topic: self.dead_letter_topic.clone(),
            skip_cluster: self.skip_cluster.clone(),
        };
        search.find(context, |warning| note(&format!("warning: {warning}"))).await
    }
}
