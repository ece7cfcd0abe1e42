//! Resolves a topic or group to the clusters on which its offsets advance.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use zms_core::migration::{Mode, Phase};
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, GroupMeta, TopicMeta};

use crate::{
    error::CommandError,
    ops::backlog::{lag::Scope, stranded::clusters_of},
};

/// The subject of a measurement or a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Kind {
    /// Reported by producers.
    Topic,
    /// Reported by consumers.
    Group,
}

/// A topic or group to measure.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) topic: TopicName,
    pub(crate) group: Option<GroupName>,
    /// The cluster in its entry.
    pub(crate) cluster: ClusterName,
    /// The clusters whose offsets make up its rate.
    pub(crate) clusters: BTreeSet<ClusterName>,
    /// Those that make up a group's lag.
    pub(crate) scope: Scope,
    pub(crate) is_broadcast: bool,
    /// SDK consumers are members on both clusters of a migration.
    pub(crate) is_draining: bool,
}

impl Target {
    /// Returns one target for a topic, and one for each topic of a group.
    pub(crate) async fn read(admin: &Admin, kind: Kind, name: &str) -> Result<Vec<Self>, CommandError> {
        Ok(match kind {
            Kind::Topic => {
                let name = TopicName::new(name)?;
                let meta = admin.topic(&name).await?;
                vec![Self::topic(name, meta)]
            }
            Kind::Group => {
                let name = GroupName::new(name)?;
                let meta = admin.group(&name).await?;
                Self::group(admin, name, meta).await
            }
        })
    }

    /// The entry names a migration's target only after the cutover, so copied history is never counted.
    pub(crate) fn topic(topic: TopicName, meta: TopicMeta) -> Self {
        let clusters = clusters_of(&meta.cluster, meta.gate.as_ref());
        Self {
            topic,
            group: None,
            cluster: meta.cluster,
            clusters,
            scope: Scope::default(),
            is_broadcast: false,
            is_draining: false,
        }
    }

    /// Returns one target for each of the group's topics.
    pub(crate) async fn group(admin: &Admin, name: GroupName, meta: GroupMeta) -> Vec<Self> {
        join_all(meta.per_topic().into_iter().map(|meta| Self::group_topic(admin, name.clone(), meta))).await
    }

    /// While a migration drains, the group may commit on both clusters, whichever one its entry names.
    async fn group_topic(admin: &Admin, name: GroupName, meta: GroupMeta) -> Self {
        let mut clusters = clusters_of(&meta.cluster, meta.gate.as_ref());
        let record = admin.migration(&meta.topic).await;
        let scope = Scope::read(admin, (&name, &meta), &record).await;
        let draining = record
            .ok()
            .flatten()
            .filter(|it| matches!(it.phase, Phase::Settle | Phase::Drain) && it.mode != Mode::Forced);
        let is_draining = draining.is_some();
        clusters.extend(draining.into_iter().flat_map(|record| [record.from, record.to]).flatten());
        let GroupMeta { topic, cluster, broadcast, .. } = meta;
        Self { topic, group: Some(name), cluster, clusters, scope, is_broadcast: broadcast, is_draining }
    }

    /// Restricts a group's target to one cluster, which may be any.
    pub(crate) fn only_on(self, cluster: &ClusterName) -> Self {
        let start = self.scope.starts.get(cluster).cloned().unwrap_or_default();
        let scope = Scope { starts: [(cluster.clone(), start)].into(), ..Scope::default() };
        Self { cluster: cluster.clone(), clusters: [cluster.clone()].into(), scope, ..self }
    }

    /// The name of the group, or else of the topic.
    pub(crate) fn name(&self) -> &str {
        self.group.as_ref().map_or(self.topic.as_str(), GroupName::as_str)
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    pub(crate) fn key(&self) -> (Kind, String) {
        match &self.group {
            Some(group) => (Kind::Group, group.to_string()),
            None => (Kind::Topic, self.topic.to_string()),
        }
    }
}
