//! Checks the registry's entries, without contacting any cluster.

use std::collections::BTreeMap;

use zms_core::{
    metadata::property::{self, Scope as Settings},
    zmsctl,
};
use zms_sdk_client::{ClusterName, GroupName, NameError, TopicName, consumer, engine::Engines, producer};
use zms_sdk_operator::admin::{ClusterMeta, GrayRelease, GroupMeta, MetaError, TopicMeta};

use super::{finding::Finding, snapshot::RegistrySnapshot, subject::Subject};
use crate::ops::registry::snapshot::Entries;

pub(super) fn check(snapshot: &RegistrySnapshot) -> Vec<Finding> {
    let mut findings = Vec::new();
    if snapshot.is_empty() {
        findings.push(
            Finding::warning(Subject::registry(), "holds no cluster, no topic and no group")
                .means("nothing has been registered yet, this is the wrong registry, or it has lost its data")
                .action(
                    "check the chroot of --zk; add the first cluster with `zmsctl cluster add`; after a loss, apply an \
                     export or add every cluster, and run `zmsctl doctor --repair`",
                ),
        );
    }
    for name in &snapshot.scope.clusters {
        findings.extend(node("cluster", name, &snapshot.clusters, |name| ClusterName::new(name).err()));
        findings.extend(snapshot.cluster(name).map_or_default(|meta| cluster(name, meta)));
    }
    for name in &snapshot.scope.topics {
        findings.extend(node("topic", name, &snapshot.topics, |name| TopicName::new(name).err()));
        findings.extend(snapshot.topic(name).map_or_default(|meta| topic(name, meta, snapshot)));
    }
    for name in &snapshot.scope.groups {
        findings.extend(node("group", name, &snapshot.groups, |name| GroupName::new(name).err()));
        let mut of_group = Vec::new();
        for finding in snapshot.group_per_topic(name).iter().flat_map(|meta| group(name, meta, snapshot)) {
            if !of_group.contains(&finding) {
                of_group.push(finding);
            }
        }
        findings.extend(of_group);
        findings.extend(snapshot.group(name).and_then(|meta| split_group(name, meta, snapshot)));
    }
    findings
}

/// Reports a node with an invalid name, no data or unreadable data.
fn node<M>(
    kind: &str,
    name: &str,
    entries: &Entries<M>,
    name_error: impl Fn(&str) -> Option<NameError>,
) -> Option<Finding> {
    let subject = Subject::new(kind, &name);
    if let Some(error) = name_error(name) {
        return Some(
            Finding::warning(subject, error.to_string())
                .means("no client can use an entry of this name")
                .action("delete the node manually and add the entry under another name"),
        );
    }
    match entries.filled.get(name) {
        Some(Ok(_)) => None,
        None => Some(
            Finding::warning(&subject, "the node is empty")
                .means("clients treat the entry as missing until its data is written")
                .action(format!(
                    "check again; if it stays empty, add it with `{}`",
                    zmsctl!("{} add {} --…", kind, name)
                )),
        ),
        Some(Err(error)) => Some(unreadable(&subject, kind, name, error)),
    }
}

fn unreadable(subject: &Subject, kind: &str, name: &str, error: &MetaError) -> Finding {
    let fix = match error {
        MetaError::Invalid { field, .. } | MetaError::Missing { field, .. } if field != "schema" => {
            format!("assign the field with `{}`", zmsctl!("{} set {} --…", kind, name))
        }
        _ => "fix the node manually".to_owned(),
    };
    Finding::error(subject, error.to_string())
        .means("running clients keep the last valid value; new ones fail")
        .action(format!("{fix}, or `{}` and add it again", zmsctl!("{} remove {} --force", kind, name)))
}

fn cluster(name: &str, meta: &ClusterMeta) -> Vec<Finding> {
    let subject = Subject::new("cluster", &name);
    let mut findings = dropped(&subject, Settings::Cluster, &meta.properties);
    let name = ClusterName::new(name);
    if let Some(Err(fault)) = name.ok().map(|name| Engines::default().resolve(&name, meta)) {
        findings.push(
            Finding::error(&subject, fault.to_string())
                .means("no client of this SDK can use the cluster or its topics and groups")
                .action("correct the entry with `zmsctl cluster set`; other kinds of broker need their own clients"),
        );
    }
    // Screening leaves only refused security properties, which clients never drop.
    if let Err(reason) =
        property::combination::check_cluster(&property::screen(Settings::Cluster, &meta.properties).0)
    {
        findings.push(
            Finding::error(&subject, reason)
                .means("services that start now cannot connect; running ones keep the clients that they have")
                .action("correct it with `zmsctl cluster set --property`"),
        );
    }
    findings.extend(large_messages(&subject, meta));
    let plain = meta.properties.iter().filter(|(name, value)| property::is_plain_secret(name, value));
    findings.extend(plain.map(|(property, _)| {
        Finding::warning(&subject, format!("{property} is stored in the registry in plain text"))
            .means("anyone who can read the registry can read the secret")
            .action(format!(
                "change the secret, and set {property} to ${{env:NAME}} or ${{file:/path}} with `zmsctl cluster set --property`"
            ))
    }));
    findings
}

/// Reports a `message.max.bytes` that does not fit the default send buffer.
fn large_messages(subject: &Subject, meta: &ClusterMeta) -> Option<Finding> {
    /// A topic's quota in the default send buffer.
    const DEFAULT_QUOTA: u64 = 16 << 20;
    let largest: u64 = meta.properties.get("message.max.bytes")?.trim().parse().ok()?;
    (largest > DEFAULT_QUOTA).then(|| {
        Finding::warning(subject, format!("message.max.bytes is {largest}, above a topic's quota in the send buffer"))
            .means(format!("services with the default buffer, {DEFAULT_QUOTA} bytes for a topic, cannot open a producer on it"))
            .action("lower it, or give every service that produces there a buffer of at least twice that size")
    })
}

fn topic(name: &str, meta: &TopicMeta, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    let subject = Subject::new("topic", &name);
    let mut findings = dropped(&subject, Settings::Producer, &meta.producer);
    findings.extend(missing_cluster(&subject, "is", &meta.cluster, snapshot));
    findings.extend(invalid_producer_settings(name, meta, snapshot));
    findings.extend(missing_gate(&subject, meta.gate.as_ref(), snapshot));
    findings
}

/// Reports a group whose topics stay on different clusters, as after the abort of one of their migrations.
fn split_group(name: &str, meta: &GroupMeta, snapshot: &RegistrySnapshot) -> Option<Finding> {
    let views = meta.per_topic();
    let is_migrating = views.iter().any(|view| snapshot.is_migrating(view.topic.as_str()));
    let other = views.iter().find(|view| view.cluster != meta.cluster).filter(|_| !is_migrating)?;
    let places: Vec<_> = views.iter().map(|view| format!("{} on {}", view.topic, view.cluster)).collect();
    let topics: Vec<_> = views.iter().map(|view| view.topic.as_str()).collect();
    let command =
        |cluster| format!("`{}`", zmsctl!("topic migrate").each("{}", &topics).each("--to {}", [cluster]));
    Some(
        Finding::warning(
            Subject::new("group", &name),
            format!("reads its topics on different clusters: {}", places.join(", ")),
        )
        .means("it receives all messages, but depends on each of these clusters")
        .action(format!("{}, or {}", command(&meta.cluster), command(&other.cluster))),
    )
}

fn group(name: &str, meta: &GroupMeta, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    let subject = Subject::new("group", &name);
    let mut findings = dropped(&subject, Settings::Consumer, &meta.consumer);
    let none = BTreeMap::new();
    let mut clusters = std::iter::once(&meta.cluster).chain(meta.gate.as_ref().map(|gate| &gate.cluster));
    let refused = clusters.find_map(|cluster| {
        let properties = snapshot.cluster(cluster.as_str()).map_or(&none, |cluster| &cluster.properties);
        consumer::check_overrides_on(&meta.consumer, properties).err()
    });
    if let Some(error) = refused {
        findings.push(
            Finding::error(&subject, format!("a consumer setting is refused: {error}"))
                .means(
                    "services that start now run without it; running ones keep the settings that they have",
                )
                .action(format!(
                    "correct the settings: `{}` or `--unset-consumer NAME`",
                    zmsctl!("group set {} --consumer NAME=VALUE", name)
                )),
        );
    }
    findings.extend(missing_cluster(&subject, "reads", &meta.cluster, snapshot));
    findings.extend(missing_gate(&subject, meta.gate.as_ref(), snapshot));
    let bound = &meta.topic;
    match (snapshot.topic(bound.as_str()), snapshot.topics.has_node(bound.as_str())) {
        (None, false) => findings.push(
            Finding::error(&subject, format!("reads topic {bound}, which is not in the registry"))
                .means("producers cannot resolve the topic; consumers read it on the group's cluster")
                .action(format!(
                    "`{}`, or remove the group",
                    zmsctl!("topic add {} --cluster {}", bound, meta.cluster)
                )),
        ),
        (Some(topic), _) if topic.cluster != meta.cluster && !snapshot.is_migrating(bound.as_str()) => {
            let (group_cluster, topic_cluster) = (&meta.cluster, &topic.cluster);
            findings.push(
                Finding::error(
                    &subject,
                    format!(
                        "reads topic {bound} on cluster {group_cluster}, but the topic is on {topic_cluster}"
                    ),
                )
                .means("new messages of the topic do not reach the group")
                .action(format!(
                    "`{}`, once it has consumed its backlog on {group_cluster}",
                    zmsctl!("group set {} --cluster {}", name, topic_cluster)
                )),
            );
        }
        _ => {}
    }
    if meta.broadcast {
        findings.push(
            Finding::note(&subject, "is a broadcast group")
                .means("each instance handles every message, except ZMS's Java consumers on Kafka, which share the partitions")
                .action("nothing, if this is intended"),
        );
    }
    if meta.suspend {
        findings.push(
            Finding::note(&subject, "is suspended")
                .means("its consumers are paused, except ZMS's Java consumers")
                .action(format!("`{}` resumes it", zmsctl!("group set {} --suspend false", name))),
        );
    }
    findings
}

/// Reports producer settings that are invalid on the topic's cluster or on its gray release cluster.
fn invalid_producer_settings(name: &str, meta: &TopicMeta, snapshot: &RegistrySnapshot) -> Option<Finding> {
    let none = BTreeMap::new();
    let gated = meta.gate.as_ref().map(|gate| &gate.cluster);
    let (cluster, error) = [Some(&meta.cluster), gated].into_iter().flatten().find_map(|cluster| {
        let properties = snapshot.cluster(cluster.as_str()).map_or(&none, |cluster| &cluster.properties);
        producer::check_overrides(&meta.producer, properties).err().map(|error| (cluster, error))
    })?;
    Some(
        Finding::error(
            Subject::new("topic", &name),
            format!("no producer can be opened for it on cluster {cluster}: {error}"),
        )
        .means("services that start now run without the topic's refused settings, if that is enough; running ones keep the settings that they have")
        .action(format!(
            "correct the settings: `{}` or `--unset-producer NAME`",
            zmsctl!("topic set {} --producer NAME=VALUE", name)
        )),
    )
}

fn missing_cluster(
    subject: &Subject,
    verb: &str,
    cluster: &ClusterName,
    snapshot: &RegistrySnapshot,
) -> Option<Finding> {
    if snapshot.clusters.has_node(cluster.as_str()) {
        return None;
    }
    Some(
        Finding::error(subject, format!("{verb} on cluster {cluster}, which is not in the registry"))
            .means("no client can be opened: sends and subscriptions fail")
            .action(format!("`{}`", zmsctl!("cluster add {} --bootstrap <host:port,…>", cluster))),
    )
}

fn missing_gate(
    subject: &Subject,
    gate: Option<&GrayRelease>,
    snapshot: &RegistrySnapshot,
) -> Option<Finding> {
    let cluster = &gate?.cluster;
    if snapshot.clusters.has_node(cluster.as_str()) {
        return None;
    }
    let Subject { kind, name } = subject;
    Some(
        Finding::error(
            subject,
            format!("its gray release uses cluster {cluster}, which is not in the registry"),
        )
        .means("the clients in the gray release fail; all others work")
        .action(format!(
            "`{}`, or `{}`",
            zmsctl!("cluster add {} --bootstrap <host:port,…>", cluster),
            zmsctl!("{} set {} --no-gate", kind, name)
        )),
    )
}

fn dropped(subject: &Subject, scope: Settings, settings: &BTreeMap<String, String>) -> Vec<Finding> {
    let flag = match scope {
        Settings::Cluster => "--unset-property",
        Settings::Producer => "--unset-producer",
        Settings::Consumer => "--unset-consumer",
    };
    let Subject { kind, name } = subject;
    let (_, dropped) = property::screen(scope, settings);
    let finding = |dropped: property::Dropped| {
        Finding::warning(subject, format!("the setting {} is not used: {}", dropped.name, dropped.reason))
            .means("clients ignore it and use their own value")
            .action(format!("`{}`", zmsctl!("{} set {}", kind, name).fixed(flag).each("{}", [&dropped.name])))
    };
    dropped.into_iter().map(finding).collect()
}
