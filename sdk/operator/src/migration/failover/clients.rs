//! Reads what a topic's clients report for a failover, and which topics its groups send failures to.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{
    metadata::{
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::failover::{ClientReport, StandbyAccess},
};

use crate::{
    admin::{Admin, AdminError, GroupLinks},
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
    pub(in crate::migration) async fn read_failure_topics(
        &self,
        topic: &TopicName,
    ) -> Result<FailureTopics, RegistryError> {
        let groups = self.groups_of(topic).await?.into_iter();
        let reads: Vec<_> = groups.map(|group| self.links_of(group)).collect();
        let groups: Vec<_> = stream::iter(reads).buffered(CONCURRENT_GROUPS).try_collect().await?;
        let mut found = FailureTopics::default();
        for (group, mut links) in groups {
            links.retries.take_if(|link| link.topic == *topic);
            links.dead_letters.retain(|link| link.topic != *topic);
            found.dead_letters.extend(links.dead_letters.iter().map(|link| link.topic.clone()));
            match &links.retries {
                Some(link) if !link.is_confirmed => {
                    found.unconfirmed_retries.insert(link.topic.clone());
                }
                link => found.retries.extend(link.iter().map(|link| link.topic.clone())),
            }
            found.groups.insert(group, links);
        }
        Ok(found)
    }

    async fn groups_of(&self, topic: &TopicName) -> Result<Vec<GroupName>, RegistryError> {
        let bindings = self.shared.groups.read().await?;
        let groups = bindings.values().filter_map(|binding| match binding {
            Binding::To(group, topics, _) if topics.contains(topic) => Some(group.clone()),
            _ => None,
        });
        Ok(groups.collect())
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

    /// Returns a report for each registered producer, and what they say about `standby`.
    pub(super) async fn producer_reports(
        &self,
        topic: &TopicName,
        standby: Option<&ClusterName>,
    ) -> Result<(Vec<ClientReport>, StandbyAccess), RegistryError> {
        let registrations = self.reader().registrations(&path::topic(topic), topic).await?;
        let mut access = StandbyAccess::default();
        if let Some(standby) = standby {
            for (name, data) in &registrations {
                access.add(standby, None, name, data);
            }
        }
        Ok((registrations.values().map(|data| ClientReport::parse(data)).collect(), access))
    }

    /// Like [`producer_reports`](Self::producer_reports), with the members' trials of the standby too.
    pub(super) async fn client_reports(
        &self,
        topic: &TopicName,
        standby: Option<&ClusterName>,
    ) -> Result<(Vec<ClientReport>, StandbyAccess), RegistryError> {
        let (reports, mut access) = self.producer_reports(topic, standby).await?;
        let Some(standby) = standby else { return Ok((reports, access)) };
        for group in self.groups_of(topic).await? {
            for (name, data) in self.reader().registrations(&path::group(&group), topic).await? {
                access.add(standby, Some(&group), &name, &data);
            }
        }
        Ok((reports, access))
    }
}
