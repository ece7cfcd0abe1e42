//! Reads and writes cluster, topic and group entries with compare-and-set.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{
    future::try_join_all,
    stream::{self, StreamExt, TryStreamExt},
};
use zms_core::{
    metadata::{
        ClusterMeta, GrayRelease, GroupMeta, MetaError, Repairable, TopicMeta,
        name::{ClusterName, TopicName},
        path,
        settings::EntrySettings,
    },
    migration::{MigrationRecord, Phase},
};
use zms_sdk_client::{
    registry::port::{Op, RegistryError, SharedRegistry},
    settings::{self, BackupWrites, ReadError, RestoredEntry},
};

use super::{Entry, client::LiveClient, error::AdminError};

/// The number of attempts for an edit that meets concurrent writes.
pub(super) const ATTEMPTS: usize = 8;
/// The number of concurrent requests in a listing.
pub(super) const CONCURRENT_READS: usize = 64;
/// The migration record of a topic that was never migrated. It gives a transaction a version to check.
const IDLE_RECORD: &str = r#"{"schema":1,"phase":"idle"}"#;

/// Client properties of a cluster, by name.
pub(super) type Properties = BTreeMap<String, String>;

/// A kind of entry: cluster, topic or group.
pub(super) trait EntryKind: Clone + PartialEq {
    /// `cluster`, `topic` or `group`.
    const LABEL: &'static str;
    /// The parent node of all entries of this kind.
    const ROOT: &'static str;
    fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError>;
    fn encode(&self) -> Bytes;

    fn path(name: &str) -> String {
        format!("{}/{name}", Self::ROOT)
    }
}

macro_rules! kind {
    ($meta:ty, $parse:ident, $what:literal, $root:expr) => {
        impl EntryKind for $meta {
            const LABEL: &'static str = $what;
            const ROOT: &'static str = $root;
            fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
                <$meta>::$parse(path, data)
            }
            fn encode(&self) -> Bytes {
                <$meta>::encode(self)
            }
        }
    };
}

kind!(ClusterMeta, parse, "cluster", path::CLUSTERS);
kind!(TopicMeta, parse, "topic", path::TOPICS);
kind!(GroupMeta, parse_entry, "group", path::GROUPS);

/// A topic or group.
pub(super) trait RoutedEntry: EntryKind {
    /// Returns the entry's cluster and that of its gray release.
    fn clusters(&self) -> Vec<&ClusterName>;
}

impl RoutedEntry for TopicMeta {
    fn clusters(&self) -> Vec<&ClusterName> {
        clusters_of(&self.cluster, self.gate.as_ref())
    }
}

impl RoutedEntry for GroupMeta {
    fn clusters(&self) -> Vec<&ClusterName> {
        let mut clusters = clusters_of(&self.cluster, self.gate.as_ref());
        for cluster in self.topic_clusters() {
            if !clusters.contains(&cluster) {
                clusters.push(cluster);
            }
        }
        clusters
    }
}

/// Returns `cluster`, and the cluster of `gate` if that is another one.
pub(super) fn clusters_of<'a>(
    cluster: &'a ClusterName,
    gate: Option<&'a GrayRelease>,
) -> Vec<&'a ClusterName> {
    let gated = gate.map(|gate| &gate.cluster).filter(|gated| *gated != cluster);
    [cluster].into_iter().chain(gated).collect()
}

/// An entry and the version at which it was read.
pub(super) struct VersionedEntry<K> {
    pub(super) meta: K,
    pub(super) version: i32,
    /// Some settings in `meta` come from the backup.
    pub(super) is_restored: bool,
    /// The entry replaces a secured cluster and has no `security.protocol`.
    pub(super) is_downgraded: bool,
}

impl<K> VersionedEntry<K> {
    fn new(meta: K, path: &str, entry: &RestoredEntry) -> Self {
        let (is_restored, is_downgraded) = (!entry.erased.is_empty(), entry.is_downgraded(path));
        Self { meta, version: entry.node.version, is_restored, is_downgraded }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Store {
    pub(super) registry: SharedRegistry,
}

impl Store {
    /// Reads an entry. An empty node counts as missing.
    pub(super) async fn find<K: EntryKind>(&self, name: &str) -> Result<VersionedEntry<K>, AdminError> {
        let path = K::path(name);
        let missing = || AdminError::Missing { what: K::LABEL, name: name.to_owned() };
        let node = self.registry.read(&path).await?.ok_or_else(missing)?;
        let entry = settings::restore(&*self.registry, &path, node).await?;
        let meta = K::parse(&path, &entry.node.data)?.ok_or_else(missing)?;
        Ok(VersionedEntry::new(meta, &path, &entry))
    }

    /// Reads an entry to apply `change` to. If it has invalid fields and `change` assigns all of them, they are read as
    /// placeholders. No value is ever guessed: after any other change the entry stays unreadable.
    pub(super) async fn find_for_edit<K: EntryKind + Repairable>(
        &self,
        name: &str,
        mut change: impl FnMut(&mut K),
    ) -> Result<VersionedEntry<K>, AdminError> {
        let error = match self.find(name).await {
            Err(error @ AdminError::Unreadable(_)) => error,
            other => return other,
        };
        let path = K::path(name);
        let Some(node) = self.registry.read(&path).await? else { return Err(error) };
        let entry = settings::restore(&*self.registry, &path, node).await?;
        let Some([one, other]) = K::with_placeholders(&path, &entry.node.data) else { return Err(error) };
        let (Some(one), Some(other)) = (K::parse(&path, &one)?, K::parse(&path, &other)?) else {
            return Err(error);
        };
        let [changed, other_changed] = [one.clone(), other.clone()].map(|mut meta| {
            change(&mut meta);
            meta.encode()
        });
        if changed != other_changed {
            return Err(error);
        }
        // An edit that changes nothing is not written.
        let meta = if one.encode() == changed { other } else { one };
        Ok(VersionedEntry::new(meta, &path, &entry))
    }

    /// Lists all entries of a kind, sorted by name.
    pub(super) async fn list<K: EntryKind>(&self) -> Result<Vec<Entry<K>>, AdminError> {
        let names = self.registry.children(K::ROOT).await?.unwrap_or_default();
        let entries = stream::iter(names).map(|name| async move {
            let path = K::path(&name);
            let Some(node) = self.registry.read(&path).await? else { return Ok(None) };
            let meta = match settings::restore(&*self.registry, &path, node).await {
                Ok(entry) => K::parse(&path, &entry.node.data),
                Err(ReadError::Unreadable(error)) => Err(error),
                Err(ReadError::Registry(error)) => return Err(error),
            };
            Ok(Some(Entry { name, meta }))
        });
        let entries: Vec<Option<Entry<K>>> = entries.buffered(CONCURRENT_READS).try_collect().await?;
        Ok(entries.into_iter().flatten().collect())
    }

    /// Lists the topics or groups that use `cluster`. An unreadable entry is assumed to.
    pub(super) async fn list_on<K: RoutedEntry>(
        &self,
        cluster: &ClusterName,
    ) -> Result<Vec<Entry<K>>, AdminError> {
        let mut entries = self.list::<K>().await?;
        entries.retain(|entry| match &entry.meta {
            Ok(meta) => meta.as_ref().is_some_and(|meta| meta.clusters().contains(&cluster)),
            Err(_) => true,
        });
        Ok(entries)
    }

    /// Creates an entry, or fills an empty node, in one transaction with `guards`. Returns `false` on a conflict.
    pub(super) async fn add<K: EntryKind>(
        &self,
        name: &str,
        meta: &K,
        guards: &[Op],
    ) -> Result<bool, AdminError> {
        let path = K::path(name);
        let data = encode(&path, meta)?;
        let write = match self.registry.read(&path).await? {
            None => Op::Create { path, data },
            Some(node) if node.data.trim_ascii().is_empty() => Op::Set { path, data, version: node.version },
            Some(_) => return Err(AdminError::Exists { what: K::LABEL, name: name.to_owned() }),
        };
        self.commit([guards, &[write]].concat()).await
    }

    /// Replaces `found` with `meta`, in one transaction with `guards`. Returns `false` on a conflict.
    pub(super) async fn replace<K: EntryKind>(
        &self,
        name: &str,
        found: &VersionedEntry<K>,
        meta: &K,
        guards: &[Op],
    ) -> Result<bool, AdminError> {
        match replacement(name, found, meta)? {
            Some(write) => self.commit([guards, &[write]].concat()).await,
            None => Ok(true),
        }
    }

    /// Deletes an entry and its registrations, in one transaction with `guards`. Returns `false` on a conflict.
    pub(super) async fn remove<K: EntryKind>(
        &self,
        name: &str,
        mut guards: Vec<Op>,
    ) -> Result<bool, AdminError> {
        let path = K::path(name);
        let Some(node) = self.registry.read(&path).await? else {
            return Err(AdminError::Missing { what: K::LABEL, name: name.to_owned() });
        };
        for child in self.registry.children(&path).await?.unwrap_or_default() {
            let path = format!("{path}/{child}");
            if let Some(node) = self.registry.read(&path).await? {
                guards.push(Op::Delete { path, version: node.version });
            }
        }
        guards.push(Op::Delete { path, version: node.version });
        self.commit(guards).await
    }

    /// Returns the names of an entry's registrations.
    pub(super) async fn registered<K: EntryKind>(&self, name: &str) -> Result<Vec<String>, AdminError> {
        Ok(self.registry.children(&K::path(name)).await?.unwrap_or_default())
    }

    /// Reads an entry's registrations.
    pub(super) async fn clients<K: EntryKind>(&self, name: &str) -> Result<Vec<LiveClient>, AdminError> {
        let path = K::path(name);
        let missing = || AdminError::Missing { what: K::LABEL, name: name.to_owned() };
        let names = self.registry.children(&path).await?.ok_or_else(missing)?;
        self.clients_under(&path, names).await
    }

    /// Reads the registrations with these `names` below `path`.
    pub(super) async fn clients_under(
        &self,
        path: &str,
        names: Vec<String>,
    ) -> Result<Vec<LiveClient>, AdminError> {
        let clients = stream::iter(names).map(|name| async move {
            let node = self.registry.read(&format!("{path}/{name}")).await?;
            Ok::<_, RegistryError>(node.map(|node| LiveClient::new(name, &node.data)))
        });
        let clients: Vec<Option<LiveClient>> = clients.buffered(CONCURRENT_READS).try_collect().await?;
        Ok(clients.into_iter().flatten().collect())
    }

    /// Returns the properties of an entry's clusters, and the version checks that guard them.
    pub(super) async fn clusters(
        &self,
        entry: &impl RoutedEntry,
    ) -> Result<(Vec<Properties>, Vec<Op>), AdminError> {
        let (mut clusters, mut checks) = (Vec::new(), Vec::new());
        for cluster in entry.clusters() {
            let found = self.find::<ClusterMeta>(cluster.as_str()).await?;
            checks.push(Op::Check { path: ClusterMeta::path(cluster.as_str()), version: found.version });
            clusters.push(found.meta.properties);
        }
        Ok((clusters, checks))
    }

    /// Returns the record of a topic's current or last migration.
    pub(super) async fn record(&self, topic: &TopicName) -> Result<Option<MigrationRecord>, AdminError> {
        let path = path::migration(topic);
        let Some(node) = self.registry.read(&path).await? else { return Ok(None) };
        Ok(MigrationRecord::parse(&path, &node.data)?)
    }

    /// Returns an operation that fails the transaction if a migration of the topic has started. If the topic has no
    /// record, it creates an idle one, because a transaction cannot check that a node is absent.
    pub(super) async fn no_migration_guard(&self, topic: &TopicName) -> Result<Op, AdminError> {
        self.migration_guard(topic, None).await
    }

    /// Like [`no_migration_guard`](Self::no_migration_guard). An entry that is `added_on` a cluster need not
    /// wait for the source of a topic that has failed over to that cluster.
    pub(super) async fn migration_guard(
        &self,
        topic: &TopicName,
        added_on: Option<&ClusterName>,
    ) -> Result<Op, AdminError> {
        let path = path::migration(topic);
        let Some(node) = self.registry.read(&path).await? else {
            return Ok(Op::Create { path, data: IDLE_RECORD.into() });
        };
        match MigrationRecord::parse(&path, &node.data)? {
            Some(record)
                if record.is_running() && (added_on.is_none() || record.failed_over_to() != added_on) =>
            {
                Err(migration_running(topic, &record))
            }
            _ => Ok(Op::Check { path, version: node.version }),
        }
    }

    /// Returns [`no_migration_guard`](Self::no_migration_guard) of each topic.
    pub(super) async fn no_migration_guards(&self, topics: &[TopicName]) -> Result<Vec<Op>, AdminError> {
        try_join_all(topics.iter().map(|topic| self.no_migration_guard(topic))).await
    }

    /// Returns the topic's migration if it is in a phase in which a second write to the topic's entry aborts it.
    ///
    /// Call it after reading the entry. If a migration starts later, a write at that version is then only its first.
    pub(super) async fn abortable_migration(
        &self,
        topic: &TopicName,
    ) -> Result<Option<MigrationRecord>, AdminError> {
        match self.record(topic).await {
            // Editing settings requires no access to the record, and an abort loses no data.
            Err(AdminError::Unreadable(_) | AdminError::Registry(RegistryError::Denied { .. })) => Ok(None),
            record => {
                Ok(record?.filter(|it| matches!(it.phase, Phase::Init | Phase::Prepare | Phase::Fence)))
            }
        }
    }

    /// Commits `ops` together with the backups of their entries. Returns `false` on a conflict.
    pub(super) async fn commit(&self, ops: Vec<Op>) -> Result<bool, AdminError> {
        let mut writes = BackupWrites::prepare(&*self.registry, ops).await?;
        loop {
            match self.commit_with_directory(writes.ops.clone()).await {
                Err(AdminError::Registry(RegistryError::Denied { path })) if writes.skip(&path) => {}
                result => return result,
            }
        }
    }

    /// Creates the directory of a new node if it turns out to be missing. Returns `false` on a conflict.
    async fn commit_with_directory(&self, ops: Vec<Op>) -> Result<bool, AdminError> {
        let is_directory = |missing: &str| {
            let is_in = |path: &str| path.rsplit_once('/').is_some_and(|(parent, _)| parent == missing);
            ops.iter().any(|op| matches!(op, Op::Create { path, .. } if is_in(path)))
        };
        let outcome = match self.registry.commit(ops.clone()).await {
            Err(RegistryError::Missing { path }) if is_directory(&path) => {
                match self.registry.create(&path, Bytes::new()).await {
                    Ok(()) | Err(RegistryError::Exists { .. }) => self.registry.commit(ops).await,
                    Err(error) => Err(error),
                }
            }
            outcome => outcome,
        };
        match outcome {
            Ok(()) => Ok(true),
            Err(
                RegistryError::Conflict { .. }
                | RegistryError::Missing { .. }
                | RegistryError::Exists { .. }
                | RegistryError::NotEmpty { .. },
            ) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the write that replaces `found` with `meta`, or `None` if nothing would change.
pub(super) fn replacement<K: EntryKind>(
    name: &str,
    found: &VersionedEntry<K>,
    meta: &K,
) -> Result<Option<Op>, AdminError> {
    let path = K::path(name);
    let data = encode(&path, meta)?;
    // The write would add the marker and replace the backup, after which new clients would accept plaintext.
    if found.is_downgraded
        && EntrySettings::of_entry(&path, &data).and_then(|it| it.security_protocol()).is_none()
    {
        return Err(AdminError::Downgraded { cluster: name.to_owned() });
    }
    let is_changed = found.is_restored || data != found.meta.encode();
    Ok(is_changed.then_some(Op::Set { path, data, version: found.version }))
}

pub(super) fn migration_running(topic: &TopicName, record: &MigrationRecord) -> AdminError {
    AdminError::Moving {
        topic: topic.to_string(),
        state: format!("migration {}, phase {}", record.id, record.phase),
    }
}

pub(super) fn contended<K: EntryKind>(name: &str) -> AdminError {
    AdminError::Contended { what: K::LABEL, name: name.to_owned(), attempts: ATTEMPTS }
}

/// Encodes an entry and verifies that the result can be parsed.
fn encode<K: EntryKind>(path: &str, meta: &K) -> Result<Bytes, AdminError> {
    let data = meta.encode();
    K::parse(path, &data)?;
    Ok(data)
}
