//! The `client.id` of a member that consumes one of its group's several topics.
//!
//! A migration asks which members consume its topic. Brokers report only assignments, which are empty during a rebalance
//! and for a member without partitions, so the id names the topic.

use zms_core::metadata::name::TopicName;

/// A topic's name contains neither `+` nor `=`.
const SEPARATOR: &str = "+topic=";

pub(crate) fn for_topic(client_id: &str, topic: &TopicName) -> String {
    format!("{client_id}{SEPARATOR}{topic}")
}

/// Returns the subscription's own id, and the topic if the id names one.
pub(crate) fn split(client_id: &str) -> (&str, Option<&str>) {
    client_id.rsplit_once(SEPARATOR).map_or((client_id, None), |(own, topic)| (own, Some(topic)))
}
