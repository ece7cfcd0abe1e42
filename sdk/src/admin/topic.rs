//! Topics: `/zms/topic/<topic>`.

use zms_core::{
    metadata::{
        Format, GroupMeta, TopicMeta,
        name::{ClusterName, TopicName},
        property::{self, Scope},
    },
    migration::MigrationRecord,
};

use super::{
    Admin, AdminError, Entry, LiveClient, Safety,
    cluster::{check_gate, refuse_used},
    java::JavaRoute,
    store::{ATTEMPTS, Kind, Properties, contended},
};
use crate::producer::{ProducerConfigError, check_overrides};

impl Admin {
    /// Adds a topic on a cluster, as `fill` completes it. The topic on the Kafka cluster is not created.
    ///
    /// # Errors
    /// [`AdminError::Exists`]; [`AdminError::Missing`] without the cluster; [`AdminError::Invalid`], also for producer
    /// settings with which no producer could be opened on the cluster.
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
            let (clusters, guards) = self.store.clusters(&meta.cluster, meta.gate.as_ref()).await?;
            refuse_unfit(None, &meta, &clusters)?;
            self.protect_java(None, &JavaRoute::topic(name, &meta)).await?;
            if self.store.add(name.as_str(), &meta, &guards).await? {
                return Ok(meta);
            }
        }
        Err(contended::<TopicMeta>(name.as_str(), ATTEMPTS))
    }

    /// A topic.
    ///
    /// # Errors
    /// [`AdminError::Missing`], [`AdminError::Unreadable`].
    pub async fn topic(&self, name: &TopicName) -> Result<TopicMeta, AdminError> {
        Ok(self.store.find::<TopicMeta>(name.as_str()).await?.meta)
    }

    /// All topics, by name.
    ///
    /// # Errors
    /// [`AdminError::Registry`].
    pub async fn topics(&self) -> Result<Vec<Entry<TopicMeta>>, AdminError> {
        self.store.list().await
    }

    /// Removes a topic from the registry. The topic on the Kafka cluster stays, and so does the record of its moves.
    ///
    /// # Errors
    /// [`AdminError::Missing`]; [`AdminError::Moving`]; [`AdminError::InUse`] with its groups and producers, unless
    /// forced.
    pub async fn remove_topic(&self, name: &TopicName, safety: Safety) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS {
            if safety == Safety::Checked {
                self.refuse_if_topic_used(name, &self.store.list().await?).await?;
            }
            let guards = vec![self.store.not_moving(name).await?];
            if self.store.remove::<TopicMeta>(name.as_str(), guards).await? {
                return Ok(());
            }
        }
        Err(contended::<TopicMeta>(name.as_str(), ATTEMPTS))
    }

    /// The producers of a topic that are connected now.
    ///
    /// # Errors
    /// [`AdminError::Missing`].
    pub async fn producers(&self, name: &TopicName) -> Result<Vec<LiveClient>, AdminError> {
        self.store.clients::<TopicMeta>(name.as_str()).await
    }

    /// The record of a topic's present or last move; `None` if it was never moved.
    ///
    /// # Errors
    /// [`AdminError::Unreadable`].
    pub async fn migration(&self, name: &TopicName) -> Result<Option<MigrationRecord>, AdminError> {
        self.store.record(name).await
    }

    pub(super) async fn refuse_if_topic_used(
        &self,
        name: &TopicName,
        groups: &[Entry<GroupMeta>],
    ) -> Result<(), AdminError> {
        let bound = groups.iter().filter(|entry| match &entry.meta {
            Ok(None) => false,
            Ok(Some(group)) => &group.topic == name,
            Err(_) => true,
        });
        let producers = self.store.registered::<TopicMeta>(name.as_str()).await?;
        let bound = bound.map(|entry| format!("group {}", entry.name));
        let users = bound.chain(producers.into_iter().map(|node| format!("producer {node}")));
        refuse_used::<TopicMeta>(name.as_str(), users)
    }
}

/// Refuses settings with which no producer could be opened on a topic's `clusters`, unless they could not work in the same way
/// `before`: that must not stand in the way of mending something else.
pub(super) fn refuse_unfit(
    before: Option<(&TopicMeta, &[Properties])>,
    after: &TopicMeta,
    clusters: &[Properties],
) -> Result<(), AdminError> {
    let Some(error) = unfit(after, clusters) else { return Ok(()) };
    if before.and_then(|(topic, clusters)| unfit(topic, clusters)).as_ref() == Some(&error) {
        return Ok(());
    }
    Err(AdminError::Invalid {
        field: "producer".to_owned(),
        reason: format!("no producer could be opened: {error}"),
    })
}

/// Why a topic's settings cannot work on one of its clusters.
fn unfit(topic: &TopicMeta, clusters: &[Properties]) -> Option<ProducerConfigError> {
    clusters.iter().find_map(|cluster| check_overrides(&topic.producer, cluster).err())
}

pub(super) fn check(before: &TopicMeta, after: &TopicMeta) -> Result<(), AdminError> {
    check_gate(after.gate.as_ref())?;
    for (name, _) in after.producer.iter().filter(|(name, value)| before.producer.get(*name) != Some(value)) {
        property::check(Scope::Producer, name)?;
    }
    Ok(())
}
