//! Builds librdkafka's configuration from the engine's specs.

use std::{str::FromStr, sync::Arc};

use rdkafka::{ClientConfig, config::RDKafkaLogLevel, error::KafkaError, types::RDKafkaConfRes};
use zms_core::{
    metadata::{
        ClusterSpec,
        name::ClusterName,
        property::{INSTEAD_OF_JAAS, JAAS, alias::canonical, combination::FETCH_OVERHEAD},
    },
    routing::resolve::PRODUCER_EXPIRATION_PROPERTY,
};

use super::{
    connection::ConnectionMonitor,
    features,
    ffi::{Interceptor, Open, base_config, lacks_default_authorities},
    ranges,
    tokens::TokenCache,
};
use crate::{
    config::{client_properties::OWN_PROPERTIES, secret},
    engine::{ConsumerSpec, OpenError, ProducerSpec},
};

/// The fetch backoff when a queue is full. librdkafka's default of 1 s stalls the partition however fast the queue drains.
const QUEUE_BACKOFF: (&str, &str) = ("fetch.queue.backoff.ms", "10");

/// The limit of the queue in which a member's records arrive. Each has about 400 bytes of overhead there.
const QUEUED_MESSAGES: (&str, &str) = ("queued.min.messages", "10000");
/// The size of that queue in fetches. With less, a busy partition would wait for the poll after each fetch.
const QUEUED_FETCHES: usize = 3;
/// How long a broker may hold an empty fetch. Each broker has one fetch in flight, so a fetch for idle partitions delays
/// the busy ones, whose queues run dry within librdkafka's default of 500 ms.
const FETCH_WAIT: (&str, &str) = ("fetch.wait.max.ms", "100");

/// The Java client's key hash, so that both choose the same partition.
const PARTITIONER: (&str, &str) = ("partitioner", "murmur2_random");
/// How long a new client waits for an unknown topic. librdkafka's default of 30 s is not below the delivery timeout, so a
/// send to a missing topic would be reported as a timeout.
const UNKNOWN_TOPIC_TIMEOUT: (&str, &str) = ("topic.metadata.propagation.max.ms", "5000");
/// The maximum reconnect backoff. librdkafka's default of 10 s delays both the timeout of records in flight to a dead
/// broker and the detection of its return by up to that long.
const RECONNECT: (&str, &str) = ("reconnect.backoff.max.ms", "2000");
/// Without it, a connection that a gateway has forgotten is found only by the next request.
const KEEP_ALIVE: (&str, &str) = ("socket.keepalive.enable", "true");
/// The time after which librdkafka gives up a request and its connection. Its default is a minute.
const SOCKET_TIMEOUT: &str = "socket.timeout.ms";
/// That of a consumer is the Java client's request timeout.
const CONSUMER_TIMEOUT: (&str, &str) = (SOCKET_TIMEOUT, "30000");
/// A broker responds by itself when a producer's request timeout has passed, and that response needs time.
const RESPONSE_ALLOWANCE_MS: usize = 1000;
/// librdkafka refuses a longer timeout.
const MAX_SOCKET_TIMEOUT_MS: usize = 300_000;
const ASSIGNMENT: (&str, &str) = ("partition.assignment.strategy", "cooperative-sticky");
/// librdkafka's default delivers a record that was damaged on the broker's disk or on its way.
const CHECKSUMS: (&str, &str) = ("check.crcs", "true");

/// The properties of one client. Not `Debug`, because values may be secrets.
#[derive(Clone)]
pub(super) struct ClientSettings {
    cluster: String,
    config: ClientConfig,
    /// Properties whose value came from a reference.
    secret: Vec<String>,
    interceptors: Vec<Arc<dyn Interceptor>>,
}

impl ClientSettings {
    pub(super) fn producer(spec: &ProducerSpec) -> Result<Self, OpenError> {
        let mut settings = Self::new(&spec.cluster);
        settings.put_all([PARTITIONER, UNKNOWN_TOPIC_TIMEOUT]);
        settings.layer(&spec.cluster, &spec.properties)?;
        settings.default_socket_timeout();
        settings.put("client.id", &spec.client_id);
        Ok(settings)
    }

    pub(super) fn consumer(spec: &ConsumerSpec) -> Result<Self, OpenError> {
        let mut settings = Self::new(&spec.cluster);
        settings.put_all([QUEUED_MESSAGES, QUEUE_BACKOFF, FETCH_WAIT, CONSUMER_TIMEOUT, CHECKSUMS]);
        settings.layer(&spec.cluster, &spec.properties)?;
        settings.default_assignment();
        ranges::fit_heartbeat(&mut settings);
        settings.put("client.id", &spec.client_id);
        settings.put("group.id", spec.group.as_str());
        settings.put("enable.auto.commit", "false");
        settings.put("enable.auto.offset.store", "false");
        settings.put("enable.partition.eof", "false");
        // Applies when a running consumer's offset goes out of range, through retention or a recreated topic. librdkafka's
        // default would skip to the end, past unprocessed records.
        settings.put("auto.offset.reset", "earliest");
        Ok(settings)
    }

    /// Gives a [consumer](Self::consumer) this fetch size, unless its properties have one. Returns the size.
    pub(super) fn default_fetch_size(&mut self, size: usize) -> usize {
        let size = self.limit_responses(self.number("fetch.max.bytes").unwrap_or(size));
        if self.get("queued.max.messages.kbytes").is_none() {
            let kibibytes = (size.min(64 << 20) * QUEUED_FETCHES).div_ceil(1024).max(1);
            self.put("queued.max.messages.kbytes", &kibibytes.to_string());
        }
        size
    }

    /// Turns a [consumer](Self::consumer) into its backlog reader. Fetch sizes among its properties are upper
    /// limits.
    pub(super) fn for_backlog(mut self, fetch_size: usize, response_size: usize) -> Self {
        const FETCH_SIZE: &str = "fetch.message.max.bytes";
        let fetch_size = self.number(FETCH_SIZE).map_or(fetch_size, |it| it.min(fetch_size));
        let response_size = self.number("fetch.max.bytes").map_or(response_size, |it| it.min(response_size));
        for property in ["fetch.max.bytes", "group.instance.id"] {
            self.config.remove(property);
        }
        self.put(FETCH_SIZE, &fetch_size.to_string());
        self.limit_responses(response_size);
        self.put_all([
            QUEUE_BACKOFF,
            ("queued.min.messages", "1"),
            ("fetch.min.bytes", "1"),
            ("enable.partition.eof", "true"),
        ]);
        self
    }

    /// Checks that librdkafka accepts these properties. Skips secret references, which may only resolve later.
    pub(super) fn check(properties: &[(String, String)]) -> Result<(), String> {
        let mut config = ClientConfig::new();
        for (property, value) in properties.iter().filter(|(_, value)| !secret::is_reference(value)) {
            config.set(canonical(property), value);
        }
        let settings = Self { cluster: String::new(), config, secret: Vec::new(), interceptors: Vec::new() };
        let checked = settings.config.create_native_config();
        checked.map(drop).map_err(|error| settings.reason(&error))
    }

    /// Returns the settings of an admin client. It sees offsets in open transactions, and does not log because it is not
    /// polled.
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
    fn needs_token(&self) -> bool {
        let is = |property, value| self.value(property).is_some_and(|found: String| found == value);
        is("sasl.mechanism", "OAUTHBEARER") && !is("sasl.oauthbearer.method", "oidc")
    }

    /// Turns an [admin client](Self::admin) into a consumer with this `group.id`.
    pub(super) fn for_group(mut self, group: &str) -> Self {
        self.put("group.id", group);
        self.fit_fetch_size();
        self.put_all([CHECKSUMS, ("enable.auto.commit", "false")]);
        self
    }

    /// Reads only committed records, and reports the end of each partition.
    pub(super) fn read_committed(mut self) -> Self {
        self.put("isolation.level", "read_committed");
        self.put("enable.partition.eof", "true");
        self.put("auto.offset.reset", "earliest");
        self
    }

    /// Gives a helper the fetch wait time of the SDK's consumers.
    pub(super) fn with_short_fetch_wait(mut self) -> Self {
        self.put_all([FETCH_WAIT]);
        self
    }

    /// Reports an offset that is out of range as an error.
    pub(super) fn without_offset_reset(mut self) -> Self {
        self.put("auto.offset.reset", "error");
        self
    }

    pub(super) fn intercept(&mut self, interceptor: Arc<dyn Interceptor>) {
        self.interceptors.push(interceptor);
    }

    pub(super) fn open<C, T: Open<C>>(&self, tokens: &TokenCache, context: C) -> Result<T, OpenError> {
        let mut interceptors = self.interceptors.clone();
        if self.needs_token()
            && let Ok(cluster) = ClusterName::new(&self.cluster)
        {
            interceptors.push(Arc::new(tokens.of(&cluster)));
        }
        T::open(&self.config, &interceptors, context).map_err(|error| {
            let reason = self.reason(&error);
            match features::missing(&error) {
                Some(_) => OpenError::MissingFeature { cluster: self.cluster.clone(), reason },
                None => self.unusable(&reason),
            }
        })
    }

    /// Returns a property's effective value, which may be librdkafka's default.
    pub(super) fn value<T: FromStr>(&self, property: &str) -> Option<T> {
        self.config.create_native_config().ok()?.get(property).ok()?.parse().ok()
    }

    /// Returns a property's value if it has been set.
    pub(super) fn get(&self, property: &str) -> Option<&str> {
        self.config.get(canonical(property))
    }

    pub(super) fn has_default_partitioner(&self) -> bool {
        self.get(PARTITIONER.0) == Some(PARTITIONER.1)
    }

    /// A monitor for the connections of a client with these settings.
    pub(super) fn monitor(&self) -> ConnectionMonitor {
        ConnectionMonitor::new(self.config.get("security.protocol"), self.config.get("sasl.password"))
    }

    fn reason(&self, error: &KafkaError) -> String {
        let reason = match error {
            KafkaError::ClientConfig(_, _, property, _) if property == JAAS => {
                format!("property {JAAS}: {INSTEAD_OF_JAAS}")
            }
            // The message about an unknown property has only its name.
            KafkaError::ClientConfig(code, text, property, _)
                if *code == RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN || self.may_show(property) =>
            {
                format!("property {property}: {text}")
            }
            KafkaError::ClientConfig(_, _, property, _) => {
                format!("property {property} has an invalid value")
            }
            other => self.without_secrets(other.to_string()),
        };
        match features::missing(error) {
            Some("gssapi") => {
                format!(
                    "{reason}; set another sasl.mechanism, or, in Rust, rebuild with the cargo feature `gssapi`"
                )
            }
            Some("oidc") => format!("{reason}; in Rust, rebuild with the cargo feature `oidc`"),
            Some(feature) => format!("{reason}; rebuild with the cargo feature `{feature}`"),
            None => reason,
        }
    }

    /// Returns the error for a client that cannot be created or used.
    pub(super) fn unusable(&self, reason: &str) -> OpenError {
        OpenError::Config { cluster: self.cluster.clone(), reason: reason.to_owned() }
    }

    fn new(cluster: &ClusterSpec) -> Self {
        let mut config = base_config();
        config.set_log_level(RDKafkaLogLevel::Info).set(KEEP_ALIVE.0, KEEP_ALIVE.1);
        Self { cluster: cluster.name.to_string(), config, secret: Vec::new(), interceptors: Vec::new() }
    }

    /// Replaces a property's value, under whichever of its names that was set.
    pub(super) fn put(&mut self, property: &str, value: &str) {
        self.config.set(canonical(property), value);
    }

    pub(super) fn put_all<'a>(&mut self, properties: impl IntoIterator<Item = (&'a str, &'a str)>) {
        for (property, value) in properties {
            self.put(property, value);
        }
    }

    /// Applies the cluster's properties, then the caller's, then those that no client may override.
    fn layer(&mut self, cluster: &ClusterSpec, own: &[(String, String)]) -> Result<(), OpenError> {
        let own = own.iter().map(|(property, value)| (property, value));
        for (property, value) in cluster.properties.iter().chain(own) {
            self.put_resolved(property, value)?;
        }
        self.config.remove(PRODUCER_EXPIRATION_PROPERTY).remove(OWN_PROPERTIES);
        self.default_reconnect();
        ranges::fit_times(self);
        self.default_authorities(lacks_default_authorities);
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
            self.secret.push(canonical(property).to_owned());
        }
        self.put(property, &plain);
        Ok(())
    }

    /// Makes librdkafka search the places where operating systems keep their CAs, if OpenSSL would find none.
    pub(super) fn default_authorities(&mut self, are_missing: impl FnOnce() -> bool) {
        if self.get("ssl.ca.location").or(self.get("ssl.ca.pem")).is_none() && are_missing() {
            self.put("ssl.ca.location", "probe");
        }
    }

    /// Makes a produce request end at the request timeout. librdkafka only passes that on to the broker.
    fn default_socket_timeout(&mut self) {
        if let Some(request) =
            self.number("request.timeout.ms").filter(|_| self.get(SOCKET_TIMEOUT).is_none())
        {
            let timeout = request.saturating_add(RESPONSE_ALLOWANCE_MS).min(MAX_SOCKET_TIMEOUT_MS);
            self.put(SOCKET_TIMEOUT, &timeout.to_string());
        }
    }

    /// librdkafka rejects a maximum below the initial backoff, so the default applies only if neither is set.
    fn default_reconnect(&mut self) {
        if [RECONNECT.0, "reconnect.backoff.ms"].iter().all(|set| self.config.get(set).is_none()) {
            self.put(RECONNECT.0, RECONNECT.1);
        }
    }

    /// Sets `fetch.max.bytes` to about `size`, unless it is set. Returns its value.
    fn limit_responses(&mut self, size: usize) -> usize {
        if self.get("fetch.max.bytes").is_some() {
            return size;
        }
        let overhead = usize::try_from(FETCH_OVERHEAD).unwrap_or(0);
        let size =
            self.number("receive.message.max.bytes").map_or(size, |it| size.min(it.saturating_sub(overhead)));
        self.put("fetch.max.bytes", &size.to_string());
        // librdkafka refuses a fetch size below this limit, although it receives larger messages.
        self.put("message.max.bytes", &size.to_string());
        size
    }

    fn number(&self, property: &str) -> Option<usize> {
        self.get(property)?.parse().ok()
    }

    /// librdkafka refuses a `receive.message.max.bytes` below its own default fetch size, so the default is lowered.
    pub(super) fn fit_fetch_size(&mut self) {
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

    /// In the consumer protocol the broker assigns partitions, and librdkafka rejects a strategy.
    fn default_assignment(&mut self) {
        let broker_assigns =
            self.config.get("group.protocol").is_some_and(|it| it.eq_ignore_ascii_case("consumer"));
        if !broker_assigns && self.config.get(ASSIGNMENT.0).is_none() {
            self.put(ASSIGNMENT.0, ASSIGNMENT.1);
        }
    }

    /// Truncates librdkafka's message where it quotes a secret, or the beginning of one.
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

    /// Returns whether librdkafka's message about a property is safe to show. It quotes the value.
    fn may_show(&self, property: &str) -> bool {
        const SENSITIVE: [&str; 8] =
            ["password", "secret", "token", "key", "pem", "username", "jaas", "oauth"];
        !self.secret.iter().any(|secret| secret == property)
            && !SENSITIVE.iter().any(|word| property.contains(word))
    }
}
