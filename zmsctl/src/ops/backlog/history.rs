//! A group's place in the history of its topic, as its members find it when they start.

use std::collections::BTreeMap;

use zms_core::{
    migration::{ActiveMigration, Record},
    routing::history::{LogFacts, MustRead, Next, OffsetStore, Reader, Stay, TopicHistory},
};
use zms_sdk_client::{ClusterName, GroupName, consumer::ConsumeFrom};
use zms_sdk_operator::admin::{Admin, AdminError, GroupMeta};

use crate::time;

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

    /// Returns what a member that starts now would do.
    pub(crate) fn steps(&self, facts: &BTreeMap<ClusterName, LogFacts>) -> Result<Vec<Next>, MustRead> {
        let reader = Reader::new(OffsetStore::Group, self.consume_from, &self.nodes);
        Ok(self.history.locate(self.current, &reader, facts)?.steps(&self.history, self.current))
    }
}
