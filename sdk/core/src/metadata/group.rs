//! The consumer group entry, `/zms/consumergroup/<group>`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    document::{Document, Format, Key},
    error::MetaError,
    gray_release::{self, GrayRelease, cluster_name},
    group_topics::{self, TopicList},
    java::JavaFault,
    warning::MetaWarning,
};
use crate::metadata::{
    consume_from::ConsumeFrom,
    name::{ClusterName, TopicName},
};

pub(super) const CLUSTER: Key = Key { properties: "clusterName", json: &["cluster"] };
const TYPE: Key = Key { properties: "type", json: &["type"] };
pub(super) const TOPIC: Key = Key { properties: "bindingTopic", json: &["topic"] };
const BROADCAST: Key = Key { properties: "broadcast", json: &["broadcast"] };
const CONSUME_FROM: Key = Key { properties: "consumeFrom", json: &["consumeFrom"] };
const SUSPEND: Key = Key { properties: "suspend", json: &["suspend"] };
pub(super) const CONSUMER: Key = Key { properties: "consumer.", json: &["consumer"] };
pub(super) const RETRY_TOPIC: Key = Key { properties: "retryTopic", json: &["retryTopic"] };
pub(super) const DEAD_LETTER_TOPIC: Key = Key { properties: "deadLetterTopic", json: &["deadLetterTopic"] };

pub(super) const KEYS: &[Key] = &[
    CLUSTER,
    TOPIC,
    BROADCAST,
    CONSUME_FROM,
    SUSPEND,
    CONSUMER,
    RETRY_TOPIC,
    DEAD_LETTER_TOPIC,
    group_topics::TOPIC_CLUSTERS,
    gray_release::ADDRESSES,
    gray_release::CLUSTER,
];
/// The keys that ZMS's console writes, with their defaults.
const ZMS_KEYS: &[(Key, &str)] = &[
    (CLUSTER, ""),
    (TYPE, "consumergroup"),
    (TOPIC, ""),
    (BROADCAST, "false"),
    (CONSUME_FROM, "earliest"),
    (SUSPEND, "false"),
    (gray_release::ADDRESSES, ""),
    (gray_release::CLUSTER, ""),
];

/// A consumer group entry. [`encode`](Self::encode) writes changed fields and preserves the rest of the node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GroupMeta {
    /// The cluster that the group reads from.
    pub cluster: ClusterName,
    /// The group's topic, or the first of [`topic_names`](Self::topic_names). Assigning another name replaces them all.
    pub topic: TopicName,
    /// The gray release, if any.
    pub gate: Option<GrayRelease>,
    /// Whether every member receives every message.
    pub broadcast: bool,
    /// Where the group starts without a committed offset. ZMS's Java client supports only `earliest` and `latest`.
    pub consume_from: ConsumeFrom,
    /// Whether consumption is suspended.
    pub suspend: bool,
    /// Consumer overrides, not yet validated. In `.properties` format their keys start with `consumer.`, and Java
    /// clients ignore them.
    pub consumer: BTreeMap<String, String>,
    /// The topic that holds the group's waiting retries. A group of the same name reads it. Routing does not
    /// depend on it, so an invalid value counts as none.
    pub retry_topic: Option<TopicName>,
    /// The topic that takes the group's dead letters, unless a member's retry policy names another. An
    /// invalid value counts as none.
    pub dead_letter_topic: Option<TopicName>,
    pub(super) list: Option<TopicList>,
    document: Document,
}

impl GroupMeta {
    /// Creates an entry for a new group.
    pub fn new(path: &str, format: Format, topic: TopicName, cluster: ClusterName) -> Self {
        let mut document = Document::new(path, format);
        document.complete_for_java(ZMS_KEYS);
        document.set_text(&TOPIC, Some(topic.as_str()));
        document.set_text(&CLUSTER, Some(cluster.as_str()));
        document.set_text(&CONSUME_FROM, Some("earliest"));
        Self {
            cluster,
            topic,
            gate: None,
            broadcast: false,
            consume_from: ConsumeFrom::Earliest,
            suspend: false,
            consumer: BTreeMap::new(),
            retry_topic: None,
            dead_letter_topic: None,
            list: None,
            document,
        }
    }

    /// Parses the node of a group that has one topic. Returns `None` if the node is empty.
    ///
    /// # Errors
    /// [`MetaError`] with the path and field, including for a list of topics.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        Document::parse(path, data)?.map(|document| Self::read(document, false)).transpose()
    }

    /// Like [`parse`](Self::parse), and also accepts a JSON entry with several topics. The fields `topic` and `cluster`
    /// then describe the first one, and [`per_topic`](Self::per_topic) returns all.
    ///
    /// # Errors
    /// [`MetaError`] with the path and field.
    pub fn parse_entry(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        Document::parse(path, data)?.map(|document| Self::read(document, true)).transpose()
    }

    /// Returns the topics that a group's node names, even if there are several or other fields are invalid. Returns
    /// `None` if the field cannot be read.
    pub fn topics(path: &str, data: &[u8]) -> Option<Vec<String>> {
        let document = Document::parse(path, data).ok()??;
        let topics = document.text(&TOPIC).ok()??;
        Some(topics.split(',').map(|topic| topic.trim().to_owned()).collect())
    }

    fn read(document: Document, allows_list: bool) -> Result<Self, MetaError> {
        document.check_schema()?;
        let topics = group_topics::read_names(&document, allows_list)?;
        let cluster = cluster_name(&document, &CLUSTER)?;
        let consume_from = document.parsed(&CONSUME_FROM, ConsumeFrom::ACCEPTED, |text| text.parse().ok())?;
        let cluster = cluster.ok_or_else(|| document.missing(&CLUSTER, "the name of the group's cluster"))?;
        let topics = topics.ok_or_else(|| document.missing(&TOPIC, "the name of the group's topic"))?;
        let bindings = group_topics::read(&document, topics, &cluster)?;
        let mut entry = Self {
            cluster,
            topic: bindings[0].0.clone(),
            gate: GrayRelease::read(&document)?,
            broadcast: document.flag(&BROADCAST)?,
            consume_from: consume_from.unwrap_or_default(),
            suspend: document.flag(&SUSPEND)?,
            consumer: document.table(&CONSUMER)?,
            retry_topic: linked_topic(&document, &RETRY_TOPIC),
            dead_letter_topic: linked_topic(&document, &DEAD_LETTER_TOPIC),
            list: None,
            document,
        };
        entry.bind(bindings);
        Ok(entry)
    }

    /// Encodes the entry in its original format, including unknown fields.
    pub fn encode(&self) -> Bytes {
        self.written_to(self.document.clone()).encode()
    }

    /// Returns the entry in `format`, including unknown fields. `.properties` text gets every key that ZMS writes.
    ///
    /// # Errors
    /// [`MetaError::Invalid`] if an unknown field has a name that `format` interprets, or if `format` cannot hold
    /// several topics.
    pub fn converted(&self, format: Format) -> Result<Self, MetaError> {
        let mut document = self.document.converted(format, KEYS)?;
        gray_release::copy(&self.document, &mut document)?;
        let mut document = self.written_to(document);
        document.complete_for_java(ZMS_KEYS);
        Self::read(document, true)
    }

    /// Returns the reason why ZMS's Java client cannot use this entry, if there is one.
    pub fn java_fault(&self) -> Option<JavaFault> {
        self.written_to(self.document.clone()).java_fault(&[CLUSTER, TOPIC, gray_release::CLUSTER])
    }

    fn written_to(&self, mut document: Document) -> Document {
        group_topics::write(&self.bindings(), &mut document);
        GrayRelease::write(self.gate.as_ref(), &mut document);
        document.set_flag(&BROADCAST, self.broadcast);
        document.set_flag(&SUSPEND, self.suspend);
        let found: Option<ConsumeFrom> =
            document.parsed(&CONSUME_FROM, "", |text| text.parse().ok()).ok().flatten();
        if found.unwrap_or_default() != self.consume_from {
            document.set_text(&CONSUME_FROM, Some(&self.consume_from.to_string()));
        }
        document.set_table(&CONSUMER, &self.consumer);
        for (key, topic) in [(RETRY_TOPIC, &self.retry_topic), (DEAD_LETTER_TOPIC, &self.dead_letter_topic)] {
            if linked_topic(&document, &key) != *topic {
                document.set_text(&key, topic.as_ref().map(TopicName::as_str));
            }
        }
        document
    }

    /// Returns likely mistakes in the node as it was read.
    pub fn warnings(&self) -> Vec<MetaWarning> {
        self.document.warnings(KEYS)
    }

    /// Returns the node's format.
    pub fn format(&self) -> Format {
        self.document.format()
    }

    /// Returns the retry topic and the dead-letter topic among the fields that version 0.1.2 exports as
    /// unknown.
    pub fn links_of_fields(path: &str, fields: &str) -> [Option<TopicName>; 2] {
        let document = Document::parse(path, fields.as_bytes()).ok().flatten();
        [RETRY_TOPIC, DEAD_LETTER_TOPIC].map(|key| linked_topic(document.as_ref()?, &key))
    }
}

fn linked_topic(document: &Document, key: &Key) -> Option<TopicName> {
    TopicName::new(document.text(key).ok()??).ok()
}
