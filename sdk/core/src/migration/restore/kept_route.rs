//! The route that a client publishes while it does not follow the registry.

use std::collections::BTreeMap;

use super::Claim;
use crate::{
    metadata::{
        GroupMeta, MetaError, TopicMeta,
        json_tree::{Value, object},
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{CutoverOffsets, History, Record, registration::MAX_DATA},
};

/// Escaping can double the nodes' size, and the registration needs room for its other fields.
const MAX_NODE_BYTES: usize = MAX_DATA / 3;

/// The route that a client keeps, with the nodes that it was built from.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KeptRoute {
    /// The topic.
    pub topic: TopicName,
    /// The group of a consumer.
    pub group: Option<GroupName>,
    /// The cluster that the client uses.
    pub cluster: ClusterName,
    /// How the registry differs, as in `the registry names cluster a`.
    pub disagreement: String,
    /// The data of the client's entry and of the topic's migration nodes, by path.
    nodes: BTreeMap<String, String>,
}

impl std::fmt::Display for KeptRoute {
    /// Completes a sentence whose subject is the client.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "stays on {}, although {}", self.cluster, self.disagreement)
    }
}

impl KeptRoute {
    /// Leaves out the clusters' entries, because they may hold secrets and anyone may read a registration. It
    /// also leaves out the largest nodes until the others fit; a repair then takes their offsets from the
    /// brokers.
    pub fn new<'a>(
        (topic, group): (TopicName, Option<GroupName>),
        cluster: ClusterName,
        disagreement: String,
        nodes: impl IntoIterator<Item = (&'a str, &'a [u8])>,
    ) -> Self {
        let mut nodes: Vec<_> = nodes.into_iter().filter(|(at, _)| !at.starts_with(path::CLUSTERS)).collect();
        nodes.sort_by_key(|(_, data)| data.len());
        while nodes.iter().map(|(_, data)| data.len()).sum::<usize>() > MAX_NODE_BYTES {
            nodes.pop();
        }
        let text = |(at, data): (&str, &[u8])| (at.to_owned(), String::from_utf8_lossy(data).into_owned());
        Self { topic, group, cluster, disagreement, nodes: nodes.into_iter().map(text).collect() }
    }

    /// Returns a producer's entry of the topic.
    pub fn topic_entry(&self) -> Option<TopicMeta> {
        self.node(&path::topic(&self.topic), TopicMeta::parse)
    }

    /// Returns a consumer's entry of its group.
    pub fn group_entry(&self) -> Option<GroupMeta> {
        self.node(&path::group(self.group.as_ref()?), GroupMeta::parse_entry)
    }

    /// Returns what this route says about the topic's cluster.
    pub fn claim(&self) -> Claim {
        let record = self.node(&path::migration(&self.topic), Record::parse_for_client).unwrap_or_default();
        // A gray release sends only some clients to the route's cluster.
        let of_group = self.group_entry().and_then(|entry| Some(entry.for_topic(&self.topic)?.cluster));
        let of_entry = self.topic_entry().map(|entry| entry.cluster).or(of_group);
        Claim {
            cluster: record.switched_to().cloned().or(of_entry).unwrap_or_else(|| self.cluster.clone()),
            is_producer: self.group.is_none(),
            offsets: self.node(&path::migration_offsets(&self.topic), CutoverOffsets::parse),
            history: self.node(&path::migration_history(&self.topic), History::parse),
            record,
        }
    }

    fn node<T>(&self, at: &str, parse: fn(&str, &[u8]) -> Result<Option<T>, MetaError>) -> Option<T> {
        parse(at, self.nodes.get(at)?.as_bytes()).ok()?
    }

    pub(in crate::migration) fn to_value(&self) -> Value {
        let nodes = self.nodes.iter().map(|(at, data)| (at.clone(), data.as_str().into()));
        object!({
            "topic": self.topic.as_str(),
            "group": self.group.as_ref().map(GroupName::as_str),
            "cluster": self.cluster.as_str(),
            "disagreement": self.disagreement.as_str(),
            "nodes": Value::Object(nodes.collect()),
        })
    }

    pub(in crate::migration) fn read(value: &Value) -> Option<Self> {
        let text = |field| value.get(field)?.as_str();
        let nodes = value.get("nodes").and_then(Value::as_object).into_iter().flatten();
        Some(Self {
            topic: TopicName::new(text("topic")?).ok()?,
            group: text("group").map(GroupName::new).transpose().ok()?,
            cluster: ClusterName::new(text("cluster")?).ok()?,
            disagreement: text("disagreement")?.to_owned(),
            nodes: nodes.filter_map(|(at, data)| Some((at.clone(), data.as_str()?.to_owned()))).collect(),
        })
    }
}
