//! What a coordinator has read.

use std::collections::BTreeMap;

use super::TopicAccess;
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::{
        GroupMeta, TopicMeta,
        name::{ClusterName, GroupName},
    },
    migration::{CutoverOffsets, GroupRecord, History, Record, Versioned, registration::RegistrationData},
};

/// What stands at a path.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub enum NodeState<T> {
    /// No node.
    #[default]
    Missing,
    /// A node without data, at this version.
    Empty(i32),
    /// A node with content.
    There(Versioned<T>),
}

impl<T> NodeState<T> {
    /// The content with its version.
    pub fn content(&self) -> Option<&Versioned<T>> {
        match self {
            Self::There(content) => Some(content),
            Self::Missing | Self::Empty(_) => None,
        }
    }

    /// The node's version, if there is a node.
    pub fn version(&self) -> Option<i32> {
        match self {
            Self::Missing => None,
            Self::Empty(version) => Some(*version),
            Self::There(content) => Some(content.version),
        }
    }
}

/// Everything that a coordinator has read for its next step. Read in the order of the fields, each completely before
/// the next: what a step concludes rests on it. It is used up by the first step that is not [`Step::Look`](super::Step):
/// then read anew, from the record on.
///
/// The registry's part is always complete. What brokers say is read only as far as a step asks for it, and is looked up
/// by the question.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ObservedState {
    /// The topic's record.
    pub record: NodeState<Record>,
    /// `R/offsets`.
    pub marks: NodeState<CutoverOffsets>,
    /// `R/history`.
    pub history: NodeState<History>,
    /// `R/g-<group>` of all groups that have one.
    pub parts: BTreeMap<GroupName, NodeState<GroupRecord>>,
    /// The topic's node.
    pub topic: Option<Versioned<TopicMeta>>,
    /// The nodes of all groups bound to the topic.
    pub groups: BTreeMap<GroupName, Versioned<GroupMeta>>,
    /// Nodes of the registry that could not be understood and matter, with the reason: R and what is below it, the topic's
    /// node, and *every* group's node that cannot be read, since it may be bound to the topic.
    pub unreadable: BTreeMap<String, String>,
    /// Clients registered at the topic, by the names of their nodes. Listed after all of the above was read.
    pub producers: BTreeMap<String, Client>,
    /// Clients registered at each of the groups, by the names of their nodes. Listed after all of the above was read.
    pub members: BTreeMap<GroupName, BTreeMap<String, Client>>,
    /// What brokers have said, after all of the above was read.
    pub facts: BTreeMap<BrokerQuery, BrokerResponse>,
}

/// A registered client: what it says, or nothing if it is not of this SDK.
pub type Client = Option<RegistrationData>;

impl ObservedState {
    /// The record, if there is one.
    pub fn current(&self) -> Option<&Versioned<Record>> {
        self.record.content()
    }
}

/// A question to a cluster's brokers.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum BrokerQuery {
    /// Kafka's own id of the cluster.
    Identity {
        /// The cluster.
        cluster: ClusterName,
    },
    /// The topic's partitions and settings.
    Topic {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Who may read and write the topic.
    Access {
        /// The cluster.
        cluster: ClusterName,
    },
    /// The ends of all partitions, as each leader says, read uncommitted: not the last stable offset.
    Ends {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Whether the topic is closed for writes, as *each leader* has confirmed.
    Writes {
        /// The cluster.
        cluster: ClusterName,
    },
    /// The positions that a group has committed for the topic.
    Committed {
        /// The cluster.
        cluster: ClusterName,
        /// The group.
        group: GroupName,
    },
    /// Who is a live member of a group.
    Members {
        /// The cluster.
        cluster: ClusterName,
        /// The group.
        group: GroupName,
    },
    /// Whether partitions hold any message at or above `from` and below `to`, found out by reading without a group.
    Remainder {
        /// The cluster.
        cluster: ClusterName,
        /// The partition.
        partition: usize,
        /// The first offset looked at.
        from: i64,
        /// The first offset not looked at.
        to: i64,
    },
}

impl BrokerQuery {
    /// The cluster asked.
    pub fn cluster(&self) -> &ClusterName {
        match self {
            Self::Identity { cluster }
            | Self::Topic { cluster }
            | Self::Access { cluster }
            | Self::Ends { cluster }
            | Self::Writes { cluster }
            | Self::Committed { cluster, .. }
            | Self::Members { cluster, .. }
            | Self::Remainder { cluster, .. } => cluster,
        }
    }
}

/// What brokers have said to a question.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum BrokerResponse {
    /// To [`BrokerQuery::Identity`].
    Identity(String),
    /// To [`BrokerQuery::Topic`]; `None`: it does not exist.
    Topic(Option<TopicFacts>),
    /// To [`BrokerQuery::Access`].
    Access(TopicAccess),
    /// To [`BrokerQuery::Ends`], for each partition.
    Ends(Vec<PartitionEnds>),
    /// To [`BrokerQuery::Writes`].
    Writes(WriteState),
    /// To [`BrokerQuery::Committed`], for each partition.
    Committed(Vec<Option<Commit>>),
    /// To [`BrokerQuery::Members`].
    Members(GroupMembers),
    /// To [`BrokerQuery::Remainder`]: whether there is a message.
    Remainder(bool),
    /// Nobody answered, or not everybody who had to, or with an error. In words, for people.
    Unreadable(String),
}

/// A topic on a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct TopicFacts {
    /// How many partitions it has.
    pub partitions: usize,
    /// Partitions that have no leader now.
    pub leaderless: Vec<usize>,
    /// Its effective settings, as far as a move compares them: `max.message.bytes`, `min.insync.replicas`,
    /// `retention.ms`, `retention.bytes`, `cleanup.policy`, `message.timestamp.type`.
    pub settings: BTreeMap<String, String>,
}

/// The ends of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct PartitionEnds {
    /// The first offset that there is.
    pub start: i64,
    /// The high watermark (exclusive).
    pub high: i64,
    /// The last stable offset (exclusive): below `high` while a transaction is open.
    pub stable: i64,
}

/// Whether a topic can be written to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum WriteState {
    /// Yes.
    Open {
        /// The topic's own `max.message.bytes`; `None`: not set for the topic.
        previous: Option<String>,
    },
    /// No: every leader enforces the write fence.
    Closed,
    /// The leaders differ, or only part of the fence is in place.
    Changing,
}

/// A position that a group has committed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Commit {
    /// The position.
    pub offset: i64,
    /// The move that fixed it as a start, if its metadata says so.
    pub tag: Option<StartTag>,
}

/// A group's live members on a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct GroupMembers {
    /// Their number. A member with a static id that died counts until its session there has ended.
    pub count: usize,
    /// Their names, as `<client.id> at <host>`. The coordinator recognises unregistered Java consumers by the client id.
    pub names: Vec<String>,
}
