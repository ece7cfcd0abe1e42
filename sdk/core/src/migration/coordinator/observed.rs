//! The state that a coordinator reads from the registry and the brokers.

use std::collections::BTreeMap;

use super::TopicAccess;
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::{
        GroupMeta, TopicMeta,
        name::{ClusterName, GroupName},
    },
    migration::{
        CutoverOffsets, GroupRecord, History, Record, Versioned, WriteOp, registration::RegistrationData,
    },
};

/// The state of a znode.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub enum NodeState<T> {
    /// The znode does not exist.
    #[default]
    Missing,
    /// The znode has no data, and this version.
    Empty(i32),
    /// The znode has content.
    There(Versioned<T>),
}

impl<T> NodeState<T> {
    /// Returns the content and its version.
    pub fn content(&self) -> Option<&Versioned<T>> {
        match self {
            Self::There(content) => Some(content),
            Self::Missing | Self::Empty(_) => None,
        }
    }

    /// Returns the operation that creates or overwrites the znode.
    pub(crate) fn put(&self, path: String, data: bytes::Bytes) -> WriteOp {
        match self.version() {
            None => WriteOp::Create { path, data },
            Some(version) => WriteOp::Set { path, data, version },
        }
    }

    /// Returns the version if the znode exists.
    pub fn version(&self) -> Option<i32> {
        match self {
            Self::Missing => None,
            Self::Empty(version) => Some(*version),
            Self::There(content) => Some(content.version),
        }
    }
}

/// The input of a coordinator step.
///
/// The driver must read the fields in four stages, finishing each before it starts the next, because the
/// coordinator's conclusions depend on that order: the record, its children, the entries, and the registrations. Any step other than [`Step::Look`](super::Step)
/// consumes the state, and the driver reads it again from the record on.
///
/// The registry fields are always complete. Brokers are queried only on request.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ObservedState {
    /// The migration record.
    pub record: NodeState<Record>,
    /// `<record>/offsets`.
    pub marks: NodeState<CutoverOffsets>,
    /// `<record>/history`.
    pub history: NodeState<History>,
    /// `<record>/g-<group>` for every group that has one.
    pub parts: BTreeMap<GroupName, NodeState<GroupRecord>>,
    /// The topic's entry.
    pub topic: Option<Versioned<TopicMeta>>,
    /// The entries of the topic's groups.
    pub groups: BTreeMap<GroupName, Versioned<GroupMeta>>,
    /// The parse error of each relevant znode that is unreadable, by path. This covers the record, its children, the
    /// topic's entry and *every* group entry, since an unreadable group may belong to the topic.
    pub unreadable: BTreeMap<String, String>,
    /// The topic's registered producers, by registration name.
    pub producers: BTreeMap<String, Client>,
    /// Each group's registered consumers, by registration name.
    pub members: BTreeMap<GroupName, BTreeMap<String, Client>>,
    /// The brokers' responses.
    pub facts: BTreeMap<BrokerQuery, BrokerResponse>,
}

/// A client's registration data, or `None` if the client does not use this SDK.
pub type Client = Option<RegistrationData>;

impl ObservedState {
    /// Returns the migration record, if there is one.
    pub fn current(&self) -> Option<&Versioned<Record>> {
        self.record.content()
    }

    /// Returns the migration record without its version.
    pub fn migration(&self) -> Option<&Record> {
        self.current().map(|record| &record.value)
    }

    /// Returns the topic's metadata on `cluster`, or `None` if the topic does not exist there or was not read.
    pub fn known_topic(&self, cluster: &ClusterName) -> Option<&TopicFacts> {
        match self.facts.get(&BrokerQuery::topic(cluster))? {
            BrokerResponse::Topic(topic) => topic.as_ref(),
            _ => None,
        }
    }
}

/// A query to a cluster's brokers.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum BrokerQuery {
    /// The Kafka cluster id.
    Identity {
        /// The cluster.
        cluster: ClusterName,
    },
    /// The topic's partitions and configuration.
    Topic {
        /// The cluster.
        cluster: ClusterName,
    },
    /// The topic's ACLs.
    Access {
        /// The cluster.
        cluster: ClusterName,
    },
    /// The offsets of every partition, from its leader. The log end is read with `read_uncommitted`.
    Ends {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Whether the topic is closed for writes, as confirmed by *every* leader.
    Writes {
        /// The cluster.
        cluster: ClusterName,
    },
    /// A group's committed offsets for the topic.
    Committed {
        /// The cluster.
        cluster: ClusterName,
        /// The group.
        group: GroupName,
    },
    /// A group's live members.
    Members {
        /// The cluster.
        cluster: ClusterName,
        /// The group.
        group: GroupName,
    },
    /// Whether a range of offsets holds a record. The range is read without joining a group.
    Remainder {
        /// The cluster.
        cluster: ClusterName,
        /// The partition.
        partition: usize,
        /// The start of the range, inclusive.
        from: i64,
        /// The end of the range, exclusive.
        to: i64,
    },
}

impl BrokerQuery {
    /// Creates a [`Topic`](Self::Topic) query.
    pub fn topic(cluster: &ClusterName) -> Self {
        Self::Topic { cluster: cluster.clone() }
    }

    /// Creates a [`Access`](Self::Access) query.
    pub fn access(cluster: &ClusterName) -> Self {
        Self::Access { cluster: cluster.clone() }
    }

    /// Creates a [`Ends`](Self::Ends) query.
    pub fn ends(cluster: &ClusterName) -> Self {
        Self::Ends { cluster: cluster.clone() }
    }

    /// Creates a [`Writes`](Self::Writes) query.
    pub fn writes(cluster: &ClusterName) -> Self {
        Self::Writes { cluster: cluster.clone() }
    }

    /// Creates a [`Committed`](Self::Committed) query.
    pub fn committed(cluster: &ClusterName, group: &GroupName) -> Self {
        Self::Committed { cluster: cluster.clone(), group: group.clone() }
    }

    /// Returns the cluster to query.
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

/// The response to a [`BrokerQuery`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum BrokerResponse {
    /// The Kafka cluster id.
    Identity(String),
    /// The topic, or `None` if it does not exist.
    Topic(Option<TopicFacts>),
    /// The topic's access control.
    Access(TopicAccess),
    /// The offsets of each partition.
    Ends(Vec<PartitionEnds>),
    /// The state of the write fence.
    Writes(WriteState),
    /// The committed offset of each partition.
    Committed(Vec<Option<Commit>>),
    /// The group's members.
    Members(GroupMembers),
    /// Whether the range holds a record.
    Remainder(bool),
    /// The query failed on at least one broker. The text is for display.
    Unreadable(String),
}

/// A topic's metadata on one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct TopicFacts {
    /// The partition count.
    pub partitions: usize,
    /// The partitions that have no leader.
    pub leaderless: Vec<usize>,
    /// The effective values of `max.message.bytes`, `min.insync.replicas`, `retention.ms`, `retention.bytes`,
    /// `cleanup.policy` and `message.timestamp.type`.
    pub settings: BTreeMap<String, String>,
}

/// The offsets that bound a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct PartitionEnds {
    /// The log start offset.
    pub start: i64,
    /// The high watermark (exclusive).
    pub high: i64,
    /// The last stable offset (exclusive): below `high` while a transaction is open.
    pub stable: i64,
}

/// Whether a topic accepts writes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum WriteState {
    /// The topic accepts writes.
    Open {
        /// The topic's `max.message.bytes` override, if it has one.
        previous: Option<String>,
    },
    /// Every leader enforces the write fence.
    Closed,
    /// The leaders differ, or only part of the fence is in place.
    Changing,
}

/// A group's committed offset in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Commit {
    /// The offset.
    pub offset: i64,
    /// The migration that committed it as a start offset, according to the commit metadata.
    pub tag: Option<StartTag>,
}

/// A group's live members on a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct GroupMembers {
    /// The member count. A dead static member counts until its session expires.
    pub count: usize,
    /// Their names, as `<client.id> at <host>`. The coordinator recognises unregistered Java consumers by the client id.
    pub names: Vec<String>,
}
