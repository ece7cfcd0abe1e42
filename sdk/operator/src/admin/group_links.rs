//! Finds the retry topic and the dead-letter topics of a group.
//!
//! Only those that the group's entry names follow a migration. A service can also choose them in its retry
//! policy, so the commands that count, protect or report failed messages need the others too.

use zms_core::{
    consumer::retry_topic,
    metadata::{
        GroupMeta,
        name::{GroupName, TopicName},
    },
    migration::failover::ClientReport,
};
use zms_sdk_client::consumer::DEAD_LETTER_PREFIX;

use super::{Admin, error::AdminError};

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
    /// The topic. It need not be registered, unless it was found by its name.
    pub topic: TopicName,
    /// Whether the group's entry names the topic.
    pub is_in_entry: bool,
    /// Whether the entry or a running member names the topic. Otherwise it only has the default name, which
    /// an application may use for a topic of its own.
    pub is_confirmed: bool,
}

impl Admin {
    /// Returns the retry topic and the dead-letter topics of the group `name`, whose entry is `group`.
    ///
    /// # Errors
    /// [`AdminError::Missing`] if the group does not exist; [`AdminError::Registry`].
    pub async fn group_links(&self, name: &GroupName, group: &GroupMeta) -> Result<GroupLinks, AdminError> {
        let of_entry = |topic| Link { topic, is_in_entry: true, is_confirmed: true };
        let of_member = |topic| Link { topic, is_in_entry: false, is_confirmed: true };
        let by_name = |topic| Link { topic, is_in_entry: false, is_confirmed: false };
        let mut links = GroupLinks {
            retries: group.retry_topic.clone().map(of_entry),
            dead_letters: Vec::from_iter(group.dead_letter_topic.clone().map(of_entry)),
        };
        for data in self.members(name).await?.into_iter().filter_map(|member| member.data) {
            let report = ClientReport::parse(data.to_string().as_bytes());
            links.retries = links.retries.or(report.retry_topic.map(of_member));
            links.add_dead_letters(report.dead_letter_topic.map(of_member));
        }
        if links.retries.is_none() {
            links.retries = self.default_retry_topic(name).await?.map(by_name);
        }
        if group.dead_letter_topic.is_none() {
            links.add_dead_letters(self.default_dead_letter_topic(name).await?.map(by_name));
        }
        Ok(links)
    }

    /// Returns `retry.<group>`, if the group of that name reads it.
    async fn default_retry_topic(&self, group: &GroupName) -> Result<Option<TopicName>, AdminError> {
        let Ok((topic, reader)) = retry_topic::names_for(group) else { return Ok(None) };
        match self.group(&reader).await {
            Ok(entry) => Ok(entry.topic_names().contains(&topic).then_some(topic)),
            Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns `dlq.<group>`, if it is registered.
    async fn default_dead_letter_topic(&self, group: &GroupName) -> Result<Option<TopicName>, AdminError> {
        let Ok(topic) = TopicName::new(format!("{DEAD_LETTER_PREFIX}{group}")) else { return Ok(None) };
        match self.topic(&topic).await {
            // Without a registry, every name has an entry.
            Ok(entry) if zms_core::metadata::unregistered::is_cluster(&entry.cluster) => Ok(None),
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
