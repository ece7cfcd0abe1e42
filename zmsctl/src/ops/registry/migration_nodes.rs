//! The nodes that a topic's migrations leave in the registry. They say which clusters are closed, and how to reopen them.

use std::collections::BTreeMap;

use bytes::Bytes;
use zms_core::{
    metadata::{MetaError, path},
    migration::{DeletionLock, History, Record},
};
use zms_sdk_client::{
    ClusterName, TopicName,
    registry::port::{Node, Op, Registry, RegistryError},
};

use crate::{error::CommandError, ops::problem::Problem};

#[derive(Debug, Clone)]
pub(crate) struct MigrationNodes {
    pub(crate) record: Record,
    pub(crate) history: History,
    /// The record as it is stored.
    pub(crate) data: String,
    /// The record's children, by name.
    pub(crate) children: BTreeMap<String, String>,
}

impl MigrationNodes {
    /// Returns `None` if the topic has neither changed its cluster nor grown.
    pub(crate) fn parse(
        path: &str,
        data: String,
        children: BTreeMap<String, String>,
    ) -> Result<Option<Self>, MetaError> {
        let is_needed = |record: &Record| has_content(record) || children.contains_key("history");
        let Some(record) = Record::parse(path, data.as_bytes())?.filter(is_needed) else { return Ok(None) };
        let history = children.get("history").map_or(&[][..], String::as_bytes);
        let history = History::parse(&format!("{path}/history"), history)?.unwrap_or_default();
        Ok(Some(Self { record, history, data, children }))
    }

    pub(crate) async fn read(
        registry: &dyn Registry,
        path: &str,
    ) -> Result<Result<Option<Self>, MetaError>, RegistryError> {
        let text = |node: Node| String::from_utf8_lossy(&node.data).into_owned();
        let data = registry.read(path).await?.map_or_default(text);
        let mut children = BTreeMap::new();
        if Record::parse(path, data.as_bytes()).is_ok_and(|record| record.is_some()) {
            let names = registry.children(path).await?.unwrap_or_default();
            for name in names.into_iter().filter(|name| !DeletionLock::is_node(name)) {
                let data = registry.read(&format!("{path}/{name}")).await?.map(text);
                children.extend(data.filter(|data| !data.is_empty()).map(|data| (name, data)));
            }
        }
        Ok(Self::parse(path, data, children))
    }

    /// Whether a migration has set a write fence on `cluster` that has not been removed since.
    pub(crate) fn is_fenced(&self, cluster: &ClusterName) -> bool {
        self.record.has_fenced(cluster)
    }

    /// Whether a migration has taken the topic from `cluster`, with or without a fence, and none has brought it back.
    pub(crate) fn has_left(&self, cluster: &ClusterName) -> bool {
        self.record.has_left(&self.history, cluster)
    }

    /// Like [`has_left`](Self::has_left), from the start of the migration on.
    pub(crate) fn is_leaving_or_has_left(&self, cluster: &ClusterName) -> bool {
        let Record { from, to, .. } = &self.record;
        (self.record.is_running() && from.as_ref() == Some(cluster) && from != to) || self.has_left(cluster)
    }

    /// Writes the nodes of a topic that the registry knows no migration of.
    ///
    /// The children may not fit into one request. The record is therefore written last, so that an interrupted restore can
    /// be repeated, and every write checks the record's version.
    pub(crate) async fn restore(&self, registry: &dyn Registry, topic: &TopicName) -> Result<(), Problem> {
        let path = path::migration(topic);
        match registry.create(&path, Bytes::new()).await {
            Ok(()) | Err(RegistryError::Exists { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let conflict = || {
            let message = format!("the migration record of {topic} was changed concurrently; run this again");
            Problem::from(CommandError::Exists(message))
        };
        let node = registry.read(&path).await?.ok_or_else(conflict)?;
        if !Record::parse(&path, &node.data).is_ok_and(|record| !record.as_ref().is_some_and(has_content)) {
            return Err(conflict());
        }
        let commit = async |ops| match registry.commit(ops).await {
            Err(RegistryError::Conflict { .. } | RegistryError::Exists { .. }) => Err(conflict()),
            result => Ok(result?),
        };
        for (name, data) in &self.children {
            let (child, data) = (format!("{path}/{name}"), Bytes::from(data.clone()));
            let write = match registry.read(&child).await? {
                Some(Node { version, .. }) => Op::Set { path: child, data, version },
                None => Op::Create { path: child, data },
            };
            commit(vec![Op::Check { path: path.clone(), version: node.version }, write]).await?;
        }
        commit(vec![Op::Set { path, data: self.data.clone().into(), version: node.version }]).await
    }
}

/// Edits create an idle record without an id, only to have a version to check. A partition increase adds only its barrier.
pub(crate) fn has_content(record: &Record) -> bool {
    record.is_running() || !record.id.is_empty() || !record.topic.barriers.is_empty()
}
