//! Finds registry settings that ZMS's Java client interprets differently from the SDK.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::metadata::BrokerKind;
use zms_sdk_client::{ClusterName, consumer::ConsumeFrom};
use zms_sdk_operator::admin::{Admin, GrayRelease, GroupMeta, LiveClient, TopicMeta};

use crate::text::first_few;

/// A setting that does not have its documented effect on the registered Java clients.
#[derive(Debug)]
pub(crate) struct Difference {
    pub(crate) found: String,
    pub(crate) effect: &'static str,
    pub(crate) remedy: &'static str,
}

pub(crate) async fn is_on_kafka(admin: &Admin, cluster: &ClusterName) -> bool {
    !admin.cluster(cluster).await.is_ok_and(|cluster| cluster.broker != BrokerKind::Kafka)
}

/// Whether [`of_group`] can find anything, so that the registrations are worth reading.
pub(crate) fn affects_group(group: &GroupMeta) -> bool {
    group.gate.is_some() || !group_settings(group, true).is_empty()
}

pub(crate) fn affects_topic(topic: &TopicMeta) -> bool {
    topic.gate.is_some() || !topic.producer.is_empty()
}

pub(crate) fn of_group(group: &GroupMeta, on_kafka: bool, clients: &[LiveClient]) -> Vec<Difference> {
    differences("consumers", group_settings(group, on_kafka), group.gate.as_ref(), clients)
}

pub(crate) fn of_topic(topic: &TopicMeta, clients: &[LiveClient]) -> Vec<Difference> {
    differences("producers", overrides(&topic.producer).into_iter().collect(), topic.gate.as_ref(), clients)
}

fn differences(
    role: &str,
    mut ignored: Vec<Difference>,
    gate: Option<&GrayRelease>,
    clients: &[LiveClient],
) -> Vec<Difference> {
    let java = clients.iter().filter(|client| client.proto.is_none());
    let addresses: BTreeSet<_> =
        java.map(|client| client.ip.as_deref().unwrap_or("an unknown address")).collect();
    let mut addresses = Vec::from_iter(addresses);
    if addresses.is_empty() {
        return Vec::new();
    }
    for setting in &mut ignored {
        setting.found = format!("the Java {role} at {} ignore {}", first_few(&addresses), setting.found);
    }
    let Some(gate) = gate else { return ignored };
    // Java searches the list's text for its address.
    addresses.retain(|address| {
        gate.addresses.iter().any(|entry| entry.contains(address)) && !gate.admits(&[(*address).to_owned()])
    });
    ignored.extend((!addresses.is_empty()).then(|| Difference {
        found: format!("the Java {role} at {} use the gated cluster {}", first_few(&addresses), gate.cluster),
        effect: "they are not listed, but Java also matches an address that is part of a listed one",
        remedy: "list them too, or gate a host whose address does not contain theirs",
    }));
    ignored
}

/// The settings that Java ignores, each named in `found`.
pub(crate) fn group_settings(group: &GroupMeta, on_kafka: bool) -> Vec<Difference> {
    if !on_kafka {
        let suspend = group.suspend.then(|| Difference {
            found: "suspend".to_owned(),
            effect: "running ones keep consuming, and one that starts or restarts cannot start",
            remedy: "stop the Java services to pause them, and resume the group before they start",
        });
        return suspend.into_iter().chain(overrides(&group.consumer)).collect();
    }
    let suspend = group.suspend.then(|| Difference {
        found: "suspend".to_owned(),
        effect: "they keep consuming their partitions",
        remedy: "stop the Java services to pause them",
    });
    let broadcast = group.broadcast.then(|| Difference {
        found: "broadcast".to_owned(),
        effect: "they share the partitions, so each message reaches only one of them",
        remedy: "give each Java instance its own group",
    });
    let start = (group.consume_from != ConsumeFrom::Earliest).then(|| Difference {
        found: format!("consumeFrom={}", group.consume_from),
        effect: "without a committed offset they start at offset 0, or at the log end if offset 0 has been deleted",
        remedy: "to choose the start, reset the group's offsets while it is stopped (zmsctl group reset-offsets --help)",
    });
    [suspend, broadcast, start, overrides(&group.consumer)].into_iter().flatten().collect()
}

fn overrides(settings: &BTreeMap<String, String>) -> Option<Difference> {
    // An assignor is set so that SDK consumers match the Java ones.
    let names = settings.keys().map(String::as_str).filter(|name| *name != "partition.assignment.strategy");
    let names: Vec<_> = names.collect();
    (!names.is_empty()).then(|| Difference {
        found: first_few(&names),
        effect: "they read no client settings from the registry",
        remedy: "configure the Java services in their code, where ZMS offers the setting",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(settings: &str, ip: &str, proto: Option<u32>) -> Vec<String> {
        let entry = format!("clusterName=a\nbindingTopic=orders\n{settings}");
        let group = GroupMeta::parse("/zms/consumergroup/billing", entry.as_bytes()).unwrap().unwrap();
        let (node, ip) = (String::new(), Some(ip.to_owned()));
        let client = LiveClient { node, ip, instance: None, version: None, started: None, proto, data: None };
        of_group(&group, true, &[client]).into_iter().map(|difference| difference.found).collect()
    }

    #[test]
    fn ignored_settings_are_reported_only_for_java_consumers() {
        for setting in [
            "suspend=true",
            "broadcast=true",
            "consumeFrom=latest",
            "consumeFrom=timestamp:1700000000000",
            "consumer.fetch.min.bytes=9",
        ] {
            assert_eq!(found(setting, "10.0.0.1", None).len(), 1, "{setting}");
            assert_eq!(found(setting, "10.0.0.1", Some(1)).len(), 0, "{setting}");
        }
        assert_eq!(found("consumer.partition.assignment.strategy=range", "10.0.0.1", None).len(), 0);
    }

    #[test]
    fn a_gate_catches_java_clients_whose_address_is_part_of_a_listed_one() {
        let gated = |ip| found("gatedIps=10.1.1.10\ngatedCluster=b", ip, None);
        assert_eq!(gated("10.1.1.1"), ["the Java consumers at 10.1.1.1 use the gated cluster b"]);
        assert!(gated("10.1.1.10").is_empty() && gated("10.1.1.100").is_empty());
    }
}
