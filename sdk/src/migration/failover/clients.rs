//! Reads what a topic's producers report for a failover, and which topics its groups send failures to.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{
    metadata::{
        name::{GroupName, TopicName},
        path,
    },
    migration::failover::ClientReport,
};

use crate::{
    admin::{Admin, AdminError, GroupLinks, LinkSource},
    migration::{MigrationError, Migrator, groups::Binding},
    registry::port::RegistryError,
};

/// The number of a topic's groups that are read at a time.
const CONCURRENT_GROUPS: usize = 16;

/// The topics that take the messages which a topic's groups fail to handle.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct FailureTopics {
    /// The dead-letter topics of all groups.
    pub dead_letters: BTreeSet<TopicName>,
    /// The retry topics that the groups' entries or running members name.
    pub retries: BTreeSet<TopicName>,
    /// The topics that only have the name and the reader of a retry topic. They may belong to an application.
    pub unconfirmed_retries: BTreeSet<TopicName>,
    /// The same topics by group, with the evidence for each.
    pub groups: BTreeMap<GroupName, GroupLinks>,
}

impl Migrator {
    /// Returns the dead-letter topics and retry topics of a topic's groups.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    #[doc(hidden)]
    pub async fn failure_topics(&self, topic: &TopicName) -> Result<FailureTopics, MigrationError> {
        Ok(self.read_failure_topics(topic).await?)
    }

    /// Returns all of the [`FailureTopics`], because retry topics fail over like dead-letter topics.
    pub(super) async fn read_dead_letter_topics(
        &self,
        topic: &TopicName,
    ) -> Result<BTreeSet<TopicName>, RegistryError> {
        let found = self.read_failure_topics(topic).await?;
        Ok([found.dead_letters, found.retries, found.unconfirmed_retries].into_iter().flatten().collect())
    }

    /// The cache finds the topic's groups, so the number of requests does not depend on the other groups.
    async fn read_failure_topics(&self, topic: &TopicName) -> Result<FailureTopics, RegistryError> {
        let bindings = self.shared.groups.read().await?;
        let groups = bindings.values().filter_map(|binding| match binding {
            Binding::To(group, topics, _) if topics.contains(topic) => Some(group.clone()),
            _ => None,
        });
        let reads: Vec<_> = groups.map(|group| self.links_of(group)).collect();
        let groups: Vec<_> = stream::iter(reads).buffered(CONCURRENT_GROUPS).try_collect().await?;
        let mut found = FailureTopics::default();
        for (group, mut links) in groups {
            links.retries.take_if(|link| link.topic == *topic);
            links.dead_letters.retain(|link| link.topic != *topic);
            found.dead_letters.extend(links.dead_letters.iter().map(|link| link.topic.clone()));
            match &links.retries {
                Some(link) if link.source == LinkSource::Name => {
                    found.unconfirmed_retries.insert(link.topic.clone());
                }
                link => found.retries.extend(link.iter().map(|link| link.topic.clone())),
            }
            found.groups.insert(group, links);
        }
        Ok(found)
    }

    /// Reads the entry again, because the cache lacks the keys that ZMS's console has erased.
    async fn links_of(&self, group: GroupName) -> Result<(GroupName, GroupLinks), RegistryError> {
        let admin = Admin::new(Arc::clone(&self.shared.registry));
        let links = async { admin.group_links(&group, &admin.group_entry(&group).await?).await };
        match links.await {
            Ok(links) => Ok((group, links)),
            Err(AdminError::Registry(error)) => Err(error),
            // The group has been removed, or is unreadable and blocks every migration of its topic.
            Err(_) => Ok((group, GroupLinks::default())),
        }
    }

    /// Returns a report for each registered producer.
    pub(super) async fn producer_reports(
        &self,
        topic: &TopicName,
    ) -> Result<Vec<ClientReport>, RegistryError> {
        let registrations = self.reader().registrations(&path::topic(topic), topic).await?;
        Ok(registrations.values().map(|data| ClientReport::parse(data)).collect())
    }
}
