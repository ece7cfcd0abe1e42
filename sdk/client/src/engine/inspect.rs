//! Read-only queries for the checks that precede a migration.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use zms_core::{metadata::name::TopicName, migration::Acl};

use super::failure::EngineError;

/// Inspects a cluster. Every call blocks for up to about its timeout, and changes nothing.
pub trait Inspector {
    /// Lists the cluster's topics.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn topics(&self, timeout: Duration) -> Result<Listing, EngineError>;

    /// Returns whether the brokers write the topic of this name themselves.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn is_internal(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError>;

    /// Lists the cluster's groups.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn groups(&self, timeout: Duration) -> Result<Listing, EngineError>;

    /// Returns the protocol type of each group that is not a consumer group, such as `connect`. It may be empty.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn other_groups(&self, timeout: Duration) -> Result<BTreeMap<String, String>, EngineError>;

    /// Returns the share groups and streams groups, which [`groups`](Self::groups) lacks.
    /// [`group`](Self::group) reports none of their members, and the offsets only of a streams group.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn unlisted_groups(&self, timeout: Duration) -> Result<BTreeSet<String>, EngineError> {
        let mut groups = self.other_groups(timeout)?;
        // The client library reports no type for a group that the brokers do not describe.
        groups.retain(|_, kind| ["share", "streams", ""].contains(&kind.as_str()));
        Ok(groups.into_keys().collect())
    }

    /// Returns whether the settings or the ACLs of an existing topic are those of a write fence. Needs no record of it.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn has_write_fence(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError>;

    /// A group that does not exist has no members and no offsets.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn group(&self, group: &str, timeout: Duration) -> Result<BrokerGroup, EngineError>;

    /// Returns the id of an existing topic, if the brokers give topics one.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn topic_id(&self, topic: &TopicName, timeout: Duration) -> Result<Option<String>, EngineError>;

    /// Returns the replicas of each partition.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn replicas(&self, topic: &TopicName, timeout: Duration) -> Result<Vec<Replicas>, EngineError>;

    /// Returns the id or name of the broker that leads each partition. A partition without a leader is absent.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn leaders(&self, topic: &TopicName, timeout: Duration) -> Result<BTreeMap<i32, String>, EngineError>;

    /// Returns `true` only if no leader holds a record at or above these high watermarks, replicated or not.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn is_replicated(
        &self,
        topic: &TopicName,
        high_watermarks: &[i64],
        timeout: Duration,
    ) -> Result<bool, EngineError>;

    /// Returns the first offset at or after a time, for each partition that has one.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn offsets_since(
        &self,
        topic: &TopicName,
        unix_ms: i64,
        timeout: Duration,
    ) -> Result<BTreeMap<i32, i64>, EngineError>;

    /// Reads each partition from its offset to its end, and returns whether an offset held no record. In a log that has
    /// not been compacted, such an offset holds a transaction marker.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn has_gaps(
        &self,
        topic: &TopicName,
        ranges: &BTreeMap<i32, std::ops::Range<i64>>,
        timeout: Duration,
    ) -> Result<bool, EngineError>;

    /// Returns whether this client has Write on an existing topic, or `None` if the brokers do not report it.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn may_write(&self, topic: &TopicName, timeout: Duration) -> Result<Option<bool>, EngineError>;

    /// Returns whether this client has Read on a group and a topic. Neither has to exist.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn may_consume(
        &self,
        topic: &TopicName,
        group: &str,
        timeout: Duration,
    ) -> Result<ReadAccess, EngineError>;

    /// Returns whether this client has `DescribeConfigs` on a topic, which does not have to exist.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn may_describe_configs(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError>;

    /// Returns the Read ACLs that match a group. Empty if this client may not list ACLs.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn group_acls(&self, group: &str, timeout: Duration) -> Result<Vec<Acl>, EngineError>;

    /// Returns the principal of every client that uses the cluster's registry entry, or `None` if that depends on the
    /// client's environment, certificate or token.
    fn shared_principal(&self) -> Option<String>;
}

/// The names of a cluster's topics or groups.
#[derive(Debug)]
pub struct Listing {
    /// The names that the brokers have listed.
    pub names: BTreeSet<String>,
    /// The topics that brokers create for themselves, which `names` lacks.
    pub internal: BTreeSet<String>,
    /// `false` if the brokers may have omitted names that this client is not allowed to describe.
    pub is_complete: bool,
}

/// A consumer group as its coordinator reports it.
#[derive(Debug, Clone, Default)]
pub struct BrokerGroup {
    /// The running members.
    pub members: Vec<BrokerMember>,
    /// No consumer has joined the group: its offsets come from manually assigned consumers or from a tool.
    pub is_simple: bool,
    /// Assignments may be missing during a rebalance.
    pub is_rebalancing: bool,
    /// By topic and partition.
    pub offsets: BTreeMap<String, BTreeMap<i32, GroupOffset>>,
}

/// A member of a [`BrokerGroup`].
#[derive(Debug, Clone, Default)]
pub struct BrokerMember {
    /// The member's `client.id`.
    pub client_id: String,
    /// The address from which the member has connected.
    pub host: String,
    /// Partitions by topic.
    pub assignment: BTreeMap<String, Vec<i32>>,
    /// Set for a member that consumes this one of its subscription's several topics.
    pub only_topic: Option<String>,
}

impl BrokerMember {
    /// Returns whether the member uses this SDK with only a Kafka address.
    pub fn is_without_registry(&self) -> bool {
        super::client_id::is_without_registry(&self.client_id)
    }

    /// Returns whether its client id is the default of another client library, or that of this SDK without a
    /// registry, which follows a migration no better.
    pub fn is_of_other_library(&self) -> bool {
        let id = self.client_id.as_str();
        let is_java = id.starts_with("consumer-") && id.ends_with(|last: char| last.is_ascii_digit());
        is_java
            || self.is_without_registry()
            || ["rdkafka", "sarama", "kgo", "kafkajs", "console-consumer"].contains(&id)
            || ["kafka-python-", "aiokafka-", "connector-consumer-"]
                .iter()
                .any(|prefix| id.starts_with(prefix))
    }

    /// Returns whether it has the client id of ZMS's Java consumer, `<group>--<address>--<number>`.
    pub fn is_of_zms(&self, group: &str) -> bool {
        self.client_id.strip_prefix(group).is_some_and(|rest| rest.starts_with("--"))
    }

    /// Returns `false` if the member is known to consume only another topic.
    pub fn may_consume(&self, topic: &str) -> bool {
        self.only_topic.as_ref().is_none_or(|only| only == topic)
    }
}

/// A group's commit in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupOffset {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The kind of client that has committed it.
    pub committer: Committer,
}

/// The kind of client that committed an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Committer {
    /// The commit has this SDK's metadata.
    Sdk,
    /// The commit has a leader epoch or metadata that this SDK never sends.
    Other,
    /// The commit does not show which client has made it.
    Unknown,
}

/// The replicas of one partition.
#[derive(Debug, Clone, Copy)]
pub struct Replicas {
    /// The partition's number.
    pub partition: i32,
    /// Whether a broker leads the partition.
    pub has_leader: bool,
    /// The number of replicas.
    pub assigned: i32,
    /// The number of replicas that are in sync.
    pub in_sync: i32,
}

/// Whether a client may read a topic with a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadAccess {
    /// It has both rights.
    Allowed,
    /// Brokers check the group first, so access to the topic is unknown.
    GroupDenied,
    /// It may use the group, but not read the topic.
    TopicDenied,
}

impl BrokerGroup {
    /// Returns the committed offsets on a topic, by the index of their partition.
    pub fn positions(&self, topic: &str) -> BTreeMap<usize, i64> {
        let offsets = self.offsets.get(topic).into_iter().flatten();
        offsets
            .filter_map(|(partition, commit)| Some((usize::try_from(*partition).ok()?, commit.offset)))
            .collect()
    }

    /// Returns the members that consume `topic`. A member without an assignment counts if the group is rebalancing and
    /// has offsets on the topic.
    pub fn members_on(&self, topic: &str) -> Vec<&BrokerMember> {
        let is_rejoining = self.is_rebalancing && self.offsets.contains_key(topic);
        let consumes = |member: &&BrokerMember| {
            member.assignment.contains_key(topic) || (is_rejoining && member.assignment.is_empty())
        };
        self.members.iter().filter(|member| member.may_consume(topic)).filter(consumes).collect()
    }

    /// Returns whether the group has read a record of `topic`, other than with a client that is known not to
    /// be this SDK.
    pub fn has_own_progress(&self, topic: &str) -> bool {
        let is_own = |it: &GroupOffset| it.offset > 0 && it.committer != Committer::Other;
        self.offsets.get(topic).is_some_and(|offsets| offsets.values().any(is_own))
    }

    /// Returns whether this kind of client has made one of the commits on `topic`.
    pub fn has_commit_by(&self, topic: &str, committer: Committer) -> bool {
        self.offsets.get(topic).is_some_and(|offsets| offsets.values().any(|it| it.committer == committer))
    }
}
