//! Immutable routes of topics and groups. A change replaces the whole route.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    metadata::{
        ChangeId, ClusterSpec, ConsumeFrom, StatisticsLogger,
        name::{GroupName, TopicName},
    },
    migration::{ActiveMigration, Mode},
};

/// The origin of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Source {
    /// Read from the registry in this process.
    Registry,
    /// Read from the snapshot on disk.
    Snapshot {
        /// When the snapshot was written, in milliseconds since the Unix epoch.
        written_at_ms: u64,
    },
}

/// Whether a topic's messages are sent or held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Traffic {
    /// Messages go to the route's cluster.
    Open,
    /// Messages wait in order until a later route is open.
    Held {
        /// The reason, for logs and errors.
        reason: String,
    },
}

/// The route of a topic's producers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRoute {
    /// The topic.
    pub topic: TopicName,
    /// The cluster, with this client's gray release applied.
    pub cluster: Arc<ClusterSpec>,
    /// Whether messages are sent or held.
    pub traffic: Traffic,
    /// The unvalidated producer settings of the topic's entry, such as `profile` and `linger`.
    pub producer: BTreeMap<String, String>,
    /// The destination of the producers' statistics.
    pub statistics: StatisticsLogger,
    /// The topic's current or latest migration, if any. It was read before the other entries.
    pub moving: Option<Arc<ActiveMigration>>,
    /// The registry session in which the client registered and then read this route. Acknowledgements of the route belong
    /// to that session. `None` for a route from the snapshot, which cannot be acknowledged.
    pub session: Option<u64>,
    /// The latest change among the entries that the route was built from.
    pub changed: ChangeId,
    /// The origin of the route.
    pub source: Source,
}

impl TopicRoute {
    /// Returns whether an order-preserving migration is running. If so, a producer must not send to this route's cluster
    /// while it has records in flight to another.
    pub fn keeps_order(&self) -> bool {
        let record = self.moving.as_ref().map(|migration| &migration.record.value);
        record.is_some_and(|record| record.is_running() && record.mode != Mode::Forced)
    }
}

/// The route of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GroupRoute {
    /// The group.
    pub group: GroupName,
    /// The topic that the group is bound to.
    pub topic: TopicName,
    /// The cluster, with this client's gray release applied.
    pub cluster: Arc<ClusterSpec>,
    /// The start offset of a partition without a committed offset.
    pub consume_from: ConsumeFrom,
    /// Every member receives every message.
    pub broadcast: bool,
    /// Consumption is paused. Members stay in the group.
    pub suspended: bool,
    /// The unvalidated consumer settings of the group's entry.
    pub consumer: BTreeMap<String, String>,
    /// The topic's current or latest migration, if any. It was read before the other entries.
    pub moving: Option<Arc<ActiveMigration>>,
    /// The registry session in which the client registered and then read this route. Acknowledgements of the route belong
    /// to that session. `None` for a route from the snapshot, which cannot be acknowledged.
    pub session: Option<u64>,
    /// The latest change among the entries that the route was built from.
    pub changed: ChangeId,
    /// The origin of the route.
    pub source: Source,
}
