//! Resolves registry entries to a cluster, applying gray release and the topic's migration record.
//!
//! The migration record takes precedence. While a migration runs it selects the cluster for producers and consumers, and
//! gray release is ignored.

use crate::{
    metadata::{
        BrokerKind, ChangeId, ClusterMeta, ClusterSpec, GrayRelease, GroupMeta, SecretsMark, TopicMeta,
        name::ClusterName,
        property::{self, Dropped, Scope},
    },
    migration::{MigrationRecord, Phase, ProducerRoute, names_no_clusters, not_understood, producer_route},
    routing::route::Traffic,
};

/// The cluster that a topic's producers or a group's consumers use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The cluster.
    pub cluster: ClusterName,
    /// While held, producers queue their messages and consumers pause.
    pub traffic: Traffic,
}

impl Target {
    fn open(cluster: &ClusterName) -> Self {
        Self { cluster: cluster.clone(), traffic: Traffic::Open }
    }

    fn held(cluster: &ClusterName, reason: String) -> Self {
        Self { cluster: cluster.clone(), traffic: Traffic::Held { reason } }
    }
}

/// Returns the cluster that a producer with the addresses `own` sends to. `record` must have been read before `topic`.
pub fn topic_target(record: Option<&MigrationRecord>, topic: &TopicMeta, own: &[String]) -> Target {
    let running = record.filter(|record| record.is_running());
    let node = match running {
        None => gated(topic.gate.as_ref(), &topic.cluster, own),
        Some(_) => &topic.cluster,
    };
    match producer_route(record, node) {
        ProducerRoute::To(cluster) => Target::open(&cluster),
        ProducerRoute::Hold { reason } => Target::held(&topic.cluster, reason),
    }
}

/// Returns the primary cluster of a consumer with the addresses `own`.
///
/// `record` belongs to the group's topic and must have been read before `group`.
/// [`member_plan`](crate::migration::member_plan) decides when the consumer joins a second cluster and how it drains the
/// first.
pub fn group_target(record: Option<&MigrationRecord>, group: &GroupMeta, own: &[String]) -> Target {
    let Some(record) = record.filter(|record| record.is_running()) else {
        return Target::open(gated(group.gate.as_ref(), &group.cluster, own));
    };
    match &record.phase {
        Phase::Prepare | Phase::Fence | Phase::Cut | Phase::Settle => match &record.from {
            Some(from) => Target::open(from),
            None => Target::held(&group.cluster, names_no_clusters(record)),
        },
        Phase::Idle | Phase::Init | Phase::Drain | Phase::Closing => Target::open(&group.cluster),
        Phase::Unknown(_) => Target::held(&group.cluster, not_understood(record)),
    }
}

fn gated<'a>(gate: Option<&'a GrayRelease>, cluster: &'a ClusterName, own: &[String]) -> &'a ClusterName {
    gate.filter(|gate| gate.admits(own)).map_or(cluster, |gate| &gate.cluster)
}

/// A resolved cluster entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterDescription {
    /// The settings for the cluster's clients.
    pub spec: ClusterSpec,
    /// Properties that the registry may not set. The caller logs them once.
    pub dropped: Vec<Dropped>,
}

/// The reason why no client can be opened for a cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterFault {
    /// The entry has no bootstrap servers.
    #[error(
        "cluster {cluster} has no bootstrap servers; set them with `{}`",
        zmsctl!("cluster set {} --bootstrap <host:port,…>", cluster)
    )]
    NoBootstrap {
        /// The cluster.
        cluster: ClusterName,
    },
    /// There is no engine for the entry's broker kind.
    #[error(
        "cluster {cluster} is of type {kind}, for which no engine is registered; kafka is built in, and rocketmq needs the cargo feature `rocketmq`"
    )]
    UnsupportedBroker {
        /// The cluster.
        cluster: ClusterName,
        /// The broker kind in the entry.
        kind: BrokerKind,
    },
    /// The entry misspells `security.protocol`. Without that property a client would connect in plain text.
    #[error("cluster {cluster} has the unknown property {property}; did you mean security.protocol?")]
    MisspeltSecurityProtocol {
        /// The cluster.
        cluster: ClusterName,
        /// The misspelt name.
        property: String,
    },
}

/// The property in which a resolved [`ClusterSpec`] carries a broker kind other than Kafka.
///
/// Callers build a `ClusterSpec` by literal, so it cannot gain a field. The registry cannot set this property, and the SDK
/// removes it before an engine sees the spec.
pub const BROKER_KIND_PROPERTY: &str = "zms.broker.kind";

/// The property that carries [`ClusterMeta::producer_expiration`] in the same way.
pub const PRODUCER_EXPIRATION_PROPERTY: &str = "zms.producer.expiration.ms";

/// The producer expiration that clients assume if the entry has none. Kafka's default is a day.
pub const ASSUMED_PRODUCER_EXPIRATION: std::time::Duration = std::time::Duration::from_mins(20);

/// Resolves the entry of a Kafka cluster; see [`resolve_cluster`].
///
/// # Errors
/// [`ClusterFault`] if no client can be opened for the cluster, or it is of another kind.
pub fn cluster_spec(
    name: &ClusterName,
    meta: &ClusterMeta,
    changed: ChangeId,
) -> Result<ClusterDescription, ClusterFault> {
    resolve_cluster(name, meta, changed, &[BrokerKind::Kafka])
}

/// Converts a cluster's entry to client settings. Properties that the registry may not set are dropped and listed in the
/// result.
///
/// # Errors
/// [`ClusterFault`] if no client can be opened for the cluster, or its broker kind is not in `supported`.
pub fn resolve_cluster(
    name: &ClusterName,
    meta: &ClusterMeta,
    changed: ChangeId,
    supported: &[BrokerKind],
) -> Result<ClusterDescription, ClusterFault> {
    if !supported.iter().any(|kind| kind.as_str().eq_ignore_ascii_case(meta.broker.as_str())) {
        return Err(ClusterFault::UnsupportedBroker { cluster: name.clone(), kind: meta.broker.clone() });
    }
    let servers = meta.bootstrap.split(|char: char| char == ',' || char.is_whitespace());
    let servers: Vec<&str> = servers.filter(|server| !server.is_empty()).collect();
    if servers.is_empty() {
        return Err(ClusterFault::NoBootstrap { cluster: name.clone() });
    }
    let (mut properties, dropped) = property::screen(Scope::Cluster, &meta.properties);
    let misspelt =
        dropped.iter().find(|it| property::nearest(["security.protocol"].into_iter(), &it.name).is_some());
    if let Some(misspelt) = misspelt.filter(|_| !properties.contains_key("security.protocol")) {
        return Err(ClusterFault::MisspeltSecurityProtocol {
            cluster: name.clone(),
            property: misspelt.name.clone(),
        });
    }
    if meta.broker != BrokerKind::Kafka {
        properties.insert(BROKER_KIND_PROPERTY.to_owned(), meta.broker.to_string());
    }
    if let Some(expiration) = meta.producer_expiration() {
        properties.insert(PRODUCER_EXPIRATION_PROPERTY.to_owned(), expiration.as_millis().to_string());
    }
    let spec = ClusterSpec {
        name: name.clone(),
        bootstrap: servers.join(","),
        kafka_id: meta.kafka_id.clone(),
        properties,
        secrets: SecretsMark::default(),
        changed,
    };
    Ok(ClusterDescription { spec, dropped })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Format, name::TopicName};

    fn name(name: &str) -> ClusterName {
        ClusterName::new(name).unwrap()
    }

    fn topic(cluster: &str, gate: Option<GrayRelease>) -> TopicMeta {
        let mut topic = TopicMeta::new("/zms/topic/t", Format::Json, name(cluster));
        topic.gate = gate;
        topic
    }

    fn group(cluster: &str, gate: Option<GrayRelease>) -> GroupMeta {
        let topic = TopicName::new("t").unwrap();
        let mut group = GroupMeta::new("/zms/consumergroup/g", Format::Json, topic, name(cluster));
        group.gate = gate;
        group
    }

    fn record(phase: &str, tail: &str) -> MigrationRecord {
        let data = format!(
            r#"{{"schema":1,"id":"m1","phase":"{phase}","mode":"ordered","round":2,"from":"a","to":"b","tail":"{tail}"}}"#
        );
        MigrationRecord::parse("/zms/migration/t", data.as_bytes()).unwrap().unwrap()
    }

    /// The cluster, with a `!` in front if traffic is held.
    fn shown(target: &Target) -> String {
        let mark = if target.traffic == Traffic::Open { "" } else { "!" };
        format!("{mark}{}", target.cluster)
    }

    #[test]
    fn each_phase_routes_producers_and_consumers_as_the_protocol_specifies() {
        // In the middle of a phase the group's entry may name another cluster than the one being consumed.
        let phases = [
            ("idle", "", "n", "n"),
            ("init", "", "n", "n"),
            ("prepare", "", "n", "a"),
            ("fence", "", "!n", "a"),
            ("cut", "", "!n", "a"),
            ("settle", "", "b", "a"),
            ("drain", "", "b", "n"),
            ("closing", "a", "b", "n"),
            ("closing", "b", "a", "n"),
            ("closing", "c", "!n", "n"),
            ("closing", "", "!n", "n"),
            ("warp", "", "!n", "!n"),
        ];
        for (phase, tail, sent, handled) in phases {
            let record = record(phase, tail);
            assert_eq!(shown(&topic_target(Some(&record), &topic("n", None), &[])), sent, "{phase} {tail}");
            let consumed = group_target(Some(&record), &group("n", None), &[]);
            assert_eq!(shown(&consumed), handled, "{phase} {tail}");
        }
        assert_eq!(shown(&topic_target(None, &topic("n", None), &[])), "n");
        assert_eq!(shown(&group_target(None, &group("n", None), &[])), "n");
    }

    #[test]
    fn gray_release_applies_to_listed_clients_unless_a_migration_runs() {
        let own = ["10.1.1.10".to_owned()];
        let gate = Some(GrayRelease { addresses: own.to_vec(), cluster: name("gray") });
        let (topic, group) = (topic("n", gate.clone()), group("n", gate));
        assert_eq!(shown(&topic_target(None, &topic, &own)), "gray");
        assert_eq!(shown(&topic_target(Some(&record("idle", "")), &topic, &own)), "gray");
        assert_eq!(shown(&group_target(None, &group, &own)), "gray");
        assert_eq!(shown(&topic_target(None, &topic, &["10.1.1.1".to_owned()])), "n");
        assert_eq!(shown(&topic_target(Some(&record("prepare", "")), &topic, &own)), "n");
        assert_eq!(shown(&group_target(Some(&record("drain", "")), &group, &own)), "n");
    }

    #[test]
    fn a_held_topic_says_why() {
        let target = topic_target(Some(&record("fence", "")), &topic("a", None), &[]);
        let Traffic::Held { reason } = target.traffic else { panic!("not held") };
        assert_eq!(reason, "migration m1 is in phase fence, round 2");
    }

    #[test]
    fn a_spec_omits_properties_that_the_registry_may_not_set() {
        let data = "bootAddr= h1:9092 , h2:9092,\nbrokerType=KAFKA\nclusterId=X\nproperties.sasl.username=u\nproperties.client.id=x";
        let meta = ClusterMeta::parse("/zms/cluster/a", data.as_bytes()).unwrap().unwrap();
        let described = cluster_spec(&name("a"), &meta, ChangeId(7)).unwrap();
        let properties = [("sasl.username".to_owned(), "u".to_owned())].into();
        let expected = ClusterSpec {
            name: name("a"),
            bootstrap: "h1:9092,h2:9092".to_owned(),
            kafka_id: Some("X".to_owned()),
            properties,
            secrets: SecretsMark::default(),
            changed: ChangeId(7),
        };
        assert_eq!(described.spec, expected);
        assert_eq!(described.dropped.len(), 1);
        assert_eq!(described.dropped[0].name, "client.id");
    }

    #[test]
    fn a_cluster_without_servers_or_of_another_kind_is_a_fault() {
        let fault = |data: &str| {
            let meta = ClusterMeta::parse("/zms/cluster/a", data.as_bytes()).unwrap().unwrap();
            cluster_spec(&name("a"), &meta, ChangeId(1)).unwrap_err()
        };
        assert_eq!(fault("brokerType=kafka\nbootAddr= , "), ClusterFault::NoBootstrap { cluster: name("a") });
        let kind = BrokerKind::RocketMq;
        let expected = ClusterFault::UnsupportedBroker { cluster: name("a"), kind };
        assert_eq!(fault("brokerType=RocketMQ\nbootAddr=h"), expected);
    }
}
