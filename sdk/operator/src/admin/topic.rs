//! Operations on topic entries, `/zms/topic/<topic>`.

use zms_core::{
    metadata::{
        ClusterMeta, Format, GroupMeta, TopicMeta,
        name::{ClusterName, TopicName},
        property::{self, Scope},
    },
    migration::MigrationRecord,
};
use zms_sdk_client::{
    producer::{ProducerConfigError, check_overrides},
    registry::port::Op,
};

use super::{
    Admin, Entry, Safety,
    client::LiveClient,
    error::AdminError,
    java::JavaRoute,
    link_rules::linking_groups,
    store::{ATTEMPTS, EntryKind, Properties, contended},
    validate::{check_gate, ensure_unused},
};

impl Admin {
    /// Adds a topic on `cluster`. `fill` sets its other fields. This does not create the topic in Kafka.
    ///
    /// # Errors
    /// [`AdminError::Exists`]; [`AdminError::Missing`] if the cluster does not exist; [`AdminError::Invalid`],
    /// including for producer settings that cannot work on the cluster.
    pub async fn add_topic(
        &self,
        name: &TopicName,
        format: Format,
        cluster: &ClusterName,
        fill: impl FnOnce(&mut TopicMeta),
    ) -> Result<TopicMeta, AdminError> {
        let empty = TopicMeta::new(&TopicMeta::path(name.as_str()), format, cluster.clone());
        let mut meta = empty.clone();
        fill(&mut meta);
        check(&empty, &meta)?;
        for _ in 0..ATTEMPTS {
            let (clusters, mut guards) = self.store.clusters(&meta).await?;
            guards.extend(self.standby_guard(&empty, &meta).await?);
            check_producer_settings(None, &meta, &clusters)?;
            self.protect_java(None, &JavaRoute::topic(name, &meta)).await?;
            if self.store.add(name.as_str(), &meta, &guards).await? {
                return Ok(meta);
            }
        }
        Err(contended::<TopicMeta>(name.as_str()))
    }

    /// Returns a topic.
    ///
    /// # Errors
    /// [`AdminError::Missing`], [`AdminError::Unreadable`].
    pub async fn topic(&self, name: &TopicName) -> Result<TopicMeta, AdminError> {
        Ok(self.store.find::<TopicMeta>(name.as_str()).await?.meta)
    }

    /// Lists all topics, sorted by name.
    ///
    /// # Errors
    /// [`AdminError::Registry`].
    pub async fn topics(&self) -> Result<Vec<Entry<TopicMeta>>, AdminError> {
        self.store.list().await
    }

    /// Removes a topic from the registry. The Kafka topic and its migration record remain.
    ///
    /// # Errors
    /// [`AdminError::Missing`]; [`AdminError::Moving`]; [`AdminError::InUse`] with its groups and producers,
    /// or with the groups whose retries or dead letters it holds, unless forced.
    pub async fn remove_topic(&self, name: &TopicName, safety: Safety) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS {
            if safety == Safety::Checked {
                let groups = self.store.list().await?;
                ensure_unused::<TopicMeta>(name.as_str(), linking_groups(name, &groups))?;
                self.refuse_if_topic_used(name, &groups).await?;
            }
            let guards = vec![self.store.no_migration_guard(name).await?];
            if self.store.remove::<TopicMeta>(name.as_str(), guards).await? {
                return Ok(());
            }
        }
        Err(contended::<TopicMeta>(name.as_str()))
    }

    /// Lists the connected producers of a topic.
    ///
    /// # Errors
    /// [`AdminError::Missing`].
    pub async fn producers(&self, name: &TopicName) -> Result<Vec<LiveClient>, AdminError> {
        self.store.clients::<TopicMeta>(name.as_str()).await
    }

    /// Returns the record of a topic's current or last migration, or `None` if it was never migrated.
    ///
    /// # Errors
    /// [`AdminError::Unreadable`].
    pub async fn migration(&self, name: &TopicName) -> Result<Option<MigrationRecord>, AdminError> {
        self.store.record(name).await
    }

    /// Returns a check that a new standby still exists.
    pub(super) async fn standby_guard(
        &self,
        before: &TopicMeta,
        after: &TopicMeta,
    ) -> Result<Option<Op>, AdminError> {
        let Some(standby) = after.standby.as_ref().filter(|_| before.standby != after.standby) else {
            return Ok(None);
        };
        let found = self.store.find::<ClusterMeta>(standby.as_str()).await?;
        check_producer_settings(None, after, &[found.meta.properties])?;
        Ok(Some(Op::Check { path: ClusterMeta::path(standby.as_str()), version: found.version }))
    }

    pub(super) async fn refuse_if_topic_used(
        &self,
        name: &TopicName,
        groups: &[Entry<GroupMeta>],
    ) -> Result<(), AdminError> {
        let bound = groups.iter().filter(|entry| match &entry.meta {
            Ok(None) => false,
            Ok(Some(group)) => group.topic_names().contains(name),
            Err(_) => true,
        });
        let producers = self.store.registered::<TopicMeta>(name.as_str()).await?;
        let bound = bound.map(|entry| format!("group {}", entry.name));
        let users = bound.chain(producers.into_iter().map(|node| format!("producer {node}")));
        ensure_unused::<TopicMeta>(name.as_str(), users)
    }
}

/// Rejects producer settings that cannot work on the topic's `clusters`. An error that already existed `before` is
/// ignored, so that it does not block an unrelated fix.
pub(super) fn check_producer_settings(
    before: Option<(&TopicMeta, &[Properties])>,
    after: &TopicMeta,
    clusters: &[Properties],
) -> Result<(), AdminError> {
    let Some(error) = producer_error(after, clusters) else { return Ok(()) };
    if before.and_then(|(topic, clusters)| producer_error(topic, clusters)).as_ref() == Some(&error) {
        return Ok(());
    }
    Err(AdminError::invalid("producer", format!("no producer could be opened: {error}")))
}

/// Returns the first error of the topic's producer settings on any of its clusters.
fn producer_error(topic: &TopicMeta, clusters: &[Properties]) -> Option<ProducerConfigError> {
    clusters.iter().find_map(|cluster| check_overrides(&topic.producer, cluster).err())
}

pub(super) fn check(before: &TopicMeta, after: &TopicMeta) -> Result<(), AdminError> {
    check_gate(after.gate.as_ref())?;
    for (name, _) in after.producer.iter().filter(|(name, value)| before.producer.get(*name) != Some(value)) {
        property::check(Scope::Producer, name)?;
    }
    Ok(())
}
