//! Operations on cluster entries, `/zms/cluster/<cluster>`.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{
    metadata::{
        BrokerKind, ClusterMeta, Format, GroupMeta, TopicMeta,
        name::ClusterName,
        path::{self, LAYOUTS, MIGRATIONS},
        property::{self, Scope, combination::check_cluster},
    },
    migration::Record,
    text::escaped,
};
use zms_sdk_client::{
    config::address,
    registry::port::{Op, RegistryError},
};

use super::{
    Admin, Entry, Safety,
    error::AdminError,
    store::{ATTEMPTS, EntryKind, RoutedEntry, contended},
    validate::{ensure_unused, refused_settings},
};

const CONCURRENT_READS: usize = 64;

impl Admin {
    /// Adds a cluster. `fill` sets its fields, and must set `bootstrap`.
    ///
    /// # Errors
    /// [`AdminError::Exists`]; [`AdminError::Invalid`] for unusable settings; [`AdminError::Secret`] for a secret in
    /// plain text.
    pub async fn add_cluster(
        &self,
        name: &ClusterName,
        format: Format,
        fill: impl FnOnce(&mut ClusterMeta),
    ) -> Result<ClusterMeta, AdminError> {
        let empty = ClusterMeta::new(&ClusterMeta::path(name.as_str()), format, "");
        let mut meta = empty.clone();
        fill(&mut meta);
        check(&empty, &meta)?;
        if format == Format::Json && self.default_format(None).await? == Format::Properties {
            tracing::warn!(cluster = %name, "ZMS's Java clients and collector cannot use a JSON entry");
        }
        for _ in 0..ATTEMPTS {
            if self.store.add(name.as_str(), &meta, &[]).await? {
                return Ok(meta);
            }
        }
        Err(contended::<ClusterMeta>(name.as_str()))
    }

    /// Returns a cluster. To connect to its brokers, use [`connectable_cluster`](Self::connectable_cluster).
    ///
    /// # Errors
    /// [`AdminError::Missing`], [`AdminError::Unreadable`].
    pub async fn cluster(&self, name: &ClusterName) -> Result<ClusterMeta, AdminError> {
        Ok(self.store.find::<ClusterMeta>(name.as_str()).await?.meta)
    }

    /// Returns a cluster unless a connection to its brokers would be an unintended downgrade to plaintext.
    ///
    /// # Errors
    /// [`AdminError::Missing`], [`AdminError::Unreadable`], [`AdminError::Downgraded`].
    pub async fn connectable_cluster(&self, name: &ClusterName) -> Result<ClusterMeta, AdminError> {
        let found = self.store.find::<ClusterMeta>(name.as_str()).await?;
        if found.is_downgraded {
            return Err(AdminError::Downgraded { cluster: name.to_string() });
        }
        Ok(found.meta)
    }

    /// Lists all clusters, sorted by name.
    ///
    /// # Errors
    /// [`AdminError::Registry`].
    pub async fn clusters(&self) -> Result<Vec<Entry<ClusterMeta>>, AdminError> {
        self.store.list().await
    }

    /// Updates a cluster, which makes its clients reconnect. `change` is called again after a concurrent write.
    ///
    /// # Errors
    /// [`AdminError::Missing`]; [`AdminError::Invalid`] for unusable settings; [`AdminError::Secret`] for a secret in
    /// plain text; [`AdminError::Downgraded`] unless the result has a `security.protocol`.
    pub async fn set_cluster(
        &self,
        name: &ClusterName,
        mut change: impl FnMut(&mut ClusterMeta),
    ) -> Result<ClusterMeta, AdminError> {
        for _ in 0..ATTEMPTS {
            let found = self.store.find_for_edit::<ClusterMeta>(name.as_str(), &mut change).await?;
            let mut meta = found.meta.clone();
            change(&mut meta);
            check(&found.meta, &meta)?;
            self.check_groups_on(name, &found.meta, &meta).await?;
            if self.store.replace(name.as_str(), &found, &meta, &[]).await? {
                return Ok(meta);
            }
        }
        Err(contended::<ClusterMeta>(name.as_str()))
    }

    /// Removes a cluster. The check for users can miss a topic that is added concurrently.
    ///
    /// # Errors
    /// [`AdminError::Missing`]; [`AdminError::InUse`] with the topics and groups on it and the topics whose standby it is, unless forced;
    /// [`AdminError::Moving`] if a topic is migrating from or to it, even if forced.
    pub async fn remove_cluster(&self, name: &ClusterName, safety: Safety) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS {
            self.refuse_if_migrating(name).await?;
            if safety == Safety::Checked {
                self.refuse_if_used(name).await?;
            }
            let path = path::cluster(name);
            let entry = self.store.registry.read(&path).await?;
            if self.store.remove::<ClusterMeta>(name.as_str(), Vec::new()).await? {
                // A transaction cannot check that no migration has started. None can start from now on.
                if let (Err(refusal), Some(entry)) = (self.refuse_if_migrating(name).await, entry) {
                    self.store.commit(vec![Op::Create { path, data: entry.data }]).await?;
                    return Err(refusal);
                }
                if let Err(error) = self.remove_layouts(name).await {
                    tracing::warn!(cluster = %name, error = %escaped(&error),
                        "cannot delete the cluster's nodes under {LAYOUTS}");
                }
                return Ok(());
            }
        }
        Err(contended::<ClusterMeta>(name.as_str()))
    }

    /// Fails if a topic is migrating from or to the cluster. Its clients need both entries until the end.
    ///
    /// # Errors
    /// [`AdminError::Moving`], or the failure to read a migration record.
    pub async fn refuse_if_migrating(&self, name: &ClusterName) -> Result<(), AdminError> {
        let topics = self.store.registry.children(MIGRATIONS).await?.unwrap_or_default();
        let reads = stream::iter(topics).map(|topic| async move {
            let path = format!("{MIGRATIONS}/{topic}");
            let node = self.store.registry.read(&path).await?;
            // The clients of a record that cannot be parsed use no cluster at all.
            let record = node.and_then(|node| Record::parse_for_client(&path, &node.data).ok()?);
            match record.filter(Record::is_running) {
                Some(record) if record.from.iter().chain(&record.to).any(|cluster| cluster == name) => {
                    let state =
                        format!("migration {}, phase {}, which uses cluster {name}", record.id, record.phase);
                    Err(AdminError::Moving { topic, state })
                }
                _ => Ok(()),
            }
        });
        reads.buffered(CONCURRENT_READS).try_collect().await
    }

    /// A later entry of this name may describe other brokers.
    async fn remove_layouts(&self, name: &ClusterName) -> Result<(), RegistryError> {
        let registry = &self.store.registry;
        let parent = format!("{LAYOUTS}/{name}");
        let topics = registry.children(&parent).await?.unwrap_or_default();
        for path in topics.iter().map(|topic| format!("{parent}/{topic}")).chain([parent.clone()]) {
            if let Some(node) = registry.read(&path).await? {
                registry.delete(&path, node.version).await?;
            }
        }
        Ok(())
    }

    /// Refuses size limits that conflict with the settings of a group on the cluster.
    async fn check_groups_on(
        &self,
        name: &ClusterName,
        before: &ClusterMeta,
        after: &ClusterMeta,
    ) -> Result<(), AdminError> {
        let (before, after) = (&before.properties, &after.properties);
        let limits = ["message.max.bytes", "receive.message.max.bytes"];
        if limits.iter().all(|it| before.get(*it) == after.get(*it)) {
            return Ok(());
        }
        for entry in self.store.list_on::<GroupMeta>(name).await? {
            let Ok(Some(group)) = &entry.meta else { continue };
            let known = refused_settings(group, before);
            if let Some(new) =
                refused_settings(group, after).iter().find(|new| known.iter().all(|it| it.name != new.name))
            {
                let reason = format!("change group {} first: {}", entry.name, new.reason);
                return Err(AdminError::invalid("properties", reason));
            }
        }
        Ok(())
    }

    async fn refuse_if_used(&self, name: &ClusterName) -> Result<(), AdminError> {
        let mut topics = self.store.list::<TopicMeta>().await?;
        topics.retain(|entry| match &entry.meta {
            Ok(topic) => topic
                .as_ref()
                .is_some_and(|it| it.clusters().contains(&name) || it.standby.as_ref() == Some(name)),
            Err(_) => true,
        });
        let groups = self.store.list_on::<GroupMeta>(name).await?;
        let topics = topics.iter().map(|entry| format!("topic {}", entry.name));
        let groups = groups.iter().map(|entry| format!("group {}", entry.name));
        ensure_unused::<ClusterMeta>(name.as_str(), topics.chain(groups))
    }
}

/// Returns a cluster's properties for display, with plain-text secrets masked.
pub fn shown_properties(cluster: &ClusterMeta) -> BTreeMap<String, String> {
    property::masked(&cluster.properties)
}

/// Rejects unusable settings. Existing errors are ignored, so that they do not block a partial fix.
fn check(before: &ClusterMeta, after: &ClusterMeta) -> Result<(), AdminError> {
    if after.bootstrap.trim_matches([',', ';', ' ']).is_empty() {
        let reason = "no server given; expected host:port, separated by commas";
        return Err(AdminError::invalid("bootstrap", reason));
    }
    let is_separator = |c: char| c == ',' || (c == ';' && after.broker == BrokerKind::RocketMq);
    let servers = after.bootstrap.split(|c: char| is_separator(c) || c.is_whitespace());
    for server in servers.filter(|server| !server.is_empty()) {
        if !address::is_broker(server) && before.bootstrap != after.bootstrap {
            let reason = format!("{server} is not host:port; expected servers separated by commas");
            return Err(AdminError::invalid("bootstrap", reason));
        }
    }
    for (name, value) in
        after.properties.iter().filter(|(name, value)| before.properties.get(*name) != Some(value))
    {
        property::check(Scope::Cluster, name)?;
        if property::is_secret(name) && !property::is_reference(value) {
            return Err(AdminError::Secret { property: name.clone() });
        }
    }
    let [known, refused] =
        [before, after].map(|meta| property::drop_refused(&mut meta.properties.clone(), check_cluster));
    let is_changed = |name: &str| before.properties.get(name) != after.properties.get(name);
    match refused.into_iter().find(|it| is_changed(&it.name) || !known.contains(it)) {
        None => Ok(()),
        Some(refused) => Err(AdminError::invalid("properties", refused.reason)),
    }
}
