//! The cluster of a service that has a Kafka address and no registry.

use super::name::{ClusterName, TopicName};

/// The name of that cluster in receipts, deliveries, logs and metrics.
pub const CLUSTER: &str = "unregistered";

/// Returns `true` if advice about `cluster` must use Kafka's own tools, because `zmsctl` needs a registry.
pub fn is_cluster(cluster: &ClusterName) -> bool {
    cluster.as_str() == CLUSTER
}

/// Returns the command of Kafka's own tool that creates `topic`. What is unknown becomes a placeholder.
pub fn creation_command(bootstrap: Option<&str>, topic: &TopicName, partitions: Option<usize>) -> String {
    let bootstrap = bootstrap.unwrap_or("<host:port>");
    let partitions = partitions.map_or_else(|| "<number>".to_owned(), |count| count.to_string());
    format!(
        "kafka-topics.sh --bootstrap-server {bootstrap} --create --topic {topic} --partitions {partitions}"
    )
}
