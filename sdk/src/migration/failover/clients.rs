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

/// What the registry says about one group of a topic.
struct GroupClients {
    name: GroupName,
    members: Vec<ClientReport>,
    /// `retry.<group>`, if the group of the same name reads it. That alone proves nothing, because an
    /// application may use these names itself.
    possible_retry_topic: Option<TopicName>,
}

impl GroupClients {
    /// Returns the possible retry topic if no member is running that could confirm or deny it.
    fn unconfirmed_retry_topic(&self) -> Option<TopicName> {
        self.possible_retry_topic.clone().filter(|_| self.members.is_empty())
    }
}

impl Migrator {
    /// Returns the dead-letter topics of a topic's groups: those that running members name, and each group's
    /// default one if that is registered. Retry topics fail over in the same way, and are included, also the
    /// unconfirmed ones.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    #[doc(hidden)]
    pub async fn dead_letter_topics(&self, topic: &TopicName) -> Result<BTreeSet<TopicName>, MigrationError> {
        Ok(self.read_dead_letter_topics(topic).await?)
    }

    /// Returns the retry topics that running members of a topic's groups name.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    #[doc(hidden)]
    pub async fn retry_topics(&self, topic: &TopicName) -> Result<BTreeSet<TopicName>, MigrationError> {
        let groups = self.group_clients(topic).await?;
        Ok(groups.into_iter().flat_map(|group| group.members).filter_map(|it| it.retry_topic).collect())
    }

    /// Returns the topics that are set up as retry topics of a topic's stopped groups.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    #[doc(hidden)]
    pub async fn unconfirmed_retry_topics(
        &self,
        topic: &TopicName,
    ) -> Result<Vec<TopicName>, MigrationError> {
        let groups = self.group_clients(topic).await?;
        Ok(groups.iter().filter_map(GroupClients::unconfirmed_retry_topic).collect())
    }

    pub(super) async fn read_dead_letter_topics(
        &self,
        topic: &TopicName,
    ) -> Result<BTreeSet<TopicName>, RegistryError> {
        let of_groups = self.group_clients(topic).await?.into_iter().map(|group| async move {
            let mut topics = Vec::from_iter(group.unconfirmed_retry_topic());
            let named = group.members.into_iter().flat_map(|it| [it.dead_letter_topic, it.retry_topic]);
            topics.extend(named.flatten());
            if let Ok(default) = TopicName::new(format!("{DEAD_LETTER_PREFIX}{}", group.name))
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

    async fn group_clients(&self, topic: &TopicName) -> Result<Vec<GroupClients>, RegistryError> {
        let bindings = self.shared.groups.read().await?;
        let groups_of = |topic: &TopicName| -> Vec<GroupName> {
            let groups = bindings.values().filter_map(|binding| match binding {
                Binding::To(group, topics) if topics.contains(topic) => Some(group.clone()),
                _ => None,
            });
            groups.collect()
        };
        let reads = groups_of(topic).into_iter().map(|name| {
            let possible_retry_topic = retry_topic::names_for(&name)
                .ok()
                .and_then(|(retries, reader)| groups_of(&retries).contains(&reader).then_some(retries));
            async move {
                let members = self.reports(&path::group(&name), topic).await?;
                Ok(GroupClients { name, members, possible_retry_topic })
            }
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
