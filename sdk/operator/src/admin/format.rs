//! Chooses and changes the format of entries.

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::metadata::{
    ClusterMeta, Format, GroupMeta, MetaError, TopicMeta,
    name::{ClusterName, GroupName, TopicName},
};
use zms_sdk_client::registry::port::RegistryError;

use super::{
    Admin, Entry, Safety,
    entry_name::EntryName,
    error::AdminError,
    java::JavaRoute,
    store::{ATTEMPTS, CONCURRENT_READS, EntryKind},
    validate::ensure_unused,
};

impl Admin {
    /// Returns the format for a new topic or group on `cluster`, or for a new cluster if `cluster` is `None`.
    ///
    /// A topic or group gets the format of its cluster. A cluster gets [`Format::Properties`] if any cluster has that
    /// format. Only cluster entries are read, because ZMS cannot use a registry in which all of them are JSON.
    ///
    /// # Errors
    /// [`AdminError::Missing`] or [`AdminError::Unreadable`] for `cluster`; [`AdminError::Registry`].
    pub async fn default_format(&self, cluster: Option<&ClusterName>) -> Result<Format, AdminError> {
        if let Some(cluster) = cluster {
            return Ok(self.cluster(cluster).await?.format());
        }
        let has_properties = self.any_cluster(|cluster| cluster.format() == Format::Properties).await?;
        Ok(if has_properties { Format::Properties } else { Format::Json })
    }

    /// Rewrites an entry in `format`, keeping all of its fields, its ACL and its registrations.
    ///
    /// An entry that is already `.properties` text gets the keys that ZMS writes and it lacks. That can restart its
    /// Java clients once.
    ///
    /// # Errors
    /// [`AdminError::Missing`]; [`AdminError::Moving`] for a topic or group during a migration; [`AdminError::InUse`]
    /// if Java clients depend on an entry that would become JSON, unless forced; [`AdminError::BreaksJava`];
    /// [`AdminError::Invalid`] if an unknown field would take effect in `format`; [`AdminError::Downgraded`].
    pub async fn convert(&self, entry: &EntryName, format: Format, safety: Safety) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS {
            if format == Format::Json && safety == Safety::Checked {
                self.refuse_if_java_depends(entry).await?;
            }
            let is_written = match entry {
                EntryName::Cluster(name) => self.convert_cluster(name, format).await?,
                EntryName::Topic(name) => self.convert_topic(name, format).await?,
                EntryName::Group(name) => self.convert_group(name, format).await?,
            };
            if is_written {
                return Ok(());
            }
        }
        Err(AdminError::Contended { what: entry.kind(), name: entry.name().to_owned(), attempts: ATTEMPTS })
    }

    async fn convert_cluster(&self, name: &ClusterName, format: Format) -> Result<bool, AdminError> {
        let found = self.store.find::<ClusterMeta>(name.as_str()).await?;
        let meta = found.meta.converted(format).map_err(|error| not_convertible(&error))?;
        self.store.replace(name.as_str(), &found, &meta, &[]).await
    }

    async fn convert_topic(&self, name: &TopicName, format: Format) -> Result<bool, AdminError> {
        let found = self.store.find::<TopicMeta>(name.as_str()).await?;
        let meta = found.meta.converted(format).map_err(|error| not_convertible(&error))?;
        let (_, mut guards) = self.store.clusters(&meta).await?;
        guards.push(self.store.no_migration_guard(name).await?);
        self.protect_java(Some(&JavaRoute::topic(name, &found.meta)), &JavaRoute::topic(name, &meta)).await?;
        self.store.replace(name.as_str(), &found, &meta, &guards).await
    }

    async fn convert_group(&self, name: &GroupName, format: Format) -> Result<bool, AdminError> {
        let found = self.store.find::<GroupMeta>(name.as_str()).await?;
        if format == Format::Properties && found.meta.has_several_topics() {
            let reason = format!("group {name} has several topics, and an entry in ZMS's format holds one");
            return Err(AdminError::invalid("format", reason));
        }
        let meta = found.meta.converted(format).map_err(|error| not_convertible(&error))?;
        let (_, mut guards) = self.store.clusters(&meta).await?;
        guards.extend(self.store.no_migration_guards(&meta.topic_names()).await?);
        self.protect_java(Some(&JavaRoute::group(name, &found.meta)), &JavaRoute::group(name, &meta)).await?;
        self.store.replace(name.as_str(), &found, &meta, &guards).await
    }

    async fn refuse_if_java_depends(&self, entry: &EntryName) -> Result<(), AdminError> {
        let clients = self.java_clients(entry).await?.into_iter().map(|node| format!("Java client {node}"));
        let name = match entry {
            EntryName::Topic(name) => return ensure_unused::<TopicMeta>(name.as_str(), clients),
            EntryName::Group(name) => return ensure_unused::<GroupMeta>(name.as_str(), clients),
            EntryName::Cluster(name) => name,
        };
        if self.cluster(name).await?.format() == Format::Json {
            return Ok(());
        }
        let topics = self.store.list_on::<TopicMeta>(name).await?;
        let groups = self.store.list_on::<GroupMeta>(name).await?;
        let topics = topics.iter().filter(|it| !is_json(it, TopicMeta::format));
        let groups = groups.iter().filter(|it| !is_json(it, GroupMeta::format));
        let topics = topics.map(|it| format!("topic {} in ZMS's format", it.name));
        let groups = groups.map(|it| format!("group {} in ZMS's format", it.name));
        ensure_unused::<ClusterMeta>(name.as_str(), topics.chain(groups))
    }

    /// Skips entries that are invalid or hidden from this identity, so that they do not block the creation of others.
    pub(super) async fn any_cluster(&self, matches: fn(&ClusterMeta) -> bool) -> Result<bool, AdminError> {
        let names = unless_denied(self.store.registry.children(ClusterMeta::ROOT).await)?.unwrap_or_default();
        let results = stream::iter(names).map(|name| async move {
            let path = ClusterMeta::path(&name);
            let node = unless_denied(self.store.registry.read(&path).await)?;
            Ok(node
                .and_then(|node| ClusterMeta::parse(&path, &node.data).ok()?)
                .is_some_and(|it| matches(&it)))
        });
        results.buffered(CONCURRENT_READS).try_any(std::future::ready).await
    }
}

fn is_json<M>(entry: &Entry<M>, format: fn(&M) -> Format) -> bool {
    matches!(&entry.meta, Ok(Some(meta)) if format(meta) == Format::Json)
}

fn not_convertible(error: &MetaError) -> AdminError {
    AdminError::invalid("format", error.to_string())
}

fn unless_denied<T>(result: Result<Option<T>, RegistryError>) -> Result<Option<T>, RegistryError> {
    match result {
        Err(RegistryError::Denied { .. }) => Ok(None),
        other => other,
    }
}
