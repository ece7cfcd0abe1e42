//! What a topic or group resolves to at one moment: immutable, shared, swapped whole.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    metadata::{
        ChangeId, ClusterSpec, ConsumeFrom, StatisticsLogger,
        name::{GroupName, TopicName},
    },
    migration::{ActiveMigration, Mode},
};

/// Where a route was learnt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// Read from the registry in this process.
    Registry,
    /// Taken from the last-known-good snapshot on disk.
    Snapshot {
        /// When the snapshot was written, in milliseconds since the Unix epoch.
        written_at_ms: u64,
    },
}

/// Whether sends of a topic flow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Traffic {
    /// Sends go to the route's cluster.
    Open,
    /// Sends wait, first in, first out, until a later route opens them.
    Held {
        /// Why, in words for logs and errors.
        reason: String,
    },
}

/// Where a topic's messages go now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRoute {
    /// The topic.
    pub topic: TopicName,
    /// The cluster, with this client's gray release applied.
    pub cluster: Arc<ClusterSpec>,
    /// Whether sends flow.
    pub traffic: Traffic,
    /// Producer overrides of the topic node (`profile`, `linger`, …), text as found.
    pub producer: BTreeMap<String, String>,
    /// Where statistics of its producers go.
    pub statistics: StatisticsLogger,
    /// The topic's present or last move, read before the node that the rest was made of. `None`: it never moved.
    pub moving: Option<Arc<ActiveMigration>>,
    /// The session of the registry in which all of it was read, after the client had registered under it: what is
    /// acknowledged in answer to it belongs to this session. `None`: nothing can be, for it is from the snapshot on disk.
    pub session: Option<u64>,
    /// The latest change among the nodes that this route was made of.
    pub changed: ChangeId,
    /// Where it was learnt.
    pub source: Source,
}

impl TopicRoute {
    /// Whether it is part of a move that promises order: nothing is sent to its cluster while anything is still on its
    /// way to another.
    pub fn keeps_order(&self) -> bool {
        let record = self.moving.as_ref().map(|moving| &moving.record.value);
        record.is_some_and(|record| record.is_running() && record.mode != Mode::Forced)
    }
}

/// What a consumer group handles now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupRoute {
    /// The group.
    pub group: GroupName,
    /// The topic that it is bound to.
    pub topic: TopicName,
    /// The cluster, with this client's gray release applied.
    pub cluster: Arc<ClusterSpec>,
    /// Where it begins without a committed position.
    pub consume_from: ConsumeFrom,
    /// Every member gets every message.
    pub broadcast: bool,
    /// Nothing is handled until the registry says otherwise; members stay joined.
    pub suspended: bool,
    /// Consumer overrides of the group node, text as found.
    pub consumer: BTreeMap<String, String>,
    /// The topic's present or last move, read before the node that the rest was made of. `None`: it never moved.
    pub moving: Option<Arc<ActiveMigration>>,
    /// The session of the registry in which all of it was read, after the client had registered under it: what is
    /// acknowledged in answer to it belongs to this session. `None`: nothing can be, for it is from the snapshot on disk.
    pub session: Option<u64>,
    /// The latest change among the nodes that this route was made of.
    pub changed: ChangeId,
    /// Where it was learnt.
    pub source: Source,
}
