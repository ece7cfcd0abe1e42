//! Finds the clusters on which a reset must commit, if the group's topic has changed its cluster.

use std::collections::BTreeMap;

use zms_core::{
    migration::GroupPosition,
    routing::history::{HistoryReset, MustRead},
    zmsctl,
};
use zms_sdk_client::{ClusterName, GroupName, consumer::ConsumeFrom};
use zms_sdk_operator::admin::GroupMeta;

use super::reset::{OffsetReset, ResetTarget};
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{
        backlog::{history::GroupHistory, offset_reader::OffsetReader},
        brokers::endpoint::Endpoint,
    },
};

/// The reset of one topic of a group.
pub(crate) struct TopicReset {
    /// The commits, in the order in which the group reads their clusters.
    pub(crate) resets: Vec<OffsetReset>,
    /// The stay that the group must read first.
    pub(crate) position: Option<GroupPosition>,
    pub(crate) warnings: Vec<String>,
}

/// What the operator has asked for. `meta` is the group's entry for one topic.
pub(crate) struct ResetRequest<'a> {
    pub(crate) context: &'a Context,
    pub(crate) group: &'a GroupName,
    pub(crate) meta: &'a GroupMeta,
    pub(crate) target: ResetTarget,
    pub(crate) is_partial: bool,
}

impl ResetRequest<'_> {
    /// Plans the reset on `cluster` alone, or else in the topic's whole history.
    pub(crate) async fn plan(&self, cluster: Option<&ClusterName>) -> Result<TopicReset, CommandError> {
        let (admin, own) = (&self.context.admin().await?, &self.meta.cluster);
        let resets = vec![self.on(cluster.unwrap_or(own), None).await?];
        let mut reset = TopicReset { resets, position: None, warnings: Vec::new() };
        let record = admin.migration(&self.meta.topic).await?;
        let history = GroupHistory::read(admin, (self.group, self.meta), record).await?;
        let Some(history) = history.filter(|_| cluster.is_none_or(|cluster| cluster == own)) else {
            return Ok(reset);
        };
        let current = history.stay().id.clone();
        let mut stay = current.clone();
        let time_ms = match self.target {
            ResetTarget::From(ConsumeFrom::Earliest) => Some(0),
            ResetTarget::From(ConsumeFrom::Timestamp(time_ms)) => Some(time_ms),
            _ => None,
        };
        if let Some(time_ms) = time_ms.filter(|_| cluster.is_none()) {
            let found = self.find(&history, time_ms).await?;
            if found.stay != current {
                self.refuse_if_partial(&found.offsets[0].0)?;
                reset.resets.clear();
                for (cluster, offsets) in found.offsets {
                    reset.resets.push(self.on(&cluster, Some(offsets)).await?);
                }
                stay = found.stay;
            }
        }
        self.check_unfinished(&mut reset, cluster.is_some()).await?;
        reset.position = Some(GroupPosition { stay, set_in: current, given_up_at: None });
        Ok(reset)
    }

    async fn on(
        &self,
        cluster: &ClusterName,
        planned: Option<Vec<i64>>,
    ) -> Result<OffsetReset, CommandError> {
        let client = Endpoint::read(&self.context.admin().await?, cluster).await?.admin()?;
        let (group, topic, timeout) = (self.group.clone(), self.meta.topic.clone(), self.context.timeout());
        Ok(OffsetReset { client, group, topic, cluster: cluster.clone(), timeout, planned })
    }

    async fn find(&self, history: &GroupHistory, time_ms: i64) -> Result<HistoryReset, CommandError> {
        let mut facts = BTreeMap::new();
        loop {
            match history.history.reset(history.current, time_ms, &facts) {
                Ok(reset) => return Ok(reset),
                Err(MustRead(cluster)) => {
                    let is_sealed =
                        history.history.stays.iter().any(|it| it.cluster == cluster && it.is_sealed);
                    // A search for a time reads records, which a seal rejects.
                    let target =
                        if is_sealed { ResetTarget::From(ConsumeFrom::Earliest) } else { self.target };
                    let reset = self.on(&cluster, None).await?;
                    let found = run_blocking(move || reset.facts(target)).await?;
                    if is_sealed && found.logs.iter().any(|log| !log.is_empty()) {
                        return Err(self.sealed(&cluster));
                    }
                    facts.insert(cluster, found);
                }
            }
        }
    }

    fn sealed(&self, former: &ClusterName) -> CommandError {
        let GroupMeta { topic, cluster, .. } = self.meta;
        CommandError::Refused(format!(
            "the reset reaches back to cluster {former}, whose seal rejects reads; nothing was changed. Run `{}`, or \
             add --cluster {cluster} to go back only as far as that cluster's records",
            zmsctl!("topic reopen {} --cluster {}", topic, former)
        ))
    }

    /// A group finishes each cluster as a whole before it begins the next.
    fn refuse_if_partial(&self, former: &ClusterName) -> Result<(), CommandError> {
        if !self.is_partial {
            return Ok(());
        }
        let GroupMeta { topic, cluster, .. } = self.meta;
        Err(CommandError::Refused(format!(
            "the reset reaches back to the time when topic {topic} was on cluster {former}, and must then cover all \
             partitions; nothing was changed. Leave out --partition, or add --cluster {cluster} to go back only \
             as far as that cluster's records"
        )))
    }

    /// Looks at the former clusters that the group has not finished, and that the reset does not cover.
    async fn check_unfinished(
        &self,
        reset: &mut TopicReset,
        names_cluster: bool,
    ) -> Result<(), CommandError> {
        let (admin, group) = (self.context.admin().await?, self.group);
        let is_running = !admin.members(group).await?.is_empty();
        let reader = OffsetReader::new(admin, self.context.timeout());
        let is_for_all = matches!(self.target, ResetTarget::From(_)) && !self.is_partial;
        let unfinished = match reader.unfinished_clusters((group, self.meta)).await {
            Ok(unfinished) => unfinished,
            Err(problem) if is_running || !(is_for_all || names_cluster) => return Err(problem.into()),
            Err(problem) => {
                reset
                    .warnings
                    .push(format!("the reset may skip records on a former cluster: {}", problem.message));
                return Ok(());
            }
        };
        for former in unfinished.iter().filter(|it| reset.resets.iter().all(|reset| reset.cluster != **it)) {
            let lag = zmsctl!("group lag {} --cluster {}", group, former);
            if is_running {
                return Err(CommandError::Refused(format!(
                    "group {group} has members on cluster {former}. Stop them first"
                )));
            } else if !is_for_all && !names_cluster {
                return Err(CommandError::Refused(format!(
                    "group {group} has not finished cluster {former}, and each cluster has its own offsets; nothing \
                     was changed. Add --cluster {former}"
                )));
            }
            reset.warnings.push(format!(
                "the reset skips the unread records on cluster {former}, which `{lag}` counts"
            ));
        }
        Ok(())
    }
}
