//! The layout of the registry. All paths are relative to the chroot, if there is one.

use crate::metadata::name::{ClusterName, GroupName, TopicName};

/// The parent of everything else.
pub const ROOT: &str = "/zms";
/// The parent of all clusters.
pub const CLUSTERS: &str = "/zms/cluster";
/// The parent of all topics.
pub const TOPICS: &str = "/zms/topic";
/// The parent of all consumer groups.
pub const GROUPS: &str = "/zms/consumergroup";
/// The parent of all migration records.
pub const MIGRATIONS: &str = "/zms/migration";
/// The parent of the failover controllers' ephemeral nodes.
pub const CONTROLLERS: &str = "/zms/controller";
/// The root of the backups of settings. ZMS neither writes nor lists it.
pub const SETTINGS: &str = "/zms/settings";
/// The parent of the clusters whose brokers do not number partitions. Each has a child for each topic.
pub const LAYOUTS: &str = "/zms/layout";
/// The parent of the clusters whose brokers do not identify logs. Each has a child for each topic.
pub const LOGS: &str = "/zms/logs";
/// The parent of the registrations of clients whose topic or group has no entry.
pub const UNLISTED: &str = "/zms/unlisted";

/// Returns the path of a cluster.
pub fn cluster(name: &ClusterName) -> String {
    format!("{CLUSTERS}/{name}")
}

/// Returns the path of a topic. Its producers register below it.
///
/// ```
/// use zms_core::metadata::{name::TopicName, path};
/// assert_eq!(path::topic(&TopicName::new("orders")?), "/zms/topic/orders");
/// # Ok::<(), zms_core::metadata::name::NameError>(())
/// ```
pub fn topic(name: &TopicName) -> String {
    format!("{TOPICS}/{name}")
}

/// Returns the path of a consumer group. Its members register below it.
pub fn group(name: &GroupName) -> String {
    format!("{GROUPS}/{name}")
}

/// Returns the path of the record of a topic's current or last migration.
pub fn migration(topic: &TopicName) -> String {
    format!("{MIGRATIONS}/{topic}")
}

/// Returns the path of the cutover offsets of a topic's current migration.
pub fn migration_offsets(topic: &TopicName) -> String {
    format!("{MIGRATIONS}/{topic}/offsets")
}

/// Returns the path of a group's record in the topic's current migration.
pub fn migration_group(topic: &TopicName, group: &GroupName) -> String {
    format!("{MIGRATIONS}/{topic}/g-{group}")
}

/// Returns the path of the cutover offsets of a topic's past migrations.
pub fn migration_history(topic: &TopicName) -> String {
    format!("{MIGRATIONS}/{topic}/history")
}

/// Returns the path of the place in the topic's history at which an operator has put a group.
pub fn migration_position(topic: &TopicName, group: &GroupName) -> String {
    format!("{MIGRATIONS}/{topic}/r-{group}")
}
