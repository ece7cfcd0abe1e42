//! Reads every entry and migration record of the registry.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{
    metadata::path,
    migration::{Record, failover},
};
use zms_sdk::{
    ClusterName, TopicName,
    admin::{Admin, AdminError, ClusterMeta, Entry, GroupMeta, MetaError, TopicMeta},
    spi::{RegistryError, SharedRegistry},
};

use super::migration_nodes::MigrationNodes;
use crate::ops::{CONCURRENCY, problem::Problem};

pub(crate) struct Snapshot {
    pub(crate) migrations: Entries<MigrationNodes>,
    pub(crate) clusters: Entries<ClusterMeta>,
    pub(crate) topics: Entries<TopicMeta>,
    pub(crate) groups: Entries<GroupMeta>,
}

/// The entries of one kind by name, without empty nodes.
pub(crate) struct Entries<M>(pub(crate) BTreeMap<String, Result<M, MetaError>>);

impl Snapshot {
    /// Reads the records first, as clients do, so that no route is older than its record.
    pub(crate) async fn read(registry: &SharedRegistry) -> Result<Self, AdminError> {
        let names = registry.children(path::MIGRATIONS).await?.unwrap_or_default();
        let migrations = stream::iter(names).map(|name| async move {
            let meta = MigrationNodes::read(&**registry, &format!("{}/{name}", path::MIGRATIONS)).await?;
            Ok::<_, RegistryError>(Entry { name, meta })
        });
        let migrations: Vec<_> = migrations.buffered(CONCURRENCY).try_collect().await?;
        let admin = Admin::new(registry.clone());
        let (clusters, topics, groups) =
            tokio::try_join!(admin.clusters(), admin.topics(), admin.group_entries())?;
        Ok(Self {
            migrations: migrations.into(),
            clusters: clusters.into(),
            topics: topics.into(),
            groups: groups.into(),
        })
    }

    pub(crate) fn record(&self, topic: impl AsRef<str>) -> Option<&Record> {
        self.migrations.get(topic).ok().flatten().map(|nodes| &nodes.record)
    }

    /// Returns the cluster that a topic would fail over to.
    pub(crate) fn standby_of(&self, topic: impl AsRef<str>, entry: &TopicMeta) -> Option<ClusterName> {
        failover::standby_of(entry, self.record(topic)).cloned()
    }

    /// Returns whether a topic's migration only waits for the cluster that it has failed over from.
    pub(crate) fn has_failed_over(&self, topic: &TopicName) -> bool {
        self.record(topic).and_then(Record::failed_over_to).is_some()
    }

    /// Fails if the topic is being migrated, or its record cannot be read.
    pub(crate) fn ensure_idle(&self, topic: &TopicName) -> Result<(), Problem> {
        match self.migrations.get(topic)? {
            Some(MigrationNodes { record, .. }) if record.is_running() => {
                let state = format!("migration {}, phase {}", record.id, record.phase);
                Err(AdminError::Moving { topic: topic.to_string(), state }.into())
            }
            _ => Ok(()),
        }
    }
}

impl<M> Entries<M> {
    pub(crate) fn get(&self, name: impl AsRef<str>) -> Result<Option<&M>, Problem> {
        let entry = self.0.get(name.as_ref()).map(Result::as_ref).transpose();
        entry.map_err(|error| AdminError::Unreadable(error.clone()).into())
    }

    pub(crate) fn contains(&self, name: impl AsRef<str>) -> bool {
        self.0.contains_key(name.as_ref())
    }

    pub(crate) fn readable(&self) -> impl Iterator<Item = (&str, &M)> {
        self.0.iter().filter_map(|(name, meta)| Some((name.as_str(), meta.as_ref().ok()?)))
    }
}

impl<M> From<Vec<Entry<M>>> for Entries<M> {
    fn from(entries: Vec<Entry<M>>) -> Self {
        Self(entries.into_iter().filter_map(|entry| Some((entry.name, entry.meta.transpose()?))).collect())
    }
}
