//! Records manual switches in a topic's history, and a group's position in it.

use std::collections::BTreeMap;

use bytes::Bytes;
use zms_core::{
    metadata::{
        ClusterMeta, GroupMeta, MetaError, TopicMeta,
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{ActiveMigration, CutoverOffsets, GroupPosition, GroupRecord, History, Record, Versioned},
    routing::history::TopicHistory,
};
use zms_sdk_client::registry::port::Op;

use super::{
    Admin,
    error::AdminError,
    store::{ATTEMPTS, contended},
};

/// For each topic, the log end offsets on the cluster that its entry is about to name.
pub type SwitchOffsets = BTreeMap<TopicName, Vec<i64>>;

impl Admin {
    /// Reads the nodes from which a group's members derive their place in the history of `topic`. Returns
    /// `None` if the topic has never changed its cluster.
    ///
    /// # Errors
    /// [`AdminError::Registry`], [`AdminError::Unreadable`].
    pub async fn history_nodes(
        &self,
        topic: &TopicName,
        group: &GroupName,
        record: Record,
    ) -> Result<Option<ActiveMigration>, AdminError> {
        let history = self.node(&path::migration_history(topic), History::parse).await?.map(|it| it.value);
        if history.is_none() && !record.is_after_cutover() {
            return Ok(None);
        }
        let mut nodes = ActiveMigration { history, ..ActiveMigration::new(Versioned::new(record, 0)) };
        if nodes.record.value.is_running() {
            nodes.marks =
                self.node(&path::migration_offsets(topic), CutoverOffsets::parse).await?.map(|it| it.value);
        }
        nodes.part = self.node(&path::migration_group(topic, group), GroupRecord::parse).await?;
        let position = self.node(&path::migration_position(topic, group), GroupPosition::parse).await?;
        nodes.position = position.map(|it| it.value);
        let stays = TopicHistory::new(&nodes, 0).stays;
        for stay in stays.iter().rev().skip(1).filter(|stay| stay.loss.is_none()) {
            if let Err(AdminError::Missing { .. }) =
                self.store.find::<ClusterMeta>(stay.cluster.as_str()).await
            {
                nodes.removed.push(stay.cluster.clone());
            }
        }
        Ok(Some(nodes))
    }

    /// Stores the stay of `topic` from which a group reads.
    ///
    /// # Errors
    /// [`AdminError::Registry`].
    pub async fn set_position(
        &self,
        topic: &TopicName,
        group: &GroupName,
        position: &GroupPosition,
    ) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS {
            if self
                .store
                .commit(vec![self.put(path::migration_position(topic, group), position.encode()).await?])
                .await?
            {
                return Ok(());
            }
        }
        Err(contended::<GroupMeta>(group.as_str()))
    }

    /// Makes a group go on to the clusters in its entry, without its unread records on any earlier cluster.
    ///
    /// # Errors
    /// [`AdminError::Missing`]; [`AdminError::Moving`]; [`AdminError::Unreadable`].
    pub async fn give_up_former_clusters(&self, group: &GroupName) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS {
            let entry = self.store.find::<GroupMeta>(group.as_str()).await?;
            let mut ops = vec![Op::Check { path: path::group(group), version: entry.version }];
            for GroupMeta { topic, cluster, .. } in entry.meta.per_topic() {
                // The guard also creates the record, without which no member would read the position.
                ops.push(self.store.migration_guard(&topic, Some(&cluster)).await?);
                let record = self.store.record(&topic).await?.unwrap_or_default();
                let nodes = self.history_nodes(&topic, group, record).await?;
                let history = nodes.map_or_default(|nodes| TopicHistory::new(&nodes, 0));
                let stay =
                    history.latest_on(&cluster).map_or_default(|index| history.stays[index].id.clone());
                let position = GroupPosition { set_in: stay.clone(), stay, given_up_at: Some(entry.version) };
                ops.push(self.put(path::migration_position(&topic, group), position.encode()).await?);
            }
            if self.store.commit(ops).await? {
                return Ok(());
            }
        }
        Err(contended::<GroupMeta>(group.as_str()))
    }

    /// Makes readers look at the former copy on `cluster` even after the retention that it had when the topic
    /// left it. Call it before that retention changes.
    ///
    /// # Errors
    /// [`AdminError::Registry`], [`AdminError::Unreadable`].
    pub async fn forget_expiry(&self, topic: &TopicName, cluster: &ClusterName) -> Result<(), AdminError> {
        let path = path::migration_history(topic);
        for _ in 0..ATTEMPTS {
            let Some(Versioned { mut value, version }) = self.node(&path, History::parse).await? else {
                return Ok(());
            };
            let moves = value.moves.iter_mut().filter(|past| past.from == *cluster);
            if moves.filter_map(|past| past.expires_at_ms.take()).count() == 0
                || self
                    .store
                    .commit(vec![Op::Set { path: path.clone(), data: value.encode(), version }])
                    .await?
            {
                return Ok(());
            }
        }
        Err(contended::<TopicMeta>(topic.as_str()))
    }

    /// Returns the guard against a migration, and the writes that add a change of the topic's route to its
    /// history. The cluster of a gray release enters the history when that release ends.
    pub(super) async fn switch_writes(
        &self,
        topic: &TopicName,
        (before, after): (&TopicMeta, &TopicMeta),
        offsets: &SwitchOffsets,
    ) -> Result<Vec<Op>, AdminError> {
        let mut guard = self.store.no_migration_guard(topic).await?;
        let gray = before.gate.as_ref().map(|gate| &gate.cluster);
        let ended = gray.filter(|gray| after.gate.as_ref().is_none_or(|gate| gate.cluster != **gray));
        let mut clusters: Vec<_> =
            [&before.cluster].into_iter().chain(ended).chain([&after.cluster]).collect();
        clusters.dedup();
        if clusters.len() == 1 {
            return Ok(vec![guard]);
        }
        let path = path::migration_history(topic);
        let node = self.registry().read(&path).await?;
        let version = node.as_ref().map(|node| node.version);
        let known = node.map_or(Ok(None), |node| History::parse(&path, &node.data));
        let mut history = known.map_err(AdminError::Unreadable)?.unwrap_or_default();
        for [from, to] in clusters.array_windows() {
            // The records of a gray release are below the end offsets, and new to the other groups.
            let start = offsets.get(topic).filter(|_| **to == after.cluster && Some(*to) != gray);
            let id = format!("s{:016x}", fastrand::u64(..));
            history =
                history.with_switch(id, (*from).clone(), (*to).clone(), start.cloned().unwrap_or_default());
        }
        if let Op::Check { path, version } = &guard
            && let Some(mut record) = self.store.record(topic).await?
            && record.has_retired(&after.cluster)
        {
            record.set_copy_note(&after.cluster, None);
            guard = Op::Set { path: path.clone(), data: record.encode(), version: *version };
        }
        let data = history.encode();
        Ok(vec![
            guard,
            match version {
                Some(version) => Op::Set { path, data, version },
                None => Op::Create { path, data },
            },
        ])
    }

    async fn node<T>(
        &self,
        path: &str,
        parse: fn(&str, &[u8]) -> Result<Option<T>, MetaError>,
    ) -> Result<Option<Versioned<T>>, AdminError> {
        let Some(node) = self.registry().read(path).await? else { return Ok(None) };
        Ok(parse(path, &node.data)
            .map_err(AdminError::Unreadable)?
            .map(|it| Versioned::new(it, node.version)))
    }

    async fn put(&self, path: String, data: Bytes) -> Result<Op, AdminError> {
        Ok(match self.registry().read(&path).await? {
            Some(node) => Op::Set { path, data, version: node.version },
            None => Op::Create { path, data },
        })
    }
}
