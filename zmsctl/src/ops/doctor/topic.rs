//! Checks a topic's leaders, replication and config.

use zms_core::zmsctl;
use zms_sdk_client::TopicName;
use zms_sdk_operator::admin::{BrokerKind, ClusterMeta};

use super::{UNLESS_RESTORED, finding::Finding, kafka::TopicDescription, limits::number, subject::Subject};
use crate::text::plural;

/// librdkafka's default of `message.max.bytes`, which the SDK does not change.
const CLIENT_LIMIT: u64 = 1_000_000;
/// Kafka's default `max.message.bytes`. It is slightly above the client's default, which is not worth a finding.
const TOPIC_LIMIT: u64 = 1_048_588;

/// Checks a topic that is routed to `cluster`. `description` is `None` if it does not exist there.
pub(super) fn check(
    name: &TopicName,
    cluster: &str,
    meta: &ClusterMeta,
    description: Option<&TopicDescription>,
) -> Vec<Finding> {
    let subject = Subject::new("topic", &name);
    let Some(TopicDescription { info, settings }) = description else {
        return vec![
            Finding::error(subject, format!("does not exist on cluster {cluster}, which its entry names"))
                .means("sends fail and consumers receive nothing; clients do not create topics automatically")
                .action(format!(
                    "{UNLESS_RESTORED}; otherwise `{}`",
                    zmsctl!("topic create {} --cluster {} --partitions <N>", name, cluster)
                )),
        ];
    };
    let mut findings = Vec::new();
    if !info.leaderless.is_empty() {
        findings.push(
            Finding::error(&subject, format!("has no leader for {}", partition_list(&info.leaderless)))
                .means("these partitions are unavailable to producers and consumers")
                .action(format!("bring back the brokers of cluster {cluster} that hold their replicas")),
        );
    }
    if settings.is_empty() {
        findings.push(unreadable_config(&subject, cluster));
        return findings;
    }
    let replicas = u64::try_from(info.replication).unwrap_or_default();
    let in_sync = number(settings, "min.insync.replicas").unwrap_or(1);
    findings.extend(match meta.broker {
        BrokerKind::RocketMq => rocketmq_replicas(&subject, replicas, in_sync),
        _ => kafka_replicas(&subject, replicas, in_sync),
    });
    let client = number(&meta.properties, "message.max.bytes").unwrap_or(CLIENT_LIMIT);
    findings.extend(match number(settings, "max.message.bytes") {
        Some(limit) if zms_core::migration::is_fence_config(settings) => {
            Some(super::fence::fenced(name.as_str(), cluster, &format!("max.message.bytes is {limit}")))
        }
        limit => sizes(&subject, cluster, client, limit),
    });
    if settings.get("unclean.leader.election.enable").is_some_and(|value| value == "true") {
        findings.push(
            Finding::warning(&subject, "unclean.leader.election.enable is true")
                .means("acknowledged messages are lost when a replica that lags becomes the leader")
                .action("set it to false, unless availability matters more than durability"),
        );
    }
    findings
}

/// Without `DescribeConfigs`, the brokers return an empty config rather than an error.
fn unreadable_config(subject: &Subject, cluster: &str) -> Finding {
    Finding::warning(subject, format!("cannot read its config on cluster {cluster}"))
        .means("its write fence and size limits were not checked")
        .action("grant this principal DescribeConfigs on the topic, and run this again")
}

fn single_replica(subject: &Subject, action: &str) -> Finding {
    Finding::note(subject, "has a single replica")
        .means("it is unavailable while its broker is down, and a disk failure loses its messages")
        .action(action)
}

/// `replicas` counts those that are up, and `in_sync` those that a master waits for.
fn rocketmq_replicas(subject: &Subject, replicas: u64, in_sync: u64) -> Option<Finding> {
    const SYNC: &str = "set brokerRole=SYNC_MASTER on its masters, and on version 5 also inSyncReplicas=2";
    if in_sync > replicas {
        return Some(
            Finding::error(
                subject,
                format!("has a master that needs {in_sync} replicas, with {replicas} up"),
            )
            .means("that master acknowledges no send, although it may store the message")
            .action("start its slaves"),
        );
    }
    if replicas == 1 {
        return Some(single_replica(subject, &format!("in production, give each broker a slave; {SYNC}")));
    }
    (in_sync == 1).then(|| {
        Finding::note(subject, "has a master that acknowledges messages before a slave has them")
            .means("the loss of that master can lose acknowledged messages")
            .action(SYNC)
    })
}

fn kafka_replicas(subject: &Subject, replicas: u64, in_sync: u64) -> Option<Finding> {
    let factor = plural(replicas, "replica");
    if in_sync > replicas {
        return Some(
            Finding::error(subject, format!("min.insync.replicas is {in_sync}, with {factor}"))
                .means("brokers before Kafka 3.7 reject every send with acks=all, the default; later ones acknowledge it with fewer copies than that")
                .action(format!("lower min.insync.replicas to {replicas} at most, or add replicas")),
        );
    }
    if replicas == 1 {
        return Some(single_replica(
            subject,
            "give it three replicas and min.insync.replicas=2 in production",
        ));
    }
    if in_sync == replicas {
        return Some(
            Finding::warning(subject, format!("min.insync.replicas is {in_sync}, with {factor}"))
                .means("every send is refused as soon as one broker is down")
                .action("lower min.insync.replicas by one, or add a replica"),
        );
    }
    if in_sync == 1 {
        return Some(
            Finding::note(subject, format!("min.insync.replicas is 1, with {factor}"))
                .means("a message may be acknowledged by one broker alone, and lost with it")
                .action("set min.insync.replicas=2"),
        );
    }
    None
}

fn sizes(subject: &Subject, cluster: &str, client: u64, topic: Option<u64>) -> Option<Finding> {
    match topic? {
        topic if topic < client => Some(
            Finding::warning(
                subject,
                format!("max.message.bytes is {topic}, below the clients' message.max.bytes of {client}"),
            )
            .means("messages between the two limits are accepted by the client and rejected by the broker")
            .action(format!(
                "raise the topic's limit, or `{}`",
                zmsctl!("cluster set {} --property message.max.bytes={}", cluster, topic)
            )),
        ),
        topic if topic > client && topic != TOPIC_LIMIT => Some(
            Finding::note(
                subject,
                format!("max.message.bytes is {topic}, above the clients' message.max.bytes of {client}"),
            )
            .about_large_limit()
            .means("the client rejects messages that the topic would accept")
            .action(format!(
                "`{}`, if such messages are wanted",
                zmsctl!("cluster set {} --property message.max.bytes={}", cluster, topic)
            )),
        ),
        _ => None,
    }
}

pub(super) fn partition_list(partitions: &[i32]) -> String {
    const SHOWN: usize = 10;
    let shown: Vec<String> = partitions.iter().take(SHOWN).map(ToString::to_string).collect();
    let more = if partitions.len() > SHOWN { ", …" } else { "" };
    format!("partition{} {}{more}", if partitions.len() == 1 { "" } else { "s" }, shown.join(", "))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use zms_sdk_client::engine::TopicInfo;
    use zms_sdk_operator::admin::Format;

    use super::{super::finding::Severity, *};

    fn findings(replication: i32, settings: &[(&str, &str)]) -> Vec<Finding> {
        let info = TopicInfo { partitions: 3, leaderless: Vec::new(), replication };
        let settings =
            settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let meta = ClusterMeta::new("/zms/cluster/a", Format::Json, "h:1");
        check(&TopicName::new("t").unwrap(), "a", &meta, Some(&TopicDescription { info, settings }))
    }

    fn severity(replication: i32, settings: &[(&str, &str)]) -> Option<Severity> {
        let found = findings(replication, settings);
        assert!(found.len() < 2, "{found:?}");
        found.first().map(|finding| finding.severity)
    }

    #[test]
    fn a_healthy_topic_has_no_finding() {
        assert_eq!(severity(3, &[("min.insync.replicas", "2"), ("max.message.bytes", "1048588")]), None);
    }

    #[test]
    fn an_unreadable_config_is_a_warning() {
        assert_eq!(severity(3, &[]), Some(Severity::Warning));
    }

    #[test]
    fn compares_min_insync_replicas_with_the_replication_factor() {
        assert_eq!(severity(1, &[("min.insync.replicas", "1")]), Some(Severity::Note));
        assert_eq!(severity(3, &[("min.insync.replicas", "1")]), Some(Severity::Note));
        assert_eq!(severity(3, &[("min.insync.replicas", "3")]), Some(Severity::Warning));
        assert_eq!(severity(1, &[("min.insync.replicas", "2")]), Some(Severity::Error));
    }

    #[test]
    fn compares_size_limits_and_treats_zero_as_a_fence() {
        let safe = ("min.insync.replicas", "2");
        assert_eq!(severity(3, &[safe, ("max.message.bytes", "0")]), Some(Severity::Error));
        assert_eq!(severity(3, &[safe, ("max.message.bytes", "500000")]), Some(Severity::Warning));
        assert_eq!(severity(3, &[safe, ("max.message.bytes", "9000000")]), Some(Severity::Note));
        assert_eq!(severity(3, &[safe, ("max.message.bytes", "1000000")]), None);
        assert_eq!(severity(3, &[safe, ("unclean.leader.election.enable", "true")]), Some(Severity::Warning));
    }

    #[test]
    fn a_missing_topic_or_leader_is_an_error() {
        let meta = ClusterMeta::new("/zms/cluster/a", Format::Json, "h:1");
        let name = TopicName::new("t").unwrap();
        assert_eq!(check(&name, "a", &meta, None)[0].severity, Severity::Error);
        let info = TopicInfo { partitions: 20, leaderless: (0..12).collect(), replication: 3 };
        let settings = BTreeMap::from([("min.insync.replicas".to_owned(), "2".to_owned())]);
        let found = check(&name, "a", &meta, Some(&TopicDescription { info, settings }));
        assert_eq!(found.len(), 1);
        assert!(found[0].found.ends_with("0, 1, 2, 3, 4, 5, 6, 7, 8, 9, …"), "{}", found[0].found);
    }
}
