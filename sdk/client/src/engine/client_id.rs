//! The suffixes of a member's `client.id`, which tell a migration what the brokers cannot.
//!
//! A migration asks which members consume its topic. Brokers report only assignments, which are empty during a rebalance
//! and for a member without partitions, so the id of a member with several topics names its topic.
//!
//! A member without a registry has the same name and the same commits as the registered instances of its service,
//! but cannot follow a migration, so its id says that too.

use zms_core::metadata::name::TopicName;

/// A topic's name contains neither `+` nor `=`.
const SEPARATOR: &str = "+topic=";

const WITHOUT_REGISTRY: &str = "+unregistered";

pub(crate) fn without_registry(client_id: &str) -> String {
    format!("{client_id}{WITHOUT_REGISTRY}")
}

/// Takes the first part of the result of [`split`].
pub(crate) fn is_without_registry(own_id: &str) -> bool {
    own_id.ends_with(WITHOUT_REGISTRY)
}

pub(crate) fn for_topic(client_id: &str, topic: &TopicName) -> String {
    format!("{client_id}{SEPARATOR}{topic}")
}

/// Returns the subscription's own id, and the topic if the id names one.
pub(crate) fn split(client_id: &str) -> (&str, Option<&str>) {
    client_id.rsplit_once(SEPARATOR).map_or((client_id, None), |(own, topic)| (own, Some(topic)))
}
