//! The cluster of a service that has a Kafka address and no registry.

use super::name::{ClusterName, TopicName};
use crate::command::Command;

/// The name of that cluster in receipts, deliveries, logs and metrics.
pub const CLUSTER: &str = "unregistered";

/// Returns `true` if advice about `cluster` must use Kafka's own tools, because `zmsctl` needs a registry.
pub fn is_cluster(cluster: &ClusterName) -> bool {
    cluster.as_str() == CLUSTER
}

/// Returns the command of Kafka's own tool that creates `topic`. What is unknown becomes a placeholder.
pub fn creation_command(bootstrap: Option<&str>, topic: &TopicName, partitions: Option<usize>) -> String {
    let tool = Command::new("kafka-topics.sh").fixed("--bootstrap-server");
    tool.each("{}", bootstrap)
        .flag("<host:port>", bootstrap.is_none())
        .words("--create --topic {} --partitions", &[topic])
        .each("{}", partitions)
        .flag("<number>", partitions.is_none())
        .into()
}
