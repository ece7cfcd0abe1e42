//! Compares the topics that a subscription consumes with those in its group's entry.

use zms_core::metadata::name::TopicName;

/// The part of a subscription that consumes one of several topics. It never follows the group to another topic.
#[derive(Debug, Clone)]
pub(crate) struct TopicShare {
    pub(crate) topic: TopicName,
    /// The group's topics when the subscription started. `None` if it names its own, so that a restart would
    /// not change them.
    pub(crate) all: Option<Vec<TopicName>>,
}

/// Describes the difference, if a subscription cannot follow its group to `current`. One without a `share` has a single
/// topic, and follows the group to any other single topic.
pub(super) fn unfollowed_change(share: Option<&TopicShare>, current: &[TopicName]) -> Option<String> {
    let is_followed = match share {
        None => current.len() <= 1,
        Some(TopicShare { topic, all: None }) => current.contains(topic),
        Some(TopicShare { all: Some(all), .. }) => {
            all.len() == current.len() && all.iter().all(|topic| current.contains(topic))
        }
    };
    (!is_followed).then(|| describe_change(current))
}

pub(super) fn describe_change(current: &[TopicName]) -> String {
    let names: Vec<_> = current.iter().map(TopicName::as_str).collect();
    format!(
        "the group's topics have changed to {}; restart the service or subscribe again to consume exactly those",
        names.join(", ")
    )
}
