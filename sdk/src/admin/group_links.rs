//! Finds the retry topic and the dead-letter topics of a group.

use zms_core::{
    consumer::retry_topic,
    metadata::{
        GroupMeta,
        name::{GroupName, TopicName},
    },
    migration::failover::ClientReport,
};

use super::{Admin, error::AdminError};
use crate::consumer::DEAD_LETTER_PREFIX;

/// The topics that hold the messages which a group has failed to handle.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupLinks {
    /// The retry topic. The group that reads it has the same name.
    pub retries: Option<Link>,
    /// The dead-letter topics, with that of the entry first. There are several if members name others in
    /// their retry policies.
    pub dead_letters: Vec<Link>,
}

/// A topic that belongs to a group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Link {
    /// The topic. It need not be registered, unless the source is [`LinkSource::Name`].
    pub topic: TopicName,
    /// The evidence that it belongs to the group.
    pub source: LinkSource,
}

/// The evidence for a [`Link`]. Before version 0.1.3, no entry named these topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkSource {
    /// The group's entry names the topic.
    Entry,
    /// A running member names it in its registration.
    Member,
    /// It is registered under the default name. An application may use the name of a retry topic itself.
    Name,
}

impl Admin {
    /// Returns the retry topic and the dead-letter topics of the group `name`, whose entry is `group`.
    ///
    /// # Errors
    /// [`AdminError::Missing`] if the group does not exist; [`AdminError::Registry`].
    #[doc(hidden)]
    pub async fn group_links(&self, name: &GroupName, group: &GroupMeta) -> Result<GroupLinks, AdminError> {
        let from = |source| move |topic| Link { topic, source };
        let mut links = GroupLinks {
            retries: group.retry_topic.clone().map(from(LinkSource::Entry)),
            dead_letters: Vec::from_iter(group.dead_letter_topic.clone().map(from(LinkSource::Entry))),
        };
        for data in self.members(name).await?.into_iter().filter_map(|member| member.data) {
            let report = ClientReport::parse(data.to_string().as_bytes());
            links.retries = links.retries.or(report.retry_topic.map(from(LinkSource::Member)));
            links.add_dead_letters(report.dead_letter_topic.map(from(LinkSource::Member)));
        }
        if links.retries.is_none() {
            links.retries = self.default_retry_topic(name).await?.map(from(LinkSource::Name));
        }
        if group.dead_letter_topic.is_none() {
            links.add_dead_letters(self.default_dead_letter_topic(name).await?.map(from(LinkSource::Name)));
        }
        Ok(links)
    }

    /// Returns `retry.<group>`, if the group of that name reads it.
    async fn default_retry_topic(&self, group: &GroupName) -> Result<Option<TopicName>, AdminError> {
        let Ok((topic, reader)) = retry_topic::names_for(group) else { return Ok(None) };
        match self.group_entry(&reader).await {
            Ok(entry) => Ok(entry.topic_names().contains(&topic).then_some(topic)),
            Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns `dlq.<group>`, if it is registered.
    async fn default_dead_letter_topic(&self, group: &GroupName) -> Result<Option<TopicName>, AdminError> {
        let Ok(topic) = TopicName::new(format!("{DEAD_LETTER_PREFIX}{group}")) else { return Ok(None) };
        match self.topic(&topic).await {
            Ok(_) | Err(AdminError::Unreadable(_)) => Ok(Some(topic)),
            Err(AdminError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl GroupLinks {
    fn add_dead_letters(&mut self, link: Option<Link>) {
        let link = link.filter(|link| self.dead_letters.iter().all(|known| known.topic != link.topic));
        self.dead_letters.extend(link);
    }
}
