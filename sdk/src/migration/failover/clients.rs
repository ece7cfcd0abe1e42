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

/// The topics that take the messages which a topic's groups fail to handle.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct FailureTopics {
    /// The dead-letter topics that running members name, and each group's default one if that is registered.
    pub dead_letters: BTreeSet<TopicName>,
    /// The retry topics that running members name.
    pub retries: BTreeSet<TopicName>,
    /// The topics that are set up as retry topics of stopped groups. They may belong to an application.
    pub unconfirmed_retries: BTreeSet<TopicName>,
}

/// One group of a topic, with its registered members.
struct GroupClients {
    name: GroupName,
    members: Vec<ClientReport>,
    /// `retry.<group>`, if the group of the same name reads it. That alone proves nothing, because an
    /// application may use these names itself.
    possible_retry_topic: Option<TopicName>,
}

impl Migrator {
    /// Returns the dead-letter topics and retry topics of a topic's groups, from one read of their members.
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

    async fn read_failure_topics(&self, topic: &TopicName) -> Result<FailureTopics, RegistryError> {
        let groups = self.group_clients(topic).await?;
        let defaults = try_join_all(groups.iter().map(|it| self.default_dead_letter_topic(&it.name))).await?;
        let mut found = FailureTopics::default();
        found.dead_letters.extend(defaults.into_iter().flatten());
        for group in groups {
            if group.members.is_empty() {
                found.unconfirmed_retries.extend(group.possible_retry_topic);
            }
            for member in group.members {
                found.dead_letters.extend(member.dead_letter_topic);
                found.retries.extend(member.retry_topic);
            }
        }
        for topics in [&mut found.dead_letters, &mut found.retries, &mut found.unconfirmed_retries] {
            topics.remove(topic);
        }
        Ok(found)
    }

    /// Returns the default dead-letter topic of a group, if it is registered.
    async fn default_dead_letter_topic(&self, group: &GroupName) -> Result<Option<TopicName>, RegistryError> {
        let Ok(name) = TopicName::new(format!("{DEAD_LETTER_PREFIX}{group}")) else { return Ok(None) };
        let node = self.shared.registry.read(&path::topic(&name)).await?;
        Ok(node.is_some_and(|node| !node.data.is_empty()).then_some(name))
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
