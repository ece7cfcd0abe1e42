//! The connection settings of a cluster, resolved from its registry entry.

use std::{collections::BTreeMap, fmt};

use crate::metadata::name::ClusterName;

/// The position of a change in the registry's total order (`ZooKeeper`'s `mzxid`). Later changes compare greater, even
/// if the node was deleted and recreated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChangeId(pub i64);

/// A process-local hash of a cluster's resolved secrets. It changes when they are rotated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct SecretsMark(pub u64);

/// The connection settings of a cluster.
///
/// Property values may be references such as `${env:KAFKA_PW}`. They are resolved only when a client is created, so
/// this type holds no secrets.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ClusterSpec {
    /// The cluster's name in the registry.
    pub name: ClusterName,
    /// The bootstrap servers, as comma-separated `host:port` pairs. Never empty.
    pub bootstrap: String,
    /// The expected Kafka cluster ID, if any. A client refuses a cluster with a different ID.
    pub kafka_id: Option<String>,
    /// librdkafka properties from the registry, already checked against the allow-list.
    pub properties: BTreeMap<String, String>,
    /// A hash of the secrets that the properties refer to.
    pub secrets: SecretsMark,
    /// The registry change that these settings come from.
    pub changed: ChangeId,
}

impl ClusterSpec {
    /// Returns whether a client created for `self` can also serve `other`.
    pub fn same_client(&self, other: &Self) -> bool {
        self.name == other.name
            && self.bootstrap == other.bootstrap
            && self.kafka_id == other.kafka_id
            && self.properties == other.properties
            && self.secrets == other.secrets
    }
}

impl fmt::Debug for ClusterSpec {
    /// Omits property values, which may contain plain-text secrets.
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
