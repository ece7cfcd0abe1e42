//! Reads what a topic's producers and consumers report for a failover.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use zms_core::{
    consumer::retry_topic,
    metadata::{name::TopicName, path},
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

    /// Returns the registered retry topics of a topic's groups.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    #[doc(hidden)]
    pub async fn retry_topics(&self, topic: &TopicName) -> Result<BTreeSet<TopicName>, MigrationError> {
        Ok(retry_topics(&self.shared.groups.read().await?.values(), topic))
    }

    pub(super) async fn read_dead_letter_topics(
        &self,
        topic: &TopicName,
    ) -> Result<BTreeSet<TopicName>, RegistryError> {
        let bindings = self.shared.groups.read().await?;
        let groups = bindings.values().filter_map(|binding| match binding {
            Binding::To(group, topics) if topics.contains(topic) => Some(group.clone()),
            _ => None,
        });
        let of_groups = groups.collect::<Vec<_>>().into_iter().map(|group| async move {
            let members = self.reports(&path::group(&group), topic).await?;
            let mut topics: Vec<_> =
                members.into_iter().filter_map(|member| member.dead_letter_topic).collect();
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
        let retries = retry_topics(&bindings.values(), topic);
        Ok(try_join_all(of_groups)
            .await?
            .into_iter()
            .flatten()
            .chain(retries)
            .filter(|it| it != topic)
            .collect())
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

fn retry_topics<'a>(
    bindings: &(impl Iterator<Item = &'a Binding> + Clone),
    topic: &TopicName,
) -> BTreeSet<TopicName> {
    let groups_of = |topic: TopicName| {
        bindings.clone().filter_map(move |binding| match binding {
            Binding::To(group, topics) if topics.contains(&topic) => Some(group),
            _ => None,
        })
    };
    let names = groups_of(topic.clone()).filter_map(|group| retry_topic::names_for(group).ok());
    names
        .filter(|(topic, reader)| groups_of(topic.clone()).any(|it| it == reader))
        .map(|(topic, _)| topic)
        .collect()
}
