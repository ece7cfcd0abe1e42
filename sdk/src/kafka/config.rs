//! From specs to librdkafka's configuration.

use std::str::FromStr;

use rdkafka::{
    ClientConfig,
    client::ClientContext,
    config::{FromClientConfigAndContext, RDKafkaLogLevel},
    error::KafkaError,
};
use zms_core::metadata::{ClusterSpec, property::combination::FETCH_OVERHEAD};

use super::{connection::ConnectionMonitor, features, ffi::base_config};
use crate::{
    config::secret,
    engine::{ConsumerSpec, OpenError, ProducerSpec},
};

/// How long a fetcher rests that finds its queue full. librdkafka's default of 1 s makes it stand still with every
/// full queue, however fast the queue is emptied.
const QUEUE_BACKOFF: (&str, &str) = ("fetch.queue.backoff.ms", "10");

/// What a partition's queue holds when its fetcher rests; one more fetch may be under way then. Each partition has a
/// queue of its own, and the library's limits, 64 MiB and 100,000 messages, are meant for one queue of all. A message
/// fetched ahead costs some 500 bytes beside its own, so that the number counts for small ones. The size is also the
/// limit of a broker's answer to one fetch, unless that is set apart.
const QUEUE_LIMITS: [(&str, &str); 2] =
    [("queued.max.messages.kbytes", "4096"), ("queued.min.messages", "10000")];
/// How long a broker may keep a fetch that finds nothing. There is one fetch at a time for each broker, so that one sent
/// while the busy partitions' queues were full, for idle partitions alone, keeps the busy ones waiting for that long. With
/// the library's 500 ms their queues ran dry meanwhile.
const FETCH_WAIT: (&str, &str) = ("fetch.wait.max.ms", "100");

/// Hash of keys as in Java's client, so that both put a key on the same partition.
const PARTITIONER: (&str, &str) = ("partitioner", "murmur2_random");
/// How long a new client waits for a topic that its cluster does not know. The library's own limit, 30 s, is not below
/// the delivery timeout, so that a message to a missing topic would end as one that just took too long.
const UNKNOWN_TOPIC_TIMEOUT: (&str, &str) = ("topic.metadata.propagation.max.ms", "5000");
/// The longest wait between two attempts to connect. With the library's own, 10 s, sends in flight to a dead broker ended
/// up to that much after their delivery timeout, and a broker that came back was not noticed for as long.
const RECONNECT: (&str, &str) = ("reconnect.backoff.max.ms", "2000");
const ASSIGNMENT: (&str, &str) = ("partition.assignment.strategy", "cooperative-sticky");

/// A client's properties, ready to open it. No `Debug`: values may be secrets.
pub(super) struct ClientSettings {
    cluster: String,
    config: ClientConfig,
    /// Properties whose value came from a reference.
    secret: Vec<String>,
}

impl ClientSettings {
    /// For a producer.
    pub(super) fn producer(spec: &ProducerSpec) -> Result<Self, OpenError> {
        let mut settings = Self::new(&spec.cluster);
        for (property, value) in [PARTITIONER, UNKNOWN_TOPIC_TIMEOUT] {
            settings.put(property, value);
        }
        settings.layer(&spec.cluster, &spec.properties)?;
        settings.put("client.id", &spec.client_id);
        Ok(settings)
    }

    /// For a member of a group.
    pub(super) fn consumer(spec: &ConsumerSpec) -> Result<Self, OpenError> {
        let mut settings = Self::new(&spec.cluster);
        for (property, value) in QUEUE_LIMITS.into_iter().chain([QUEUE_BACKOFF, FETCH_WAIT]) {
            settings.put(property, value);
        }
        settings.layer(&spec.cluster, &spec.properties)?;
        settings.default_assignment();
        settings.fit_fetch_size();
        settings.put("client.id", &spec.client_id);
        settings.put("group.id", spec.group.as_str());
        settings.put("enable.auto.commit", "false");
        settings.put("enable.auto.offset.store", "false");
        settings.put("enable.partition.eof", "false");
        // Asked when the log leaves a running reader behind: retention overtook it, or the topic was created again. The
        // library's default leaps to the end, past messages that nobody has handled.
        settings.put("auto.offset.reset", "earliest");
        Ok(settings)
    }

    /// Whether librdkafka knows these properties and takes their values. References are left out: what they stand for may
    /// be there later.
    pub(super) fn check(properties: &[(String, String)]) -> Result<(), String> {
        let mut config = ClientConfig::new();
        for (property, value) in properties.iter().filter(|(_, value)| !secret::is_reference(value)) {
            config.set(property, value);
        }
        let settings = Self { cluster: String::new(), config, secret: Vec::new() };
        let checked = settings.config.create_native_config();
        checked.map(drop).map_err(|error| settings.reason(&error))
    }

    /// For questions: sees the whole log, also what open transactions hold back, and reports only by return values,
    /// because nobody polls such a client for its log lines.
    pub(super) fn admin(cluster: &ClusterSpec) -> Result<Self, OpenError> {
        let mut settings = Self::new(cluster);
        settings.put("client.id", "zms-admin");
        settings.layer(cluster, &[])?;
        settings.put("isolation.level", "read_uncommitted");
        Ok(settings.without_logs())
    }

    /// For a client that reports through return values only.
    pub(super) fn without_logs(mut self) -> Self {
        self.config.set_log_level(RDKafkaLogLevel::Emerg);
        self
    }

    /// Whether the application has to supply an `OAUTHBEARER` token.
    pub(super) fn needs_token(&self) -> bool {
        let is = |property, value| self.value(property).is_some_and(|found: String| found == value);
        is("sasl.mechanisms", "OAUTHBEARER") && !is("sasl.oauthbearer.method", "oidc")
    }

    /// The same under a group's name.
    pub(super) fn for_group(mut self, group: &str) -> Self {
        self.put("group.id", group);
        self.fit_fetch_size();
        self.put("enable.auto.commit", "false");
        self
    }

    /// The same for reading what readers see, with a notice at the end.
    pub(super) fn read_committed(mut self) -> Self {
        self.put("isolation.level", "read_committed");
        self.put("enable.partition.eof", "true");
        self.put("auto.offset.reset", "earliest");
        self
    }

    /// Reports an offset that is out of range as an error.
    pub(super) fn without_offset_reset(mut self) -> Self {
        self.put("auto.offset.reset", "error");
        self
    }

    /// Opens the client.
    pub(super) fn open<C, T>(&self, context: C) -> Result<T, OpenError>
    where
        C: ClientContext,
        T: FromClientConfigAndContext<C>,
    {
        self.config.create_with_context(context).map_err(|error| self.refused(&error))
    }

    /// A property as librdkafka has it, also where nobody set it.
    pub(super) fn value<T: FromStr>(&self, property: &str) -> Option<T> {
        self.config.create_native_config().ok()?.get(property).ok()?.parse().ok()
    }

    /// A monitor for the connections of a client with these settings.
    pub(super) fn monitor(&self) -> ConnectionMonitor {
        ConnectionMonitor::new(self.config.get("security.protocol"), self.config.get("sasl.password"))
    }

    /// Why librdkafka refused.
    fn refused(&self, error: &KafkaError) -> OpenError {
        OpenError::Config { cluster: self.cluster.clone(), reason: self.reason(error) }
    }

    fn reason(&self, error: &KafkaError) -> String {
        let reason = match error {
            KafkaError::ClientConfig(_, text, property, _) if self.may_show(property) => {
                format!("property {property}: {text}")
            }
            KafkaError::ClientConfig(_, _, property, _) => {
                format!("property {property} has an invalid value")
            }
            other => self.without_secrets(other.to_string()),
        };
        match features::missing(error) {
            Some("gssapi") => {
                format!("{reason}; set another sasl.mechanism, or rebuild with the cargo feature `gssapi`")
            }
            Some(feature) => format!("{reason}; rebuild with the cargo feature `{feature}`"),
            None => reason,
        }
    }

    /// Why a client cannot be used, in our own words.
    pub(super) fn unusable(&self, reason: &str) -> OpenError {
        OpenError::Config { cluster: self.cluster.clone(), reason: reason.to_owned() }
    }

    fn new(cluster: &ClusterSpec) -> Self {
        let mut config = base_config();
        config.set_log_level(RDKafkaLogLevel::Info);
        Self { cluster: cluster.name.to_string(), config, secret: Vec::new() }
    }

    pub(super) fn put(&mut self, property: &str, value: &str) {
        self.config.set(property, value);
    }

    /// The cluster's properties, the caller's over them, and what holds for every client.
    fn layer(&mut self, cluster: &ClusterSpec, own: &[(String, String)]) -> Result<(), OpenError> {
        let own = own.iter().map(|(property, value)| (property, value));
        for (property, value) in cluster.properties.iter().chain(own) {
            self.put_resolved(property, value)?;
        }
        self.default_reconnect();
        if self.config.get("debug").is_some() {
            self.config.set_log_level(RDKafkaLogLevel::Debug);
        }
        self.put("bootstrap.servers", &cluster.bootstrap);
        self.put("allow.auto.create.topics", "false");
        Ok(())
    }

    fn put_resolved(&mut self, property: &str, value: &str) -> Result<(), OpenError> {
        let plain = secret::resolve(value).map_err(|unreadable| OpenError::Secret {
            cluster: self.cluster.clone(),
            property: property.to_owned(),
            reference: unreadable.annotated_reference(),
        })?;
        if secret::is_reference(value) {
            self.secret.push(property.to_owned());
        }
        self.put(property, &plain);
        Ok(())
    }

    /// The library refuses a longest wait below the first one, so one that is set stands alone.
    fn default_reconnect(&mut self) {
        if [RECONNECT.0, "reconnect.backoff.ms"].iter().all(|set| self.config.get(set).is_none()) {
            self.put(RECONNECT.0, RECONNECT.1);
        }
    }

    /// librdkafka refuses a `receive.message.max.bytes` below its own default fetch size, so the default is lowered.
    fn fit_fetch_size(&mut self) {
        if self.config.get("fetch.max.bytes").is_some()
            || self.config.get("receive.message.max.bytes").is_none()
        {
            return;
        }
        let number = |property| self.value::<u64>(property).unwrap_or(0);
        let default = number("fetch.max.bytes").min(number("queued.max.messages.kbytes") * 1024);
        let largest = number("receive.message.max.bytes").saturating_sub(FETCH_OVERHEAD);
        if largest < default {
            self.put("fetch.max.bytes", &largest.to_string());
        }
    }

    /// The broker assigns under the consumer protocol; librdkafka then refuses a strategy.
    fn default_assignment(&mut self) {
        let broker_assigns =
            self.config.get("group.protocol").is_some_and(|it| it.eq_ignore_ascii_case("consumer"));
        if !broker_assigns && self.config.get(ASSIGNMENT.0).is_none() {
            self.put(ASSIGNMENT.0, ASSIGNMENT.1);
        }
    }

    /// What librdkafka said up to where it quotes the value of a reference, be it only the beginning of it.
    fn without_secrets(&self, mut text: String) -> String {
        for value in self.secret.iter().filter_map(|property| self.config.get(property)) {
            let beginning: String = value.trim_start().chars().take(16).collect();
            if let Some(at) = text.find(&beginning).filter(|_| !beginning.is_empty()) {
                text.truncate(at);
                text.push_str("(the value of a reference)");
            }
        }
        text
    }

    /// librdkafka quotes the value in its words.
    fn may_show(&self, property: &str) -> bool {
        const SENSITIVE: [&str; 8] =
            ["password", "secret", "token", "key", "pem", "username", "jaas", "oauth"];
        !self.secret.iter().any(|secret| secret == property)
            && !SENSITIVE.iter().any(|word| property.contains(word))
    }
}
