//! The features in which brokers differ.

/// The features of an engine's brokers. The SDK and `zmsctl` test these, and never the kind of broker.
///
/// The default describes Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools, reason = "independent features")]
pub struct Capabilities {
    /// Brokers can delay a message by a [level](crate::Message::delay_level).
    pub delay_levels: bool,
    /// A topic has settings of its own, such as retention and compaction. Otherwise those of the brokers apply.
    pub topic_settings: bool,
    /// A cluster keeps its id for life, so that the registry can record it. Otherwise the id only tells clusters apart.
    pub stable_cluster_id: bool,
    /// Consumers can still read a topic on the cluster that a migration has left.
    pub readable_when_fenced: bool,
    /// A migration may be able to copy retained records to or from the cluster.
    pub history_copy: bool,
    /// Brokers store metadata with a committed offset.
    pub commit_metadata: bool,
}

impl Default for Capabilities {
    fn default() -> Self {
        Self {
            delay_levels: false,
            topic_settings: true,
            stable_cluster_id: true,
            readable_when_fenced: true,
            history_copy: true,
            commit_metadata: true,
        }
    }
}
