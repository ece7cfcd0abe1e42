//! The values that librdkafka accepts for the properties that the registry may set.

/// Returns a description of the valid values if librdkafka would reject `value`. Returns `None` for an unknown property,
/// and for a reference, which each client resolves locally.
pub fn refused(name: &str, value: &str) -> Option<&'static str> {
    if value.contains("${env:") || value.contains("${file:") {
        return None;
    }
    let (_, accepted, expected) = VALUES.iter().find(|(known, ..)| *known == name)?;
    let is_valid = match accepted {
        Within(min, max) => value.trim().parse().is_ok_and(|number: i64| (*min..=*max).contains(&number)),
        Fraction(max) => value.trim().parse().is_ok_and(|number: f64| (0.0..=*max).contains(&number)),
        OneOf(words) => words.iter().any(|word| word.eq_ignore_ascii_case(value.trim_start())),
        Exactly(words) => words.contains(&value.trim_start()),
        ListOf(families) => {
            families.iter().any(|words| value.split(',').all(|part| words.contains(&part.trim())))
        }
    };
    (!is_valid).then_some(expected)
}

enum Accepted {
    Within(i64, i64),
    Fraction(f64),
    OneOf(&'static [&'static str]),
    /// Case matters.
    Exactly(&'static [&'static str]),
    /// A list whose items all come from one of these families.
    ListOf(&'static [&'static [&'static str]]),
}

use Accepted::{Exactly, Fraction, ListOf, OneOf, Within};

const CODECS: (Accepted, &str) =
    (OneOf(&["none", "gzip", "snappy", "lz4", "zstd"]), "none, gzip, snappy, lz4 or zstd");
const LINGER: (Accepted, &str) = (Fraction(900_000.0), "a number from 0 to 900000");
const DELIVERY: (Accepted, &str) = (Within(0, 2_147_483_647), "a number from 0 to 2147483647");
const FETCH: (Accepted, &str) = (Within(1, 1_000_000_000), "a number from 1 to 1000000000");
const PAUSE: (Accepted, &str) = (Within(0, 300_000), "a number from 0 to 300000");
const SESSION: (Accepted, &str) = (Within(1, 3_600_000), "a number from 1 to 3600000");
const FLAG: (Accepted, &str) = (OneOf(&["true", "t", "1", "false", "f", "0"]), "true or false");
const MECHANISMS: (Accepted, &str) = (
    Exactly(&["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI"]),
    "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or GSSAPI",
);

const VALUES: &[(&str, Accepted, &str)] = &[
    ("linger.ms", LINGER.0, LINGER.1),
    ("queue.buffering.max.ms", LINGER.0, LINGER.1),
    ("batch.size", Within(1, 2_147_483_647), "a number from 1 to 2147483647"),
    ("batch.num.messages", Within(1, 1_000_000), "a number from 1 to 1000000"),
    ("compression.type", CODECS.0, CODECS.1),
    ("compression.codec", CODECS.0, CODECS.1),
    ("compression.level", Within(-1, 12), "a number from -1 to 12"),
    ("delivery.timeout.ms", DELIVERY.0, DELIVERY.1),
    ("message.timeout.ms", DELIVERY.0, DELIVERY.1),
    ("request.timeout.ms", Within(1, 900_000), "a number from 1 to 900000"),
    ("sticky.partitioning.linger.ms", Within(0, 900_000), "a number from 0 to 900000"),
    (
        "partitioner",
        Exactly(&[
            "random",
            "consistent",
            "consistent_random",
            "murmur2",
            "murmur2_random",
            "fnv1a",
            "fnv1a_random",
        ]),
        "random, consistent, consistent_random, murmur2, murmur2_random, fnv1a or fnv1a_random",
    ),
    ("fetch.min.bytes", Within(1, 100_000_000), "a number from 1 to 100000000"),
    ("fetch.max.bytes", Within(0, 2_147_483_135), "a number from 0 to 2147483135"),
    ("fetch.wait.max.ms", PAUSE.0, PAUSE.1),
    ("fetch.error.backoff.ms", PAUSE.0, PAUSE.1),
    ("fetch.message.max.bytes", FETCH.0, FETCH.1),
    ("max.partition.fetch.bytes", FETCH.0, FETCH.1),
    ("session.timeout.ms", SESSION.0, SESSION.1),
    ("heartbeat.interval.ms", SESSION.0, SESSION.1),
    ("max.poll.interval.ms", Within(1, 86_400_000), "a number from 1 to 86400000"),
    (
        "partition.assignment.strategy",
        ListOf(&[&["range", "roundrobin"], &["cooperative-sticky"]]),
        "range, roundrobin or both, or cooperative-sticky alone",
    ),
    ("group.protocol", OneOf(&["classic", "consumer"]), "classic or consumer"),
    ("isolation.level", OneOf(&["read_uncommitted", "read_committed"]), "read_uncommitted or read_committed"),
    ("check.crcs", FLAG.0, FLAG.1),
    (
        "security.protocol",
        OneOf(&["plaintext", "ssl", "sasl_plaintext", "sasl_ssl"]),
        "plaintext, ssl, sasl_plaintext or sasl_ssl",
    ),
    ("sasl.mechanism", MECHANISMS.0, MECHANISMS.1),
    ("sasl.mechanisms", MECHANISMS.0, MECHANISMS.1),
    ("sasl.kerberos.min.time.before.relogin", Within(0, 86_400_000), "a number from 0 to 86400000"),
    ("sasl.oauthbearer.method", OneOf(&["default", "oidc"]), "default or oidc"),
    ("ssl.endpoint.identification.algorithm", OneOf(&["none", "https"]), "none or https"),
    ("message.max.bytes", Within(1_000, 1_000_000_000), "a number from 1000 to 1000000000"),
    ("receive.message.max.bytes", Within(1_000, 2_147_483_647), "a number from 1000 to 2147483647"),
    ("message.copy.max.bytes", Within(0, 1_000_000_000), "a number from 0 to 1000000000"),
    (
        "client.dns.lookup",
        OneOf(&["use_all_dns_ips", "resolve_canonical_bootstrap_servers_only"]),
        "use_all_dns_ips or resolve_canonical_bootstrap_servers_only",
    ),
    ("broker.address.ttl", Within(0, 86_400_000), "a number from 0 to 86400000"),
    ("broker.address.family", OneOf(&["any", "v4", "v6"]), "any, v4 or v6"),
    ("socket.timeout.ms", Within(10, 300_000), "a number from 10 to 300000"),
    ("socket.send.buffer.bytes", Within(0, 100_000_000), "a number from 0 to 100000000"),
    ("socket.receive.buffer.bytes", Within(0, 100_000_000), "a number from 0 to 100000000"),
    ("socket.keepalive.enable", FLAG.0, FLAG.1),
    ("socket.nagle.disable", FLAG.0, FLAG.1),
    ("socket.max.fails", Within(0, 1_000_000), "a number from 0 to 1000000"),
    ("socket.connection.setup.timeout.ms", Within(1_000, 2_147_483_647), "a number from 1000 to 2147483647"),
    ("connections.max.idle.ms", Within(0, 2_147_483_647), "a number from 0 to 2147483647"),
    ("reconnect.backoff.ms", Within(0, 3_600_000), "a number from 0 to 3600000"),
    ("reconnect.backoff.max.ms", Within(0, 3_600_000), "a number from 0 to 3600000"),
    ("retry.backoff.ms", Within(1, 300_000), "a number from 1 to 300000"),
    ("retry.backoff.max.ms", Within(1, 300_000), "a number from 1 to 300000"),
    ("metadata.max.age.ms", Within(1, 86_400_000), "a number from 1 to 86400000"),
    ("metadata.recovery.strategy", OneOf(&["none", "rebootstrap"]), "none or rebootstrap"),
    ("metadata.recovery.rebootstrap.trigger.ms", Within(0, 2_147_483_647), "a number from 0 to 2147483647"),
    ("topic.metadata.refresh.interval.ms", Within(-1, 3_600_000), "a number from -1 to 3600000"),
    ("topic.metadata.refresh.fast.interval.ms", Within(1, 60_000), "a number from 1 to 60000"),
    ("topic.metadata.refresh.sparse", FLAG.0, FLAG.1),
    ("topic.metadata.propagation.max.ms", Within(0, 3_600_000), "a number from 0 to 3600000"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_of_known_properties_are_checked() {
        for (name, value) in [
            ("linger.ms", "0.5"),
            ("compression.type", "LZ4"),
            ("compression.level", "-1"),
            ("partition.assignment.strategy", "range, roundrobin"),
            ("fetch.min.bytes", "${env:BYTES}"),
            ("group.remote.assignor", "anything"),
        ] {
            assert_eq!(refused(name, value), None, "{name}={value}");
        }
        for (name, value) in [
            ("linger.ms", "NaN"),
            ("batch.num.messages", "0"),
            ("batch.num.messages", "1.5"),
            ("compression.type", "gzipp"),
            ("partition.assignment.strategy", "sticky"),
            ("session.timeout.ms", "3600001"),
            ("check.crcs", "yes"),
            ("check.crcs", ""),
        ] {
            assert!(refused(name, value).is_some(), "{name}={value}");
        }
    }

    #[test]
    fn every_property_that_a_topic_or_a_group_may_set_is_known_here() {
        let settable = crate::metadata::property::PRODUCER.iter().chain(crate::metadata::property::CONSUMER);
        for name in settable.filter(|name| **name != "group.remote.assignor") {
            assert!(VALUES.iter().any(|(known, ..)| known == name), "{name}");
        }
    }
}
