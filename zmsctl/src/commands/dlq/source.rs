//! Finds the logs of a dead-letter topic. A migration or a manual switch leaves letters on the old cluster, and a switch
//! is not recorded anywhere, so every registered cluster is searched.

use std::{collections::BTreeSet, sync::Arc};

use clap::Args;
use futures_util::future::join_all;
use zms_core::migration::Record;
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::{Admin, AdminError, TopicMeta},
    spi::{ClusterSpec, LogRange, SharedRegistry},
};

use crate::{
    context::{Context, connect_cluster, run_blocking},
    error::CommandError,
    output::print::note,
    unread::clusters_of,
};

#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// The group whose handler failed.
    pub(super) group: GroupName,
    /// The dead-letter topic, which other groups may share. Default: dlq.GROUP.
    #[arg(long, value_name = "TOPIC")]
    pub(super) dead_letter_topic: Option<TopicName>,
    /// Do not look for letters on this cluster, for example because it is down. Repeatable.
    #[arg(long, value_name = "CLUSTER")]
    pub(super) skip_cluster: Vec<ClusterName>,
}

/// The logs that may hold a group's dead letters, with the offsets that they had when they were found.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) group: GroupName,
    pub(super) topic: TopicName,
    /// The topic's current cluster comes last.
    pub(super) logs: Vec<ClusterLog>,
    /// Every registered cluster was searched.
    pub(super) is_complete: bool,
    pub(super) registry: SharedRegistry,
}

#[derive(Clone)]
pub(super) struct ClusterLog {
    pub(super) cluster: Arc<ClusterSpec>,
    /// By partition.
    pub(super) ranges: Vec<LogRange>,
}

impl SourceArgs {
    /// Fails if a cluster that is known to have hosted the topic cannot be searched, and warns for any other.
    pub(super) async fn find(&self, context: &Context) -> Result<Source, CommandError> {
        self.find_with(context, |warning| note(&format!("warning: {warning}"))).await
    }

    /// Like [`find`](Self::find), but passes the warnings to `warn`.
    pub(super) async fn find_with(
        &self,
        context: &Context,
        mut warn: impl FnMut(String),
    ) -> Result<Source, CommandError> {
        let admin = context.admin().await?;
        let (topic, entry) = self.topic(&admin).await?;
        let migration = admin.migration(&topic).await?.filter(Record::is_running);
        let mut hosts = clusters_of(&entry.cluster, entry.gate.as_ref());
        hosts.extend(
            context.migration_history(&topic).await?.moves.into_iter().flat_map(|it| [it.from, it.to]),
        );
        hosts.extend(migration.iter().flat_map(|record| [record.from.clone(), record.to.clone()]).flatten());

        let registered = admin.clusters().await?.into_iter().filter(|entry| !matches!(entry.meta, Ok(None)));
        let registered: BTreeSet<_> =
            registered.filter_map(|entry| ClusterName::new(entry.name).ok()).collect();
        for removed in hosts.difference(&registered).filter(|name| !self.skip_cluster.contains(name)) {
            warn(format!(
                "topic {topic} has been on cluster {removed}, which is no longer registered; letters that were \
                 not copied from there are missing"
            ));
        }
        // Until the cutover, the target of a history copy has only copies, and the last of them are uncommitted.
        let copy_target = migration.filter(Record::is_copying).and_then(|record| record.to);
        let is_searched =
            |name: &&ClusterName| !self.skip_cluster.contains(name) && copy_target.as_ref() != Some(name);
        let mut searched: Vec<_> = registered.iter().filter(is_searched).collect();
        searched.sort_by_key(|name| **name == entry.cluster);

        let results = join_all(searched.iter().map(|name| search(context, &admin, name, &topic))).await;
        let (mut logs, mut is_complete) = (Vec::new(), searched.len() == registered.len());
        for (name, result) in searched.into_iter().zip(results) {
            match result {
                Ok(log) => logs.extend(log),
                Err(error) if hosts.contains(name) => {
                    let message =
                        format!("{error}; to go on without the letters there, add --skip-cluster {name}");
                    return Err(CommandError::WithCode { message, code: error.code() });
                }
                Err(error) => {
                    is_complete = false;
                    warn(format!(
                        "{error}; it has letters only if the topic was switched from there manually"
                    ));
                }
            }
        }
        if logs.is_empty() {
            return Err(CommandError::Missing(format!(
                "topic {topic} exists on none of the clusters that were searched"
            )));
        }
        Ok(Source {
            group: self.group.clone(),
            topic,
            logs,
            is_complete,
            registry: Arc::clone(admin.registry()),
        })
    }

    pub(super) async fn topic(&self, admin: &Admin) -> Result<(TopicName, TopicMeta), CommandError> {
        const HINT: &str = "name the group's dead-letter topic with --dead-letter-topic";
        let topic = match &self.dead_letter_topic {
            Some(topic) => topic.clone(),
            None => TopicName::new(format!("dlq.{}", self.group))
                .map_err(|error| CommandError::Usage(format!("{error}; {HINT}")))?,
        };
        match admin.topic(&topic).await {
            Err(AdminError::Missing { .. }) if self.dead_letter_topic.is_none() => {
                Err(CommandError::Missing(format!("topic {topic} is not in the registry; {HINT}")))
            }
            entry => Ok((topic, entry?)),
        }
    }
}

/// Returns `None` if the cluster does not have the topic.
async fn search(
    context: &Context,
    admin: &Admin,
    cluster: &ClusterName,
    topic: &TopicName,
) -> Result<Option<ClusterLog>, CommandError> {
    let spec = Arc::new(context.cluster_spec(admin, cluster).await?);
    let client = connect_cluster(admin, cluster).await?;
    let (topic, timeout) = (topic.clone(), context.timeout());
    run_blocking(move || {
        let found = client.topic(&topic, timeout);
        let ranges = found.and_then(|found| found.map(|_| client.log_ranges(&topic, timeout)).transpose());
        let ranges = ranges.map_err(|error| CommandError::Cluster {
            cluster: spec.name.clone(),
            what: format!("cannot look for topic {topic}"),
            error,
        })?;
        Ok(ranges.map(|ranges| ClusterLog { cluster: spec, ranges }))
    })
    .await
}
