//! The retry topic and the dead-letter topic that a group's entry names.

pub(crate) mod inspection;
pub(crate) mod loss;
pub(crate) mod setup;

use std::fmt;

use zms_core::{consumer::retry_topic, zmsctl};
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::admin::GroupMeta;

/// The purpose of a linked topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Retries,
    DeadLetters,
}

/// The link that an operator asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LinkChoice {
    None,
    Default,
    Topic(TopicName),
}

impl Role {
    pub(crate) const ALL: [Self; 2] = [Self::Retries, Self::DeadLetters];

    pub(crate) fn topic_of(self, group: &GroupMeta) -> Option<&TopicName> {
        match self {
            Self::Retries => group.retry_topic.as_ref(),
            Self::DeadLetters => group.dead_letter_topic.as_ref(),
        }
    }

    /// Returns the topic that `choice` stands for, or the reason why the group has no default one.
    pub(crate) fn resolve(self, group: &GroupName, choice: &LinkChoice) -> Result<Option<TopicName>, String> {
        let invalid = |error| format!("the {self} of group {group} would have an invalid name: {error}");
        match (choice, self) {
            (LinkChoice::None, _) => Ok(None),
            (LinkChoice::Topic(topic), _) => Ok(Some(topic.clone())),
            (LinkChoice::Default, Self::Retries) => {
                Ok(Some(retry_topic::names_for(group).map_err(invalid)?.0))
            }
            (LinkChoice::Default, Self::DeadLetters) => TopicName::new(format!("dlq.{group}"))
                .map(Some)
                .map_err(|error| format!("{}; name another topic", invalid(error))),
        }
    }

    fn flag(self) -> &'static str {
        match self {
            Self::Retries => "--retries",
            Self::DeadLetters => "--dead-letters",
        }
    }

    pub(crate) fn unlink_command(self, group: &GroupName) -> String {
        zmsctl!("group set {}", group).fixed(self.flag()).fixed("false").into()
    }

    /// Returns the command that sets up `topic` and links it.
    pub(crate) fn command(self, group: &GroupName, topic: &TopicName) -> String {
        let name = (self == Self::DeadLetters).then_some(topic);
        zmsctl!("group set {}", group).fixed(self.flag()).each("{}", name).into()
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Retries => "retry topic",
            Self::DeadLetters => "dead-letter topic",
        })
    }
}

/// Says why the group that has the name of a retry topic cannot serve as its reader, if it cannot.
pub(crate) fn reader_fault(topic: &TopicName, reader: &GroupMeta) -> Option<String> {
    if reader.topic_names() != [topic.clone()] {
        return Some(format!(
            "group {topic} must read the topic {topic} and no other, but reads {}",
            topics_of(reader)
        ));
    }
    reader.broadcast.then(|| format!("group {topic} must not be a broadcast group"))
}

/// Lists a group's topics as `--topic` accepts them.
pub(crate) fn topics_of(group: &GroupMeta) -> String {
    group.topic_names().iter().map(TopicName::as_str).collect::<Vec<_>>().join(",")
}
