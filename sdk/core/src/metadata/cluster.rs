//! The cluster entry, `/zms/cluster/<cluster>`.

use std::{collections::BTreeMap, fmt, time::Duration};

use bytes::Bytes;

use super::{
    document::{Document, Format, Key},
    error::MetaError,
    java::{self, JavaFault},
    pool::PoolSettings,
    warning::MetaWarning,
};

const BOOTSTRAP: Key = Key { properties: "bootAddr", json: &["bootstrap"] };
const BROKER: Key = Key { properties: "brokerType", json: &["broker"] };
pub(super) const KAFKA_ID: Key = Key { properties: "clusterId", json: &["clusterId"] };
pub(super) const PROPERTIES: Key = Key { properties: "properties.", json: &["properties"] };
pub(super) const PRODUCER_EXPIRATION: Key =
    Key { properties: "producerExpirationMs", json: &["producerExpirationMs"] };
pub(super) const SERVER_IPS: Key = Key { properties: "serverIps", json: &["serverIps"] };

pub(super) const KEYS: &[Key] = &[BOOTSTRAP, BROKER, KAFKA_ID, PROPERTIES];
/// The keys that ZMS's console writes, with their defaults.
const ZMS_KEYS: &[(Key, &str)] = &[(BOOTSTRAP, ""), (BROKER, "kafka"), (SERVER_IPS, "")];

/// The type of broker that a cluster runs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum BrokerKind {
    /// Apache Kafka or a compatible broker. This is the default if the entry names no type.
    #[default]
    Kafka,
    /// Apache `RocketMQ`. Its engine needs the SDK's feature `rocketmq`.
    RocketMq,
    /// Any other type, as written in the entry.
    Other(String),
}

impl BrokerKind {
    fn from_text(text: Option<&str>) -> Self {
        match text {
            None => Self::Kafka,
            Some(text) if text.eq_ignore_ascii_case("kafka") => Self::Kafka,
            Some(text) if text.eq_ignore_ascii_case("rocketmq") => Self::RocketMq,
            Some(text) => Self::Other(text.to_owned()),
        }
    }

    /// Returns the name used in the registry.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Kafka => "kafka",
            Self::RocketMq => "rocketmq",
            Self::Other(text) => text,
        }
    }
}

impl fmt::Display for BrokerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A cluster entry. [`encode`](Self::encode) writes changed fields and preserves the rest of the node.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterMeta {
    /// The bootstrap servers, as comma-separated `host:port` pairs; for `RocketMQ`, the name servers, which semicolons may
    /// separate too. Empty if the entry has none.
    pub bootstrap: String,
    /// The broker type.
    pub broker: BrokerKind,
    /// The expected Kafka cluster ID (`clusterId`), if any.
    pub kafka_id: Option<String>,
    /// librdkafka properties, not yet checked against the allow-list. In `.properties` format their keys start with
    /// `properties.`, and Java clients ignore them.
    pub properties: BTreeMap<String, String>,
    document: Document,
}

impl ClusterMeta {
    /// Creates an entry for a new Kafka cluster.
    pub fn new(path: &str, format: Format, bootstrap: impl Into<String>) -> Self {
        let mut document = Document::new(path, format);
        document.complete_for_java(ZMS_KEYS);
        document.set_text(&BROKER, Some(BrokerKind::Kafka.as_str()));
        Self {
            bootstrap: bootstrap.into(),
            broker: BrokerKind::Kafka,
            kafka_id: None,
            properties: BTreeMap::new(),
            document,
        }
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
        Ok(Self {
            bootstrap: document.text(&BOOTSTRAP)?.unwrap_or_default(),
            broker: BrokerKind::from_text(document.text(&BROKER)?.as_deref()),
            kafka_id: document.text(&KAFKA_ID)?,
            properties: document.table(&PROPERTIES)?,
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
        let mut document = self.written_to(self.document.converted(format, KEYS)?);
        document.set_text(&BOOTSTRAP, Some(&*self.written_bootstrap(format)).filter(|text| !text.is_empty()));
        document.complete_for_java(ZMS_KEYS);
        Self::read(document)
    }

    /// Returns the reason why ZMS's Java client cannot use this entry, if there is one.
    pub fn java_fault(&self) -> Option<JavaFault> {
        let document = self.written_to(self.document.clone());
        if let Some(fault) = document.java_fault(&[BROKER]) {
            return Some(fault);
        }
        if document.java_value(&BROKER).is_none_or(|kind| kind.is_empty()) {
            return Some(JavaFault::Key(BROKER.properties));
        }
        let servers = document.java_value(&BOOTSTRAP).unwrap_or_default();
        (servers.trim() != self.written_bootstrap(Format::Properties))
            .then_some(JavaFault::Key(BOOTSTRAP.properties))
    }

    fn written_to(&self, mut document: Document) -> Document {
        if document.text(&BOOTSTRAP).ok().flatten().unwrap_or_default() != self.bootstrap.trim() {
            let servers = self.written_bootstrap(document.format());
            document.set_text(&BOOTSTRAP, Some(&*servers).filter(|text| !text.is_empty()));
        }
        let found = document.text(&BROKER).ok().flatten();
        if BrokerKind::from_text(found.as_deref()) != self.broker {
            document.set_text(&BROKER, Some(self.broker.as_str()));
        }
        document.set_text(&KAFKA_ID, self.kafka_id.as_deref());
        document.set_table(&PROPERTIES, &self.properties);
        document
    }

    fn written_bootstrap(&self, format: Format) -> String {
        match (format, &self.broker) {
            (Format::Properties, BrokerKind::Kafka) => java::bootstrap(self.bootstrap.trim()),
            // The Java client separates name servers by semicolons.
            (Format::Properties, BrokerKind::RocketMq) => {
                let servers = self.bootstrap.split(|it: char| matches!(it, ',' | ';') || it.is_whitespace());
                servers.filter(|server| !server.is_empty()).collect::<Vec<_>>().join(";")
            }
            _ => self.bootstrap.trim().to_owned(),
        }
    }

    /// Returns `serverIps`: the address of the Kafka cluster's own `ZooKeeper`, where ZMS's console reads topic settings.
    pub fn server_ips(&self) -> Option<String> {
        self.document.text(&SERVER_IPS).ok().flatten()
    }

    /// Sets [`server_ips`](Self::server_ips). An empty address removes it.
    pub fn set_server_ips(&mut self, address: &str) {
        self.document.set_text(&SERVER_IPS, Some(address.trim()).filter(|text| !text.is_empty()));
    }

    /// Returns how soon the brokers forget an idle producer, if the entry has that. An invalid value counts
    /// as zero, which is the safe choice.
    pub fn producer_expiration(&self) -> Option<Duration> {
        let text = self.document.text(&PRODUCER_EXPIRATION).transpose()?;
        Some(Duration::from_millis(text.ok().and_then(|text| text.parse().ok()).unwrap_or(0)))
    }

    /// Sets [`producer_expiration`](Self::producer_expiration).
    pub fn set_producer_expiration(&mut self, expiration: Option<Duration>) {
        let text = expiration.map(|it| it.as_millis().to_string());
        self.document.set_text(&PRODUCER_EXPIRATION, text.as_deref());
    }

    /// Returns the cluster's pool and its limits there.
    ///
    /// # Errors
    /// [`MetaError`] with the path and field.
    pub fn pool_settings(&self) -> Result<PoolSettings, MetaError> {
        PoolSettings::read(&self.document)
    }

    /// Sets [`pool_settings`](Self::pool_settings).
    pub fn set_pool_settings(&mut self, settings: &PoolSettings) {
        settings.write(&mut self.document);
    }

    /// Returns `true` if Java clients must be assumed even when none is registered: they can use the entry, and it has
    /// every key that ZMS writes. An entry from version 0.1.0 lacks `serverIps`.
    pub fn expects_java_clients(&self) -> bool {
        self.document.java_value(&SERVER_IPS).is_some() && self.java_fault().is_none()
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

impl fmt::Debug for ClusterMeta {
    /// Omits property values, which may contain plain-text secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterMeta")
            .field("bootstrap", &self.bootstrap)
            .field("broker", &self.broker)
            .field("kafka_id", &self.kafka_id)
            .field("properties", &self.properties.keys().collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}
