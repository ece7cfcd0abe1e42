//! A group's place in the history of its topic, as its members find it when they start.

use std::{collections::BTreeMap, time::Duration};

use zms_core::{
    consumer::commit_metadata::CommitContext,
    migration::{ActiveMigration, Record},
    routing::history::{LogFacts, MustRead, Next, OffsetStore, Reader, Stay, TopicHistory},
};
use zms_sdk_client::{ClusterName, GroupName, consumer::ConsumeFrom, engine::CommittedOffset};
use zms_sdk_operator::admin::{Admin, AdminError, GroupMeta, LiveClient};

use super::{offset_reader::OffsetReader, offsets::retry_coordinator_lookup};
use crate::{context::run_blocking, error::CommandError, ops::brokers::endpoint::Endpoint, time};

/// The stays of one topic, up to the one on a group's cluster.
#[derive(Debug, Clone)]
pub(crate) struct GroupHistory {
    pub(crate) history: TopicHistory,
    /// The index of the stay on the group's cluster.
    pub(crate) current: usize,
    pub(crate) consume_from: ConsumeFrom,
    nodes: ActiveMigration,
}

impl GroupHistory {
    /// Returns `None` if no stay precedes the one on the group's cluster. `meta` is its entry for one topic.
    pub(crate) async fn read(
        admin: &Admin,
        (group, meta): (&GroupName, &GroupMeta),
        record: Option<Record>,
    ) -> Result<Option<Self>, AdminError> {
        let Some(record) = record else { return Ok(None) };
        let Some(nodes) = admin.history_nodes(&meta.topic, group, record).await? else { return Ok(None) };
        let history = TopicHistory::new(&nodes, time::now_ms());
        let current = history.latest_on(&meta.cluster).filter(|current| *current > 0);
        Ok(current.map(|current| Self { history, current, consume_from: meta.consume_from, nodes }))
    }

    pub(crate) fn stay(&self) -> &Stay {
        &self.history.stays[self.current]
    }

    /// Returns whether a stay on `cluster` precedes the one on the group's cluster.
    pub(crate) fn includes(&self, cluster: &ClusterName) -> bool {
        self.history.stays[..self.current].iter().any(|stay| stay.cluster == *cluster)
    }

    /// Returns the clusters of the stays between the last one on `cluster` and the group's.
    pub(crate) fn clusters_after(&self, cluster: &ClusterName) -> impl Iterator<Item = &ClusterName> {
        let first = self.history.latest_on(cluster).map_or(self.current, |index| index + 1);
        self.history.stays.iter().take(self.current).skip(first).map(|stay| &stay.cluster)
    }

    /// Returns what a member that starts now would do.
    pub(crate) fn steps(&self, facts: &BTreeMap<ClusterName, LogFacts>) -> Result<Vec<Next>, MustRead> {
        let reader = Reader::new(OffsetStore::Group, self.consume_from, &self.nodes);
        Ok(self.history.locate(self.current, &reader, facts)?.steps(&self.history, self.current))
    }
}

/// Returns whether the group's consumers are known to finish the cluster `former` whenever they start, as
/// those of release 0.2.0 and later do. Only its commits show that for a stopped group, and one that has
/// never committed is new.
pub(crate) async fn follows_history(
    admin: &Admin,
    (group, meta): (&GroupName, &GroupMeta),
    former: &ClusterName,
    timeout: Duration,
) -> bool {
    let is_recent_member = |member: &LiveClient| {
        member.data.is_some() && member.version.as_ref().is_some_and(|version| !version.starts_with("0.1."))
    };
    let is_recent_commit =
        |it: &CommittedOffset| CommitContext::decode(it.offset, &it.metadata).cluster.is_some();
    let Ok(members) = admin.members(group).await else { return false };
    if !members.is_empty() {
        return members.iter().all(is_recent_member);
    }
    for cluster in [former, &meta.cluster] {
        let Ok(commits) = commits_on(admin, (group, meta), cluster, timeout).await else { return false };
        if !commits.is_empty() {
            return commits.iter().any(is_recent_commit);
        }
    }
    true
}

/// Returns whether the group's consumers are known to read `former` before the cluster in its entry.
pub(crate) async fn comes_first(
    admin: Admin,
    group: (&GroupName, &GroupMeta),
    former: &ClusterName,
    timeout: Duration,
) -> bool {
    follows_history(&admin, group, former, timeout).await
        && OffsetReader::new(admin, timeout)
            .unfinished_clusters(group)
            .await
            .is_ok_and(|it| it.contains(former))
}

async fn commits_on(
    admin: &Admin,
    (group, meta): (&GroupName, &GroupMeta),
    cluster: &ClusterName,
    timeout: Duration,
) -> Result<Vec<CommittedOffset>, CommandError> {
    let client = Endpoint::of(admin, cluster, &admin.connectable_cluster(cluster).await?)?.admin()?;
    let (group, topic) = (group.clone(), meta.topic.clone());
    run_blocking(move || {
        let commits = retry_coordinator_lookup(timeout, || client.committed(&group, &topic, timeout));
        commits.map_err(|error| CommandError::Other(error.to_string()))
    })
    .await
}
