//! Reads every entry and migration record of the registry.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use zms_core::{
    metadata::path,
    migration::{Record, failover},
};
use zms_sdk_client::{
    ClusterName, TopicName,
    registry::port::{RegistryError, SharedRegistry},
};
use zms_sdk_operator::admin::{Admin, AdminError, ClusterMeta, Entry, GroupMeta, MetaError, TopicMeta};

use super::migration_nodes::MigrationNodes;
use crate::ops::{CONCURRENCY, problem::Problem};

#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) migrations: Entries<MigrationNodes>,
    pub(crate) clusters: Entries<ClusterMeta>,
    pub(crate) topics: Entries<TopicMeta>,
    pub(crate) groups: Entries<GroupMeta>,
}

/// The entries of one kind, by name.
#[derive(Debug, Clone)]
pub(crate) struct Entries<M> {
    pub(crate) filled: BTreeMap<String, Result<M, MetaError>>,
    /// The nodes without data, which clients treat as missing.
    empty: BTreeSet<String>,
}

/// The paths that the registry has refused to read, each with its error.
pub(crate) type Refusals = Vec<(String, AdminError)>;

impl Snapshot {
    /// Fails unless every node can be read.
    pub(crate) async fn read(registry: &SharedRegistry) -> Result<Self, AdminError> {
        let (snapshot, refusals) = Self::read_permitted(registry, None).await?;
        refusals.into_iter().next().map_or(Ok(snapshot), |(_, error)| Err(error))
    }

    /// Fails only if the registry is unreachable. With `only`, it reads no other topic's migrations.
    ///
    /// It reads the records first, as clients do, so that no route is older than its record.
    pub(crate) async fn read_permitted(
        registry: &SharedRegistry,
        only: Option<&TopicName>,
    ) -> Result<(Self, Refusals), AdminError> {
        let mut refusals = Refusals::new();
        let names = registry.children(path::MIGRATIONS).await.map_err(AdminError::from);
        let mut names = permitted(path::MIGRATIONS, names, &mut refusals)?.flatten().unwrap_or_default();
        names.retain(|name| only.is_none_or(|only| only.as_str() == name));
        let reads = stream::iter(names).map(|name| async move {
            let path = format!("{}/{name}", path::MIGRATIONS);
            (MigrationNodes::read(&**registry, &path).await, path, name)
        });
        let mut reads = reads.buffered(CONCURRENCY);
        let mut migrations = Vec::new();
        while let Some((read, path, name)) = reads.next().await {
            let meta = permitted(&path, read.map_err(AdminError::from), &mut refusals)?;
            migrations.extend(meta.map(|meta| Entry { name, meta }));
        }
        let admin = Admin::new(registry.clone());
        let (clusters, topics, groups) = tokio::join!(admin.clusters(), admin.topics(), admin.groups());
        let snapshot = Self {
            migrations: migrations.into(),
            clusters: permitted(path::CLUSTERS, clusters, &mut refusals)?.unwrap_or_default().into(),
            topics: permitted(path::TOPICS, topics, &mut refusals)?.unwrap_or_default().into(),
            groups: permitted(path::GROUPS, groups, &mut refusals)?.unwrap_or_default().into(),
        };
        Ok((snapshot, refusals))
    }

    /// Returns whether the registry has no cluster, topic or group.
    pub(crate) fn is_empty(&self) -> bool {
        self.clusters.filled.is_empty() && self.topics.filled.is_empty() && self.groups.filled.is_empty()
    }

    /// Returns whether the topic is migrating or growing.
    pub(crate) fn is_migrating(&self, topic: impl AsRef<str>) -> bool {
        self.record(topic).is_some_and(Record::is_running)
    }

    pub(crate) fn record(&self, topic: impl AsRef<str>) -> Option<&Record> {
        self.migrations.usable(topic).map(|nodes| &nodes.record)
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

/// Moves the error of a read into `refusals`, unless the registry is unreachable.
fn permitted<T>(
    path: &str,
    result: Result<T, AdminError>,
    refusals: &mut Refusals,
) -> Result<Option<T>, AdminError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error @ AdminError::Registry(RegistryError::Unavailable { .. } | RegistryError::Closed)) => {
            Err(error)
        }
        Err(error) => {
            refusals.push((path.to_owned(), error));
            Ok(None)
        }
    }
}

impl<M> Entries<M> {
    /// Returns the names of all nodes, including the empty ones.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.filled.keys().chain(&self.empty)
    }

    /// Returns whether the node exists, even if it is empty.
    pub(crate) fn has_node(&self, name: &str) -> bool {
        self.contains(name) || self.empty.contains(name)
    }

    /// Returns an entry if it is readable.
    pub(crate) fn usable(&self, name: impl AsRef<str>) -> Option<&M> {
        self.filled.get(name.as_ref())?.as_ref().ok()
    }

    pub(crate) fn get(&self, name: impl AsRef<str>) -> Result<Option<&M>, Problem> {
        let entry = self.filled.get(name.as_ref()).map(Result::as_ref).transpose();
        entry.map_err(|error| AdminError::Unreadable(error.clone()).into())
    }

    pub(crate) fn contains(&self, name: impl AsRef<str>) -> bool {
        self.filled.contains_key(name.as_ref())
    }

    pub(crate) fn readable(&self) -> impl Iterator<Item = (&str, &M)> {
        self.filled.iter().filter_map(|(name, meta)| Some((name.as_str(), meta.as_ref().ok()?)))
    }
}

impl<M> From<Vec<Entry<M>>> for Entries<M> {
    fn from(entries: Vec<Entry<M>>) -> Self {
        let (mut filled, mut empty) = (BTreeMap::new(), BTreeSet::new());
        for Entry { name, meta } in entries {
            match meta.transpose() {
                Some(meta) => drop(filled.insert(name, meta)),
                None => drop(empty.insert(name)),
            }
        }
        Self { filled, empty }
    }
}
