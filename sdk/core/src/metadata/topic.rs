//! The node of a topic: `/zms/topic/<topic>`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    Document, Format, GrayRelease, JavaFault, Key, MetaError, MetaWarning,
    gate::{self, cluster_name},
};
use crate::metadata::name::ClusterName;

const CLUSTER: Key = Key { properties: "clusterName", json: &["cluster"] };
const TYPE: Key = Key { properties: "type", json: &["type"] };
pub(super) const STATISTICS: Key = Key { properties: "statisticsLogger", json: &["statisticsLogger"] };
pub(super) const PRODUCER: Key = Key { properties: "producer.", json: &["producer"] };

pub(super) const KEYS: &[Key] = &[CLUSTER, STATISTICS, PRODUCER, gate::ADDRESSES, gate::CLUSTER];
/// The keys that ZMS's console writes, with their defaults.
const ZMS_KEYS: &[(Key, &str)] =
    &[(CLUSTER, ""), (TYPE, "topic"), (gate::ADDRESSES, ""), (gate::CLUSTER, "")];

/// Where a topic's clients send their statistics.
#[derive(Debug, Clone, PartialEq, Eq, Default, Hash)]
pub enum StatisticsLogger {
    /// To a statistics topic.
    #[default]
    Message,
    /// To a log.
    Disk,
    /// Anything else, as found; to be treated like [`StatisticsLogger::Message`].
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

    /// The setting as the registry spells it.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Message => "message",
            Self::Disk => "disk",
            Self::Other(text) => text,
        }
    }
}

/// The node of a topic. Change its fields and [`encode`](Self::encode) it: all else in the node stays.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TopicMeta {
    /// The cluster that the topic lives on.
    pub cluster: ClusterName,
    /// Gray release.
    pub gate: Option<GrayRelease>,
    /// Where clients send their statistics.
    pub statistics: StatisticsLogger,
    /// Producer overrides (`profile`, `linger`, …), text as found, not yet checked. In `.properties` text their keys
    /// begin with `producer.`; Java services pass over those.
    pub producer: BTreeMap<String, String>,
    document: Document,
}

impl TopicMeta {
    /// A topic for a node to be created.
    pub fn new(path: &str, format: Format, cluster: ClusterName) -> Self {
        let mut document = Document::new(path, format);
        document.complete_for_java(ZMS_KEYS);
        document.set_text(&CLUSTER, Some(cluster.as_str()));
        let (statistics, producer) = (StatisticsLogger::default(), BTreeMap::new());
        Self { cluster, gate: None, statistics, producer, document }
    }

    /// Reads a node's data; `None` if it is empty: created and not yet filled.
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
            statistics: StatisticsLogger::from_text(document.text(&STATISTICS)?.as_deref()),
            producer: document.table(&PRODUCER)?,
            document,
        })
    }

    /// The data to write: in the format of the node, with every field that is not known here.
    pub fn encode(&self) -> Bytes {
        self.written_to(self.document.clone()).encode()
    }

    /// Returns the entry in `format`, including unknown fields. `.properties` text gets every key that ZMS writes.
    ///
    /// # Errors
    /// [`MetaError::Invalid`] if an unknown field has a name that `format` interprets.
    pub fn converted(&self, format: Format) -> Result<Self, MetaError> {
        let mut document = self.document.converted(format, KEYS)?;
        gate::copy(&self.document, &mut document)?;
        let mut document = self.written_to(document);
        document.complete_for_java(ZMS_KEYS);
        Self::read(document)
    }

    /// Returns the reason why ZMS's Java client cannot use this entry, if there is one.
    pub fn java_fault(&self) -> Option<JavaFault> {
        self.written_to(self.document.clone()).java_fault(&[CLUSTER, gate::CLUSTER])
    }

    fn written_to(&self, mut document: Document) -> Document {
        document.set_text(&CLUSTER, Some(self.cluster.as_str()));
        GrayRelease::write(self.gate.as_ref(), &mut document);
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

    /// The node's format.
    pub fn format(&self) -> Format {
        self.document.format()
    }
}
