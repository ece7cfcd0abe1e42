//! Checks that the size limits of producers, brokers, topics and replica fetchers are consistent.

use std::collections::BTreeMap;

use zms_core::zmsctl;
use zms_sdk_client::{engine::BrokerSettings, producer::Limits};

use super::{finding::Finding, subject::Subject};

/// The log overhead of a batch. Kafka's default `message.max.bytes` exceeds `replica.fetch.max.bytes` by this much,
/// which is not worth a finding.
const OVERHEAD: u64 = 12;

/// Compares the brokers' limits with each other, and with `client`, the producers' `message.max.bytes`.
pub(super) fn cluster(name: &str, brokers: &[BrokerSettings], client: u64) -> Vec<Finding> {
    let subject = Subject::new("cluster", &name);
    let mut findings = Vec::new();
    if let Some((low, high)) = range(brokers, "message.max.bytes").filter(|(low, high)| low < high) {
        findings.push(
            Finding::warning(
                &subject,
                format!("message.max.bytes is {low} on one broker and {high} on another"),
            )
            .means("a topic's size limit depends on which broker leads the partition")
            .action("set the same value on all brokers, or set max.message.bytes on the topics"),
        );
    }
    if let Some((broker, limit)) = smallest(brokers, "message.max.bytes").filter(|(_, limit)| *limit < client)
    {
        findings.push(
            Finding::warning(
                &subject,
                format!(
                    "message.max.bytes of broker {broker} is {limit}, below the clients' limit of {client}"
                ),
            )
            .means("topics without their own limit reject messages that clients accept")
            .action(format!(
                "raise the brokers' limit, or `{}`",
                zmsctl!("cluster set {} --property message.max.bytes={}", name, limit)
            )),
        );
    }
    if let Some((broker, limit)) = smallest(brokers, "socket.request.max.bytes")
        .filter(|(_, limit)| *limit < client.saturating_add(OVERHEAD))
    {
        findings.push(
            Finding::error(
                &subject,
                format!("socket.request.max.bytes of broker {broker} is {limit}, below the clients' message.max.bytes of {client}"),
            )
            .means("the broker closes the connection on such a message, so that it and the other sends in flight time out")
            .action(format!(
                "`{}`, or raise the brokers' limit",
                zmsctl!("cluster set {} --property message.max.bytes={}", name, limit / 2)
            )),
        );
    }
    findings
}

/// Compares a topic's config with its brokers and with its producers' settings in the registry.
pub(super) fn topic(
    subject: &Subject,
    settings: &BTreeMap<String, String>,
    brokers: &[BrokerSettings],
    limits: &Limits,
) -> Vec<Finding> {
    let largest = number(settings, "max.message.bytes");
    let replica = largest.and_then(|largest| {
        let (broker, limit) = smallest(brokers, "replica.fetch.max.bytes")?;
        (largest > limit.saturating_add(OVERHEAD)).then(|| {
            Finding::note(
                subject,
                format!("max.message.bytes is {largest}, above replica.fetch.max.bytes of broker {broker}, {limit}"),
            )
            .about_large_limit().means("followers fetch only one such message per request, and fall behind if there are many; before Kafka 0.10.1 they stop")
            .action("raise replica.fetch.max.bytes of the brokers to the largest message of any topic")
        })
    });
    let own =
        settings.get("compression.type").filter(|own| !matches!(own.as_str(), "producer" | "uncompressed"));
    let compression = own.filter(|own| **own != limits.compression).map(|own| {
        Finding::note(subject, format!("compression.type is {own}, the producers' is {}", limits.compression))
            .means("the broker spends CPU on recompressing every batch")
            .action("set compression.type=producer on the topic, or the same `compression` for its producers")
    });
    replica.into_iter().chain(compression).collect()
}

fn smallest(brokers: &[BrokerSettings], name: &str) -> Option<(i32, u64)> {
    let values = brokers.iter().filter_map(|it| Some((it.broker, number(&it.settings, name)?)));
    values.min_by_key(|(_, value)| *value)
}

fn range(brokers: &[BrokerSettings], name: &str) -> Option<(u64, u64)> {
    let values = || brokers.iter().filter_map(|it| number(&it.settings, name));
    Some((values().min()?, values().max()?))
}

pub(super) fn number(settings: &BTreeMap<String, String>, name: &str) -> Option<u64> {
    settings.get(name)?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use zms_sdk_client::producer;

    use super::{super::finding::Severity, *};

    fn settings(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    /// A broker with Kafka's defaults, except for `changed`.
    fn broker(broker: i32, changed: &[(&str, &str)]) -> BrokerSettings {
        let mut all = settings(&[
            ("message.max.bytes", "1048588"),
            ("replica.fetch.max.bytes", "1048576"),
            ("socket.request.max.bytes", "104857600"),
        ]);
        all.extend(settings(changed));
        BrokerSettings { broker, settings: all }
    }

    fn limits(overrides: &[(&str, &str)]) -> Limits {
        producer::limits(&settings(overrides), &BTreeMap::new()).unwrap()
    }

    #[test]
    fn default_limits_have_no_finding() {
        let brokers = [broker(1, &[]), broker(2, &[])];
        assert_eq!(cluster("a", &brokers, 1_000_000), []);
        let defaults = settings(&[("max.message.bytes", "1048588"), ("compression.type", "producer")]);
        assert_eq!(topic(&Subject::new("topic", &"t"), &defaults, &brokers, &limits(&[])), []);
        assert_eq!(cluster("a", &[], 1_000_000), []);
        assert_eq!(topic(&Subject::new("topic", &"t"), &BTreeMap::new(), &[], &limits(&[])), []);
    }

    #[test]
    fn reports_broker_limits_that_differ_or_are_below_the_clients() {
        let brokers = [broker(1, &[]), broker(2, &[("message.max.bytes", "500000")])];
        let found = cluster("a", &brokers, 1_000_000);
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].found.contains("500000 on one broker and 1048588 on another"));
        assert!(found[1].found.contains("broker 2 is 500000, below the clients' limit of 1000000"));
        assert!(found[1].action.contains("--property message.max.bytes=500000"));
        let narrow =
            [broker(1, &[("message.max.bytes", "9000000"), ("socket.request.max.bytes", "4000000")])];
        let found = cluster("a", &narrow, 5_000_000);
        assert_eq!((found.len(), found[0].severity), (1, Severity::Error));
        assert!(found[0].found.contains("socket.request.max.bytes of broker 1 is 4000000"));
    }

    #[test]
    fn notes_a_small_replica_fetch_size_and_recompression() {
        let large = settings(&[("max.message.bytes", "9000000")]);
        let found = topic(&Subject::new("topic", &"t"), &large, &[broker(3, &[])], &limits(&[]));
        assert_eq!((found.len(), found[0].severity), (1, Severity::Note));
        assert!(found[0].found.contains("replica.fetch.max.bytes of broker 3, 1048576"));
        let zstd = settings(&[("compression.type", "zstd")]);
        let found = topic(&Subject::new("topic", &"t"), &zstd, &[], &limits(&[("profile", "throughput")]));
        assert!(found[0].found.contains("compression.type is zstd, the producers' is lz4"), "{found:?}");
        assert_eq!(topic(&Subject::new("topic", &"t"), &zstd, &[], &limits(&[("compression", "zstd")])), []);
    }
}
