//! The topic entry, `/zms/topic/<topic>`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    document::{Document, Format, Key},
    error::MetaError,
    gray_release::{self, GrayRelease, cluster_name},
    java::JavaFault,
    warning::MetaWarning,
};
use crate::metadata::name::ClusterName;

const CLUSTER: Key = Key { properties: "clusterName", json: &["cluster"] };
const TYPE: Key = Key { properties: "type", json: &["type"] };
pub(super) const STATISTICS: Key = Key { properties: "statisticsLogger", json: &["statisticsLogger"] };
pub(super) const STANDBY: Key = Key { properties: "standbyCluster", json: &["standbyCluster"] };
pub(super) const PRODUCER: Key = Key { properties: "producer.", json: &["producer"] };

pub(super) const KEYS: &[Key] =
    &[CLUSTER, STANDBY, STATISTICS, PRODUCER, gray_release::ADDRESSES, gray_release::CLUSTER];
/// The keys that ZMS's console writes, with their defaults.
const ZMS_KEYS: &[(Key, &str)] =
    &[(CLUSTER, ""), (TYPE, "topic"), (gray_release::ADDRESSES, ""), (gray_release::CLUSTER, "")];

/// Where a topic's clients send their statistics.
#[derive(Debug, Clone, PartialEq, Eq, Default, Hash)]
pub enum StatisticsLogger {
    /// To a statistics topic.
    #[default]
    Message,
    /// To a log.
    Disk,
    /// Any other value, which is treated like [`StatisticsLogger::Message`].
    Other(String),
}

impl StatisticsLogger {
    fn from_text(text: Option<&str>) -> Self {
        match text {
            None => Self::Message,
            Some(text) if text.eq_ignore_ascii_case("message") => Self::Message,
            Some(text) if text.eq_ignore_ascii_case("disk") => Self::Disk,
            Some(text) => Self::Other(text.to_owned()),
        }
    }

    /// Returns the name used in the registry.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Message => "message",
            Self::Disk => "disk",
            Self::Other(text) => text,
        }
    }
}

/// A topic entry. [`encode`](Self::encode) writes changed fields and preserves the rest of the node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TopicMeta {
    /// The cluster that hosts the topic.
    pub cluster: ClusterName,
    /// The gray release, if any.
    pub gate: Option<GrayRelease>,
    /// The cluster that a controller fails the topic over to. Routing does not depend on it, so an invalid value counts as
    /// none.
    pub standby: Option<ClusterName>,
    /// Where clients send their statistics.
    pub statistics: StatisticsLogger,
    /// Producer overrides such as `profile` and `linger`, not yet validated. In `.properties` format their keys start
    /// with `producer.`, and Java clients ignore them.
    pub producer: BTreeMap<String, String>,
    document: Document,
}

impl TopicMeta {
    /// Creates an entry for a new topic.
    pub fn new(path: &str, format: Format, cluster: ClusterName) -> Self {
        let mut document = Document::new(path, format);
        document.complete_for_java(ZMS_KEYS);
        document.set_text(&CLUSTER, Some(cluster.as_str()));
        let (statistics, producer) = (StatisticsLogger::default(), BTreeMap::new());
        Self { cluster, gate: None, standby: None, statistics, producer, document }
    }

    /// Parses a node's data. Returns `None` if the node is empty.
    ///
    /// # Errors
    /// [`MetaError`] with the path and field.
    pub fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        Document::parse(path, data)?.map(Self::read).transpose()
    }

    fn read(document: Document) -> Result<Self, MetaError> {
        document.check_schema()?;
        let cluster = cluster_name(&document, &CLUSTER)?;
        Ok(Self {
            cluster: cluster.ok_or_else(|| document.missing(&CLUSTER, "the name of the topic's cluster"))?,
            gate: GrayRelease::read(&document)?,
            standby: standby(&document),
            statistics: StatisticsLogger::from_text(document.text(&STATISTICS)?.as_deref()),
            producer: document.table(&PRODUCER)?,
            document,
        })
    }

    /// Encodes the entry in its original format, including unknown fields.
    pub fn encode(&self) -> Bytes {
        self.written_to(self.document.clone()).encode()
    }

    /// Returns the entry in `format`, including unknown fields. `.properties` text gets every key that ZMS writes.
    ///
    /// # Errors
    /// [`MetaError::Invalid`] if an unknown field has a name that `format` interprets.
    pub fn converted(&self, format: Format) -> Result<Self, MetaError> {
        let mut document = self.document.converted(format, KEYS)?;
        gray_release::copy(&self.document, &mut document)?;
        let mut document = self.written_to(document);
        document.complete_for_java(ZMS_KEYS);
        Self::read(document)
    }

    /// Returns the reason why ZMS's Java client cannot use this entry, if there is one.
    pub fn java_fault(&self) -> Option<JavaFault> {
        self.written_to(self.document.clone()).java_fault(&[CLUSTER, gray_release::CLUSTER])
    }

    fn written_to(&self, mut document: Document) -> Document {
        document.set_text(&CLUSTER, Some(self.cluster.as_str()));
        GrayRelease::write(self.gate.as_ref(), &mut document);
        if standby(&document) != self.standby {
            document.set_text(&STANDBY, self.standby.as_ref().map(ClusterName::as_str));
        }
        let found = document.text(&STATISTICS).ok().flatten();
        if StatisticsLogger::from_text(found.as_deref()) != self.statistics {
            document.set_text(&STATISTICS, Some(self.statistics.as_str()));
        }
        document.set_table(&PRODUCER, &self.producer);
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
}

fn standby(document: &Document) -> Option<ClusterName> {
    cluster_name(document, &STANDBY).ok().flatten()
}
