//! Where things stand in the registry. A chroot may stand in front of all of it.

use crate::metadata::name::{ClusterName, GroupName, TopicName};

/// The parent of all clusters.
pub const CLUSTERS: &str = "/zms/cluster";
/// The parent of all topics.
pub const TOPICS: &str = "/zms/topic";
/// The parent of all consumer groups.
pub const GROUPS: &str = "/zms/consumergroup";
/// The parent of all records of moves.
pub const MIGRATIONS: &str = "/zms/migration";
/// The root of the backups of settings. ZMS neither writes nor lists it.
pub const SETTINGS: &str = "/zms/settings";

/// The node of a cluster.
pub fn cluster(name: &ClusterName) -> String {
    format!("{CLUSTERS}/{name}")
}

/// The node of a topic; its producers register below it.
///
/// ```
/// use zms_core::{name::TopicName, path};
/// assert_eq!(path::topic(&TopicName::new("orders")?), "/zms/topic/orders");
/// # Ok::<(), zms_core::metadata::name::NameError>(())
/// ```
pub fn topic(name: &TopicName) -> String {
    format!("{TOPICS}/{name}")
}

/// The node of a consumer group; its members register below it.
pub fn group(name: &GroupName) -> String {
    format!("{GROUPS}/{name}")
}

/// The record of a topic's present or last move.
pub fn migration(topic: &TopicName) -> String {
    format!("{MIGRATIONS}/{topic}")
}

/// The offsets at which a topic's present move divides its two clusters.
pub fn migration_offsets(topic: &TopicName) -> String {
    format!("{MIGRATIONS}/{topic}/offsets")
}

/// What the present move of a topic has fixed for one of its groups.
pub fn migration_group(topic: &TopicName, group: &GroupName) -> String {
    format!("{MIGRATIONS}/{topic}/g-{group}")
}

/// The marks of a topic's past moves.
pub fn migration_history(topic: &TopicName) -> String {
    format!("{MIGRATIONS}/{topic}/history")
}
