//! Reads what a topic's producers and consumers report for a failover.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use zms_core::{
    consumer::retry_topic,
    metadata::{
        name::{GroupName, TopicName},
        path,
    },
    migration::failover::ClientReport,
};

use crate::{
    consumer::DEAD_LETTER_PREFIX,
    migration::{MigrationError, Migrator, groups::Binding},
    registry::port::RegistryError,
};

impl Migrator {
    /// Returns the dead-letter topics of a topic's groups: those that running members name, and each group's
    /// default one if that is registered. Retry topics fail over in the same way, and are included.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    #[doc(hidden)]
    pub async fn dead_letter_topics(&self, topic: &TopicName) -> Result<BTreeSet<TopicName>, MigrationError> {
        Ok(self.read_dead_letter_topics(topic).await?)
    }

    /// Returns the retry topics that running members of a topic's groups name. A name alone proves nothing,
    /// because an application may have a topic `retry.<group>` of its own.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    #[doc(hidden)]
    pub async fn retry_topics(&self, topic: &TopicName) -> Result<BTreeSet<TopicName>, MigrationError> {
        let groups = self.member_reports(topic).await?;
        Ok(groups.into_iter().flat_map(|(_, members)| members).filter_map(|it| it.retry_topic).collect())
    }

    /// Returns the topics that are set up as retry topics of a topic's groups, but that no running member
    /// names. The group is stopped, or does not use them.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    #[doc(hidden)]
    pub async fn unconfirmed_retry_topics(
        &self,
        topic: &TopicName,
    ) -> Result<Vec<TopicName>, MigrationError> {
        let bindings = self.shared.groups.read().await?;
        let groups_of = |topic: &TopicName| -> Vec<GroupName> {
            let groups = bindings.values().filter_map(|binding| match binding {
                Binding::To(group, topics) if topics.contains(topic) => Some(group.clone()),
                _ => None,
            });
            groups.collect()
        };
        let names = groups_of(topic).into_iter().filter_map(|group| retry_topic::names_for(&group).ok());
        let mut found: Vec<_> = names
            .filter(|(topic, reader)| groups_of(topic).contains(reader))
            .map(|(topic, _)| topic)
            .collect();
        if !found.is_empty() {
            let confirmed = self.retry_topics(topic).await?;
            found.retain(|topic| !confirmed.contains(topic));
        }
        Ok(found)
    }

    pub(super) async fn read_dead_letter_topics(
        &self,
        topic: &TopicName,
    ) -> Result<BTreeSet<TopicName>, RegistryError> {
        let of_groups = self.member_reports(topic).await?.into_iter().map(|(group, members)| async move {
            let named = members.into_iter().flat_map(|member| [member.dead_letter_topic, member.retry_topic]);
            let mut topics: Vec<_> = named.flatten().collect();
            if let Ok(default) = TopicName::new(format!("{DEAD_LETTER_PREFIX}{group}"))
                && self
                    .shared
                    .registry
                    .read(&path::topic(&default))
                    .await?
                    .is_some_and(|node| !node.data.is_empty())
            {
                topics.push(default);
            }
            Ok::<_, RegistryError>(topics)
        });
        Ok(try_join_all(of_groups).await?.into_iter().flatten().filter(|it| it != topic).collect())
    }

    /// Returns each group of a topic, with a report for each of its registered members.
    async fn member_reports(
        &self,
        topic: &TopicName,
    ) -> Result<Vec<(GroupName, Vec<ClientReport>)>, RegistryError> {
        let bindings = self.shared.groups.read().await?;
        let groups = bindings.values().filter_map(|binding| match binding {
            Binding::To(group, topics) if topics.contains(topic) => Some(group.clone()),
            _ => None,
        });
        let reads = groups.collect::<Vec<_>>().into_iter().map(|group| async move {
            self.reports(&path::group(&group), topic).await.map(|members| (group, members))
        });
        try_join_all(reads).await
    }

    /// Returns a report for each registered producer.
    pub(super) async fn producer_reports(
        &self,
        topic: &TopicName,
    ) -> Result<Vec<ClientReport>, RegistryError> {
        self.reports(&path::topic(topic), topic).await
    }

    async fn reports(&self, parent: &str, topic: &TopicName) -> Result<Vec<ClientReport>, RegistryError> {
        let registrations = self.reader().registrations(parent, topic).await?;
        Ok(registrations.values().map(|data| ClientReport::parse(data)).collect())
    }
}
