//! A failover controller's probe of a cluster.

use std::{collections::BTreeMap, time::Duration};

use zms_core::{
    metadata::name::TopicName,
    migration::failover::{Brokers, Writes},
};

/// The topics that a probe asks about, each with its `min.insync.replicas`.
pub type WatchedTopics = BTreeMap<TopicName, usize>;

/// The state of a cluster of which at least one broker has responded.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// Empty if the engine does not number its brokers.
    pub brokers: Brokers,
    /// Lacks the topics that do not exist or could not be described.
    pub writes: BTreeMap<TopicName, Writes>,
    /// The time until the first response.
    pub round_trip: Duration,
}
