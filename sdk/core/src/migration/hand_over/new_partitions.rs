//! The offsets that a growth owes to the groups which would start its new partitions at their end.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::{
    metadata::{
        MetaError,
        json_tree::Value,
        name::{ClusterName, TopicName},
        path,
    },
    migration::codec::{self, NodeWriter, OtherFields},
};

const KNOWN: &[&str] = &["schema", "cluster", "before", "after", "groups"];

/// Stored at `<record>/new-partitions` from before a growth until its groups have their offsets. Brokers
/// accept those only once the partitions exist, so a command can die in between.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewPartitions {
    /// The cluster on which the topic grows.
    pub cluster: ClusterName,
    /// The partition count before the growth.
    pub before: usize,
    /// The partition count after the growth.
    pub after: usize,
    /// Only a group from before the growth needs every record of the new partitions.
    pub groups: BTreeSet<String>,
    others: OtherFields,
}

impl NewPartitions {
    /// The name of the node.
    pub const NODE: &str = "new-partitions";

    /// Creates the node of a growth from `before` to `after` partitions.
    pub fn new(cluster: ClusterName, before: usize, after: usize, groups: BTreeSet<String>) -> Self {
        Self { cluster, before, after, groups, others: OtherFields::default() }
    }

    /// Returns the path of a topic's node.
    pub fn path(topic: &TopicName) -> String {
        format!("{}/{}", path::migration(topic), Self::NODE)
    }

    /// Parses the znode's data. Returns `None` if it is empty.
    ///
    /// # Errors
    /// Returns a [`MetaError`] that names the path and the invalid field.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = codec::open(path, data)? else { return Ok(None) };
        let count = |field| {
            let count = document.value(field).and_then(Value::as_u64).and_then(|it| usize::try_from(it).ok());
            count.ok_or_else(|| document.wrong(field, "a partition count"))
        };
        let groups = document.value("groups").and_then(Value::as_array).into_iter().flatten();
        let cluster = ClusterName::new(codec::text(&document, "cluster")?);
        Ok(Some(Self {
            cluster: cluster.map_err(|_| document.wrong("cluster", "a cluster name"))?,
            before: count("before")?,
            after: count("after")?,
            groups: groups.filter_map(Value::as_str).map(str::to_owned).collect(),
            others: OtherFields::of(&document, KNOWN),
        }))
    }

    /// Encodes the znode's data.
    pub fn encode(&self) -> Bytes {
        NodeWriter::new()
            .put("cluster", self.cluster.as_str())
            .put("before", self.before as u64)
            .put("after", self.after as u64)
            .put("groups", self.groups.iter().cloned().collect::<Vec<_>>())
            .finish(&self.others)
    }
}
