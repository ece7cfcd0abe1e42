//! The topics of a group that has several, and the cluster from which it reads each.
//!
//! `topic` is a comma-separated list. A migration switches the group for one topic at a time, so
//! `topicClusters` lists the topics that are not on `cluster`.

use std::collections::BTreeMap;

use super::{
    document::{Document, Format, Key},
    error::{MetaError, shown},
    group::{CLUSTER, GroupMeta, TOPIC},
};
use crate::metadata::name::{ClusterName, TopicName};

pub(super) const TOPIC_CLUSTERS: Key = Key { properties: "topicClusters.", json: &["topicClusters"] };

/// Each topic with its cluster, in the order of the entry. Never empty.
pub(super) type Bindings = Vec<(TopicName, ClusterName)>;

/// The topics of a group that has at least two.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct TopicList {
    bindings: Bindings,
    /// The binding that the public fields describe, if they do not stand for the whole group.
    view: Option<usize>,
}

impl GroupMeta {
    /// Returns all topics of the group, in the order of its entry.
    pub fn topic_names(&self) -> Vec<TopicName> {
        let Some(list) = self.current_list() else { return vec![self.topic.clone()] };
        list.bindings.iter().map(|(topic, _)| topic.clone()).collect()
    }

    /// Returns `true` if the group has more than one topic.
    pub fn has_several_topics(&self) -> bool {
        self.current_list().is_some()
    }

    /// Replaces the group's topics. Repeated names count once, and an empty list changes nothing. Only a JSON entry can
    /// hold more than one.
    pub fn set_topics(&mut self, topics: &[TopicName]) {
        let before = self.bindings();
        let mut bindings = Bindings::new();
        for topic in topics {
            if bindings.iter().all(|(added, _)| added != topic) {
                let known = before.iter().find(|(known, _)| known == topic);
                bindings.push((topic.clone(), known.map_or(&self.cluster, |(_, cluster)| cluster).clone()));
            }
        }
        self.bind(bindings);
    }

    /// Points the group at `cluster` for all of its topics.
    pub fn set_cluster(&mut self, cluster: &ClusterName) {
        self.bind(self.topic_names().into_iter().map(|topic| (topic, cluster.clone())).collect());
    }

    /// Returns the entry as it applies to `topic`, or `None` if the group does not consume that topic.
    ///
    /// `topic` and `cluster` of the result describe that topic. Changing its `cluster` switches only that topic, and
    /// [`encode`](Self::encode) still writes the whole entry.
    pub fn for_topic(&self, topic: &TopicName) -> Option<Self> {
        let bindings = self.bindings();
        let index = bindings.iter().position(|(name, _)| name == topic)?;
        let mut view = self.clone();
        (view.topic, view.cluster) = bindings[index].clone();
        view.list = (bindings.len() > 1).then_some(TopicList { bindings, view: Some(index) });
        Some(view)
    }

    /// Returns [`for_topic`](Self::for_topic) of every topic.
    pub fn per_topic(&self) -> Vec<Self> {
        self.topic_names().iter().filter_map(|topic| self.for_topic(topic)).collect()
    }

    /// Returns the cluster of each topic, in the order of [`topic_names`](Self::topic_names). They differ while the topics
    /// migrate.
    pub fn topic_clusters(&self) -> Vec<&ClusterName> {
        let Some(TopicList { bindings, view }) = self.current_list() else { return vec![&self.cluster] };
        let is_assigned = |index| view.map_or(bindings[0].1 != self.cluster, |view| view == index);
        let clusters = bindings.iter().enumerate();
        clusters
            .map(|(index, (_, cluster))| if is_assigned(index) { &self.cluster } else { cluster })
            .collect()
    }

    pub(super) fn bind(&mut self, bindings: Bindings) {
        let Some(first) = bindings.first() else { return };
        (self.topic, self.cluster) = first.clone();
        self.list = (bindings.len() > 1).then_some(TopicList { bindings, view: None });
    }

    /// Assigning another name to the field `topic` replaces the list.
    fn current_list(&self) -> Option<&TopicList> {
        self.list.as_ref().filter(|list| list.bindings[list.view.unwrap_or(0)].0 == self.topic)
    }

    pub(super) fn bindings(&self) -> Bindings {
        self.topic_names().into_iter().zip(self.topic_clusters().into_iter().cloned()).collect()
    }
}

/// Reads the field `topic`. ZMS's format holds one topic, because its Java client cannot follow a migration of several.
pub(super) fn read_names(
    document: &Document,
    allows_list: bool,
) -> Result<Option<Vec<TopicName>>, MetaError> {
    if !allows_list || document.format() == Format::Properties {
        let one = |text: &str| Some(vec![TopicName::new(text).ok()?]);
        return document.parsed(&TOPIC, "the name of one topic, not a list", one);
    }
    document.parsed(&TOPIC, "the names of different topics, separated by commas", |text| {
        let names = text.split(',').map(|name| TopicName::new(name.trim()).ok());
        let names: Vec<_> = names.collect::<Option<_>>()?;
        names.iter().enumerate().all(|(index, name)| !names[..index].contains(name)).then_some(names)
    })
}

/// Pairs each topic with its cluster.
pub(super) fn read(
    document: &Document,
    topics: Vec<TopicName>,
    cluster: &ClusterName,
) -> Result<Bindings, MetaError> {
    let others = if topics.len() > 1 { document.table(&TOPIC_CLUSTERS)? } else { BTreeMap::new() };
    let bind = |topic: TopicName| {
        let Some(other) = others.get(topic.as_str()) else { return Ok((topic, cluster.clone())) };
        let field = format!("{}{topic}", TOPIC_CLUSTERS.properties);
        let invalid = |_| document.invalid_field(&field, &shown(other), "the name of a cluster");
        Ok((topic, ClusterName::new(other).map_err(invalid)?))
    };
    topics.into_iter().map(bind).collect()
}

/// Writes the topics and their clusters. `cluster` keeps its value until the last topic has left it.
pub(super) fn write(bindings: &Bindings, document: &mut Document) {
    let stored = document.text(&CLUSTER).ok().flatten();
    let staying = bindings.iter().find(|(_, cluster)| Some(cluster.as_str()) == stored.as_deref());
    let (_, common) = staying.unwrap_or(&bindings[0]);
    document.set_text(&CLUSTER, Some(common.as_str()));
    let stored = read_names(document, true).ok().flatten().unwrap_or_default();
    if !stored.iter().eq(bindings.iter().map(|(topic, _)| topic)) {
        let names: Vec<_> = bindings.iter().map(|(topic, _)| topic.as_str()).collect();
        document.set_text(&TOPIC, Some(&names.join(",")));
    }
    if document.format() == Format::Json {
        let others = bindings.iter().filter(|(_, cluster)| cluster != common);
        let others = others.map(|(topic, cluster)| (topic.to_string(), cluster.to_string()));
        document.set_table(&TOPIC_CLUSTERS, &others.collect());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON_A: &str = r#"{"schema":1,"topic":"orders, payments","cluster":"a","owner":"x"}"#;

    fn parse(data: impl AsRef<[u8]>) -> GroupMeta {
        GroupMeta::parse_entry("/g", data.as_ref()).unwrap().unwrap()
    }

    fn switched(entry: &GroupMeta, topic: &str, cluster: &str) -> GroupMeta {
        let mut view = entry.for_topic(&topic.parse().unwrap()).unwrap();
        view.cluster = cluster.parse().unwrap();
        parse(view.encode())
    }

    fn described(entry: &GroupMeta) -> Vec<String> {
        entry.per_topic().iter().map(|view| format!("{}@{}", view.topic, view.cluster)).collect()
    }

    #[test]
    fn topics_switch_one_at_a_time_and_the_entry_ends_with_one_cluster() {
        for [first, second] in [["orders", "payments"], ["payments", "orders"]] {
            let half = switched(&parse(ON_A), first, "b");
            let expected = ON_A.replace('}', &format!(r#","topicClusters":{{"{first}":"b"}}}}"#));
            assert_eq!(half.encode(), expected);
            assert!(half.per_topic().iter().all(|view| view.encode() == expected));
            assert_eq!(switched(&half, second, "b").encode(), ON_A.replace(r#""a""#, r#""b""#));
            assert_eq!(switched(&half, first, "a").encode(), ON_A);
        }
    }

    #[test]
    fn edits_of_the_whole_entry_keep_or_replace_each_cluster() {
        let half = switched(&parse(ON_A), "payments", "b");
        let edited = |edit: fn(&mut GroupMeta)| {
            let mut entry = half.clone();
            edit(&mut entry);
            described(&parse(entry.encode()))
        };
        assert_eq!(edited(|it| it.suspend = true), ["orders@a", "payments@b"]);
        assert_eq!(edited(|it| it.cluster = "c".parse().unwrap()), ["orders@c", "payments@c"]);
        assert_eq!(edited(|it| it.set_cluster(&"a".parse().unwrap())), ["orders@a", "payments@a"]);
        assert_eq!(edited(|it| it.topic = "refunds".parse().unwrap()), ["refunds@a"]);
        assert_eq!(
            edited(|it| it.set_topics(&["payments"; 2].map(|it| it.parse().unwrap()))),
            ["payments@b"]
        );
    }

    #[test]
    fn a_list_is_rejected_where_one_topic_is_expected() {
        assert!(GroupMeta::parse("/g", ON_A.as_bytes()).is_err());
        assert!(GroupMeta::parse_entry("/g", b"clusterName=a\nbindingTopic=orders,payments").is_err());
        assert!(parse(ON_A).converted(Format::Properties).is_err());
        for list in ["orders,", "orders,orders", "orders,a b"] {
            let data = ON_A.replace("orders, payments", list);
            assert!(GroupMeta::parse_entry("/g", data.as_bytes()).is_err(), "{list}");
        }
    }
}
