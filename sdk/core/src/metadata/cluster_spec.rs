//! The connection settings of a cluster, resolved from its registry entry.

use std::{collections::BTreeMap, fmt};

use crate::metadata::name::ClusterName;

/// Place of a change in the registry's total order (`ZooKeeper`'s `mzxid`). Later changes compare greater, also
/// across deletion and new creation of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChangeId(pub i64);

/// Stands for what a cluster's references lead to in this process: another number, other secrets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct SecretsMark(pub u64);

/// A Kafka cluster as the registry describes it. Property values may still be references such as `${env:KAFKA_PW}`;
/// they are resolved where the client is opened, so that no secret lives here.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSpec {
    /// Name in the registry.
    pub name: ClusterName,
    /// Bootstrap servers, `host:port` separated by commas; never empty.
    pub bootstrap: String,
    /// Kafka's own cluster id, when the registry states it; a client that finds another one refuses the cluster.
    pub kafka_id: Option<String>,
    /// librdkafka properties from the registry, already checked against the allow-list.
    pub properties: BTreeMap<String, String>,
    /// What the references among them lead to.
    pub secrets: SecretsMark,
    /// The change that this description stems from.
    pub changed: ChangeId,
}

impl ClusterSpec {
    /// Whether a client opened for `self` also serves `other`: the same servers, identity, properties and secrets.
    pub fn same_client(&self, other: &Self) -> bool {
        self.name == other.name
            && self.bootstrap == other.bootstrap
            && self.kafka_id == other.kafka_id
            && self.properties == other.properties
            && self.secrets == other.secrets
    }
}

impl fmt::Debug for ClusterSpec {
    /// Property values are left out: a careless registry may hold a secret in plain text.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterSpec")
            .field("name", &self.name)
            .field("bootstrap", &self.bootstrap)
            .field("kafka_id", &self.kafka_id)
            .field("properties", &self.properties.keys().collect::<Vec<_>>())
            .field("changed", &self.changed)
            .finish_non_exhaustive()
    }
}
