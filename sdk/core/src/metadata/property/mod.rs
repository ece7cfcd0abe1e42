//! The settings that the registry may contain: an allow-list of librdkafka properties, and the SDK's tuning keys.
//!
//! Registry data is untrusted. An unlisted property is dropped with a reason instead of causing an error, so that one
//! bad line cannot stop a working service. The list does not restrict a service's own configuration.

pub mod alias;
pub mod combination;
pub mod value;

use std::{collections::BTreeMap, fmt, time::Duration};

/// The kind of entry that a setting belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scope {
    /// `properties` of a cluster node: librdkafka properties that every client of the cluster shares.
    Cluster,
    /// `producer` of a topic node: tuning keys and librdkafka producer properties.
    Producer,
    /// `consumer` of a group node: tuning keys and librdkafka consumer properties.
    Consumer,
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cluster => "the properties of a cluster",
            Self::Producer => "the producer settings of a topic",
            Self::Consumer => "the consumer settings of a group",
        })
    }
}

/// A setting that was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dropped {
    /// The setting's name.
    pub name: String,
    /// The reason. Never contains a secret.
    pub reason: String,
}

impl fmt::Display for Dropped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.reason)
    }
}

/// Splits settings into accepted and dropped ones.
///
/// Cluster properties that librdkafka would refuse, alone or combined, are dropped too, except for
/// [security properties](is_security).
pub fn screen(scope: Scope, settings: &BTreeMap<String, String>) -> (BTreeMap<String, String>, Vec<Dropped>) {
    let mut accepted = BTreeMap::new();
    let mut dropped = Vec::new();
    for (name, value) in settings {
        match check(scope, name) {
            Ok(()) => {
                accepted.insert(name.clone(), crate::metadata::input::property_value(name, value).to_owned());
            }
            Err(refused) => dropped.push(refused),
        }
    }
    if scope == Scope::Cluster {
        dropped.extend(drop_refused(&mut accepted, |properties| {
            let mut tuning = properties.clone();
            tuning.retain(|name, _| !is_security(name));
            combination::check_cluster(&tuning)
        }));
    }
    (accepted, dropped)
}

/// Removes the settings that make `check` fail and returns them. Of two that conflict, the first by name stays.
pub fn drop_refused<E: fmt::Display>(
    settings: &mut BTreeMap<String, String>,
    check: impl Fn(&BTreeMap<String, String>) -> Result<(), E>,
) -> Vec<Dropped> {
    if check(settings).is_ok() {
        return Vec::new();
    }
    let mut candidates = std::mem::take(settings);
    // A setting may be valid only beside a later one, so repeat until a pass accepts none.
    loop {
        let (count, mut dropped) = (candidates.len(), Vec::new());
        candidates.retain(|name, value| {
            settings.insert(name.clone(), value.clone());
            let Err(reason) = check(settings) else { return false };
            settings.remove(name);
            dropped.push(Dropped { name: name.clone(), reason: reason.to_string() });
            true
        });
        if dropped.len() == count {
            return dropped;
        }
    }
}

/// Returns whether a property configures encryption or authentication. Clients never drop one because of its value.
pub fn is_security(name: &str) -> bool {
    ["security.", "sasl.", "ssl.", "https.", "enable.ssl.", "enable.sasl."]
        .iter()
        .any(|prefix| name.starts_with(prefix))
}

/// Checks that a setting is allowed in `scope`.
///
/// # Errors
/// Returns the reason if it is not.
pub fn check(scope: Scope, name: &str) -> Result<(), Dropped> {
    if allowed(scope, name) {
        return Ok(());
    }
    let excluded = EXCLUDED.iter().find(|(excluded, _)| *excluded == name);
    let elsewhere =
        [Scope::Cluster, Scope::Producer, Scope::Consumer].into_iter().find(|&other| allowed(other, name));
    let reason = match (excluded, elsewhere) {
        (Some((_, reason)), _) => (*reason).to_owned(),
        (None, Some(other)) => format!("has no effect in {scope}; set it in {other}"),
        (None, None) => unknown(scope, name),
    };
    Err(Dropped { name: name.to_owned(), reason })
}

/// Describes an unknown setting, with the closest known name or the valid ones.
fn unknown(scope: Scope, name: &str) -> String {
    let reason = format!("not one of {scope}");
    if let Some(known) = nearest(names(scope), name) {
        return format!("{reason}; did you mean {known}?");
    }
    let tuning = match scope {
        Scope::Cluster => return format!("{reason}, which are librdkafka's connection properties"),
        Scope::Producer => PRODUCER_TUNING,
        Scope::Consumer => CONSUMER_TUNING,
    };
    format!("{reason}, which are {} and some of librdkafka's", tuning.join(", "))
}

/// Returns the known name that `name` is probably a misspelling of.
pub fn nearest<'a>(known: impl Iterator<Item = &'a str>, name: &str) -> Option<&'a str> {
    /// Bounds the cost of the comparison.
    const LONGEST: usize = 64;
    if name.len() > LONGEST {
        return None;
    }
    let distance = |known: &str| strsim::levenshtein(&name.to_lowercase(), &known.to_lowercase());
    let (distance, known) = known.map(|known| (distance(known), known)).min()?;
    (distance <= 2.min(known.len() / 3)).then_some(known)
}

/// Returns whether a property's value must not be stored in the registry in plain text.
pub fn is_secret(name: &str) -> bool {
    SECRETS.contains(&name)
}

/// Returns whether a property must not be shown. Other tools can store properties that this SDK does not
/// know.
pub fn is_plain_secret(name: &str, value: &str) -> bool {
    (is_secret(name) || suggests_secret(name)) && !is_reference(value)
}

/// Returns whether a text has a word that usually names a secret.
pub fn suggests_secret(text: &str) -> bool {
    const WORDS: [&str; 10] = [
        "keystore.key",
        "passw",
        "passphrase",
        "pwd",
        "secret",
        "jaas",
        "credential",
        "key.pem",
        "private key",
        "oauthbearer.config",
    ];
    let text = text.to_lowercase();
    WORDS.iter().any(|word| text.contains(word))
}

/// Returns settings for display, with plain-text secrets masked.
pub fn masked(settings: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let shown = |(name, value): (&String, &String)| {
        (name.clone(), if is_plain_secret(name, value) { "(hidden)".to_owned() } else { value.clone() })
    };
    settings.iter().map(shown).collect()
}

/// Returns whether a value is a reference that each client resolves locally: `${env:NAME}` or `${file:/path}`.
pub fn is_reference(value: &str) -> bool {
    let inner = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    let target = inner.and_then(|inner| inner.strip_prefix("env:").or_else(|| inner.strip_prefix("file:")));
    target.is_some_and(|target| !target.is_empty() && !target.contains(['{', '}']))
}

/// Parses a duration in the registry's grammar: `20ms`, `5s`, `2m` or `1h`. A bare number is in milliseconds.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let (number, unit) = number_and_unit(text)?;
    let millis = match unit {
        "" | "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        _ => return None,
    };
    number.checked_mul(millis).map(Duration::from_millis)
}

fn number_and_unit(text: &str) -> Option<(u64, &str)> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    Some((number.parse().ok()?, unit.trim()))
}

fn allowed(scope: Scope, name: &str) -> bool {
    names(scope).any(|known| known == name)
}

/// Returns every setting that is allowed in `scope`.
pub fn names(scope: Scope) -> impl Iterator<Item = &'static str> {
    let (tuning, properties): (&[&str], _) = match scope {
        Scope::Cluster => (&[], CLUSTER),
        Scope::Producer => (PRODUCER_TUNING, PRODUCER),
        Scope::Consumer => (CONSUMER_TUNING, CONSUMER),
    };
    tuning.iter().chain(properties).copied()
}

/// The SDK's own keys in `producer` of a topic node.
pub const PRODUCER_TUNING: &[&str] = &["profile", "linger", "batchSize", "compression", "deliveryTimeout"];

/// The SDK's own keys in `consumer` of a group node.
pub const CONSUMER_TUNING: &[&str] = &["maxPollInterval", "sessionTimeout"];

/// The librdkafka properties that a cluster entry may set: connection and authentication settings.
const CLUSTER: &[&str] = &[
    "security.protocol",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.username",
    "sasl.password",
    "sasl.kerberos.service.name",
    "sasl.kerberos.principal",
    "sasl.kerberos.keytab",
    "sasl.kerberos.min.time.before.relogin",
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.token.endpoint.url",
    "ssl.cipher.suites",
    "ssl.curves.list",
    "ssl.sigalgs.list",
    "ssl.key.location",
    "ssl.key.password",
    "ssl.key.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.crl.location",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.endpoint.identification.algorithm",
    "https.ca.location",
    "https.ca.pem",
    "message.max.bytes",
    "receive.message.max.bytes",
    "message.copy.max.bytes",
    "client.dns.lookup",
    "broker.address.ttl",
    "broker.address.family",
    "socket.timeout.ms",
    "socket.send.buffer.bytes",
    "socket.receive.buffer.bytes",
    "socket.keepalive.enable",
    "socket.nagle.disable",
    "socket.max.fails",
    "socket.connection.setup.timeout.ms",
    "connections.max.idle.ms",
    "reconnect.backoff.ms",
    "reconnect.backoff.max.ms",
    "retry.backoff.ms",
    "retry.backoff.max.ms",
    "metadata.max.age.ms",
    "metadata.recovery.strategy",
    "metadata.recovery.rebootstrap.trigger.ms",
    "topic.metadata.refresh.interval.ms",
    "topic.metadata.refresh.fast.interval.ms",
    "topic.metadata.refresh.sparse",
    "topic.metadata.propagation.max.ms",
];

/// The librdkafka properties that a topic entry may set. `partitioner` is included because all producers of a topic
/// must agree on it.
const PRODUCER: &[&str] = &[
    "linger.ms",
    "queue.buffering.max.ms",
    "batch.size",
    "batch.num.messages",
    "compression.type",
    "compression.codec",
    "compression.level",
    "delivery.timeout.ms",
    "message.timeout.ms",
    "request.timeout.ms",
    "sticky.partitioning.linger.ms",
    "partitioner",
];

/// The librdkafka properties that a group entry may set. The assignment strategy is included because all members,
/// including Java ones, must agree on it.
const CONSUMER: &[&str] = &[
    "fetch.min.bytes",
    "fetch.max.bytes",
    "fetch.wait.max.ms",
    "fetch.error.backoff.ms",
    "fetch.message.max.bytes",
    "max.partition.fetch.bytes",
    "session.timeout.ms",
    "heartbeat.interval.ms",
    "max.poll.interval.ms",
    "partition.assignment.strategy",
    "group.protocol",
    "group.remote.assignor",
    "isolation.level",
    "check.crcs",
];

const SECRETS: &[&str] = &[
    "sasl.password",
    "sasl.oauthbearer.client.secret",
    "ssl.key.password",
    "ssl.key.pem",
    "ssl.keystore.password",
];

const CODE: &str = "would let the registry make the client load and run code";
const IDENTITY: &str = "the SDK derives it from the names in the registry";
const OFFSETS: &str = "the SDK commits offsets itself, after messages are handled";
const MEMORY: &str = "the SDK derives it from its own memory limits";
const TRANSACTIONS: &str = "the SDK does not support transactions, and fencing a topic would block them";
const DURABILITY: &str = "weakens durability; a service chooses that with its producer profile";
const ORDER: &str = "can reorder messages; a service chooses that with its producer profile";
const SECURITY: &str = "weakens authentication of brokers for every service at once";
const PER_CLIENT: &str = "differs from client to client; set it in the service's own configuration";
const FILES: &str = "would let the registry send local files or signatures to any address";
const OBSERVED: &str = "the SDK reads the client's statistics and logs itself";

/// The property in which Java's client has its login.
pub const JAAS: &str = "sasl.jaas.config";
/// Says what replaces [`JAAS`].
pub const INSTEAD_OF_JAAS: &str = "only Java's client knows it; set sasl.username and sasl.password instead";

/// Properties that are rejected for a specific reason. Any other unlisted property is reported as unknown.
const EXCLUDED: &[(&str, &str)] = &[
    ("plugin.library.paths", CODE),
    ("ssl.engine.location", CODE),
    ("ssl.engine.id", CODE),
    ("ssl.providers", CODE),
    ("sasl.kerberos.kinit.cmd", CODE),
    ("interceptors", CODE),
    ("opaque", CODE),
    ("client.id", IDENTITY),
    ("group.id", IDENTITY),
    ("bootstrap.servers", "set the cluster's bootstrap servers instead"),
    ("metadata.broker.list", "set the cluster's bootstrap servers instead"),
    ("group.instance.id", PER_CLIENT),
    ("client.rack", PER_CLIENT),
    ("enable.auto.commit", OFFSETS),
    ("auto.commit.enable", OFFSETS),
    ("auto.commit.interval.ms", OFFSETS),
    ("enable.auto.offset.store", OFFSETS),
    ("offset.store.method", OFFSETS),
    ("offset.store.path", OFFSETS),
    ("offset.store.sync.interval.ms", OFFSETS),
    ("enable.partition.eof", OFFSETS),
    ("auto.offset.reset", "set the group's consumeFrom instead"),
    ("allow.auto.create.topics", "a topic created by accident on the wrong cluster would split its messages"),
    ("transactional.id", TRANSACTIONS),
    ("transaction.timeout.ms", TRANSACTIONS),
    ("queue.buffering.max.messages", MEMORY),
    ("queue.buffering.max.kbytes", MEMORY),
    ("queue.buffering.backpressure.threshold", MEMORY),
    ("queued.min.messages", MEMORY),
    ("queued.max.messages.kbytes", MEMORY),
    ("fetch.queue.backoff.ms", MEMORY),
    ("acks", DURABILITY),
    ("request.required.acks", DURABILITY),
    ("retries", DURABILITY),
    ("message.send.max.retries", DURABILITY),
    ("enable.idempotence", ORDER),
    ("enable.gapless.guarantee", ORDER),
    ("max.in.flight", ORDER),
    ("max.in.flight.requests.per.connection", ORDER),
    ("queuing.strategy", ORDER),
    ("delivery.report.only.error", "the SDK needs every delivery report"),
    ("produce.offset.report", "the SDK needs every delivery report"),
    ("enable.ssl.certificate.verification", SECURITY),
    ("enable.sasl.oauthbearer.unsecure.jwt", SECURITY),
    ("sasl.oauthbearer.config", SECURITY),
    ("sasl.oauthbearer.assertion.file", FILES),
    ("sasl.oauthbearer.assertion.private.key.file", FILES),
    ("sasl.oauthbearer.assertion.jwt.template.file", FILES),
    (JAAS, INSTEAD_OF_JAAS),
    ("debug", OBSERVED),
    ("log_level", OBSERVED),
    ("log.queue", OBSERVED),
    ("statistics.interval.ms", OBSERVED),
    ("enable.metrics.push", OBSERVED),
    ("test.mock.num.brokers", "would replace the cluster with an in-process mock"),
];

#[cfg(test)]
mod tests {
    use super::*;

    const SCOPES: [Scope; 3] = [Scope::Cluster, Scope::Producer, Scope::Consumer];

    #[test]
    fn nothing_excluded_is_allowed_anywhere() {
        for (name, reason) in EXCLUDED {
            for scope in SCOPES {
                assert_eq!(
                    check(scope, name),
                    Err(Dropped { name: (*name).to_owned(), reason: (*reason).to_owned() })
                );
            }
        }
    }

    #[test]
    fn no_property_is_listed_twice() {
        let lists = [CLUSTER, PRODUCER, CONSUMER, PRODUCER_TUNING, CONSUMER_TUNING];
        let mut all: Vec<&str> = lists.concat();
        all.sort_unstable();
        assert!(all.windows(2).all(|pair| pair[0] != pair[1]));
    }

    #[test]
    fn references_are_distinguished_from_plain_text() {
        for reference in ["${env:KAFKA_PW}", "${file:/run/secrets/kafka}"] {
            assert!(is_reference(reference), "{reference}");
        }
        for plain in ["hunter2", "${env:}", "${KAFKA_PW}", "x${env:A}", "${env:A}x", "${env:A}${env:B}", ""] {
            assert!(!is_reference(plain), "{plain}");
        }
        assert!(SECRETS.iter().all(|secret| CLUSTER.contains(secret)));
    }

    #[test]
    fn a_misplaced_property_names_the_right_entry() {
        assert_eq!(check(Scope::Cluster, "security.protocol"), Ok(()));
        assert_eq!(check(Scope::Producer, "partitioner"), Ok(()));
        let refused = check(Scope::Cluster, "linger.ms").unwrap_err();
        assert!(refused.reason.ends_with("set it in the producer settings of a topic"), "{}", refused.reason);
        let refused = check(Scope::Consumer, "partitioner").unwrap_err();
        assert!(refused.reason.ends_with("set it in the producer settings of a topic"), "{}", refused.reason);
    }

    #[test]
    fn an_unknown_name_suggests_the_closest_or_lists_the_valid_ones() {
        let reason = |scope, name| check(scope, name).unwrap_err().to_string();
        for (scope, name, meant) in [
            (Scope::Producer, "lingr", "linger"),
            (Scope::Producer, "batchsize", "batchSize"),
            (Scope::Consumer, "sesionTimeout", "sessionTimeout"),
            (Scope::Consumer, "fetch.min.byte", "fetch.min.bytes"),
            (Scope::Cluster, "sasl.mechanim", "sasl.mechanism"),
        ] {
            let message = reason(scope, name);
            assert!(message.ends_with(&format!("; did you mean {meant}?")), "{message}");
        }
        assert_eq!(
            reason(Scope::Producer, "speed"),
            "speed: not one of the producer settings of a topic, which are profile, linger, batchSize, compression, \
             deliveryTimeout and some of librdkafka's"
        );
        let message = reason(Scope::Consumer, "x");
        assert!(message.contains("maxPollInterval, sessionTimeout"), "{message}");
        for far in ["no.such.thing", &"linger".repeat(20)] {
            assert!(!reason(Scope::Cluster, far).contains("did you mean"));
        }
    }

    #[test]
    fn refused_cluster_properties_are_dropped_but_never_a_security_property() {
        let settings = [
            ("message.max.bytes", "2000"),
            ("receive.message.max.bytes", "3000"),
            ("reconnect.backoff.max.ms", "50"),
            ("reconnect.backoff.ms", "10"),
            ("security.protocol", "TLS"),
            ("socket.timeout.ms", "1"),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let (accepted, dropped) = screen(Scope::Cluster, &settings);
        assert_eq!(dropped.iter().map(|it| &it.name).collect::<Vec<_>>(), ["socket.timeout.ms"]);
        assert_eq!((accepted.len(), accepted["security.protocol"].as_str()), (5, "TLS"));
    }

    #[test]
    fn an_unknown_property_is_dropped_and_the_rest_kept() {
        let settings = [("sasl.username", "svc"), ("no.such.thing", "hidden"), ("client.id", "x")];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let (accepted, dropped) = screen(Scope::Cluster, &settings);
        assert_eq!(
            accepted.into_iter().collect::<Vec<_>>(),
            [("sasl.username".to_owned(), "svc".to_owned())]
        );
        assert_eq!(dropped.len(), 2);
        assert!(dropped.iter().all(|dropped| !dropped.to_string().contains("hidden")));
    }
}
