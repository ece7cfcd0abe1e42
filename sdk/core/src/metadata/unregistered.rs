//! The cluster of a service that has a Kafka address and no registry.

use super::name::{ClusterName, TopicName};
use crate::command::quoted;

/// The name of that cluster in receipts, deliveries, logs and metrics.
pub const CLUSTER: &str = "unregistered";

/// Returns [`CLUSTER`] as a name.
#[expect(clippy::missing_panics_doc, clippy::expect_used, reason = "the name is valid")]
pub fn cluster() -> ClusterName {
    ClusterName::new(CLUSTER).expect("the name is valid")
}

/// Returns `true` if advice about `cluster` must work without a registry.
pub fn is_cluster(cluster: &ClusterName) -> bool {
    cluster.as_str() == CLUSTER
}

/// Returns the command that creates `topic`. What is unknown becomes a placeholder.
pub fn creation_command(bootstrap: Option<&str>, topic: &TopicName, partitions: Option<usize>) -> String {
    let without_count = || zmsctl!("topic create {} --partitions <number>", topic);
    let command = partitions
        .map_or_else(without_count, |count| zmsctl!("topic create {} --partitions {}", topic, count));
    let address = bootstrap.map_or_else(|| "<host:port>".to_owned(), quoted);
    format!("ZMS_KAFKA={address} {command}")
}
