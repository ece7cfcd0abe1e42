//! The keys and values that stand for an entry in the file. Defaults and plain-text secrets are left out.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use zms_core::metadata::{
    property::{is_plain_secret, suggests_secret},
    unknown_fields,
};
use zms_sdk_client::consumer::ConsumeFrom;
use zms_sdk_operator::admin::{BrokerKind, ClusterMeta, GroupMeta, StatisticsLogger, TopicMeta};

use crate::ops::{brokers::description::gray_release_json, registry::migration_nodes::MigrationNodes};

/// Values are strings, numbers, booleans, arrays of strings, or objects of those.
pub(crate) type Fields = Map<String, Value>;

/// The key for an entry's unknown fields.
pub(crate) const EXTRA: &str = "extra";
pub(crate) const OMITTED_SECRETS: &str = "omitted_secrets";

pub(crate) fn of_cluster(path: &str, meta: &ClusterMeta) -> Fields {
    let secrets = meta.properties.iter().filter(|(name, value)| is_plain_secret(name, value));
    let mut omitted: Vec<_> = secrets.map(|(name, _)| name.as_str()).collect();
    let mut unknown = extra(path, &meta.encode());
    if suggests_secret(&unknown) {
        unknown.clear();
        omitted.push(EXTRA);
    }
    let pool = meta.pool_settings().unwrap_or_default();
    without_defaults(json!({
        "bootstrap": meta.bootstrap,
        "broker": (meta.broker != BrokerKind::Kafka).then(|| meta.broker.as_str()),
        "cluster_id": meta.kafka_id,
        "server_ips": meta.server_ips(),
        "pool": pool.pool,
        "max_replicas": pool.max_replicas,
        "max_rate": pool.max_rate,
        "format": meta.format().to_string(),
        "properties": without_secrets(&meta.properties),
        OMITTED_SECRETS: omitted,
        EXTRA: unknown,
    }))
}

pub(crate) fn of_topic(path: &str, meta: &TopicMeta) -> Fields {
    without_defaults(json!({
        "cluster": meta.cluster.as_str(),
        "standby": meta.standby.as_ref().map(ToString::to_string),
        "format": meta.format().to_string(),
        "statistics": (meta.statistics == StatisticsLogger::Disk).then_some("disk"),
        "gate": gray_release_json(meta.gate.as_ref()),
        "producer": without_secrets(&meta.producer),
        EXTRA: extra(path, &meta.encode()),
    }))
}

pub(crate) fn of_group(path: &str, meta: &GroupMeta) -> Fields {
    let topics: Vec<_> = meta.topic_names().iter().map(ToString::to_string).collect();
    let elsewhere = topics.iter().zip(meta.topic_clusters()).filter(|(_, cluster)| **cluster != meta.cluster);
    let elsewhere: Fields =
        elsewhere.map(|(topic, cluster)| (topic.clone(), cluster.as_str().into())).collect();
    without_defaults(json!({
        "topics": topics,
        "cluster": meta.cluster.as_str(),
        "topic_clusters": elsewhere,
        "format": meta.format().to_string(),
        "consume_from": (meta.consume_from != ConsumeFrom::Earliest).then(|| meta.consume_from.to_string()),
        "broadcast": meta.broadcast,
        "suspend": meta.suspend,
        "retries": meta.retry_topic.as_ref().map(ToString::to_string),
        "dead_letters": meta.dead_letter_topic.as_ref().map(ToString::to_string),
        "gate": gray_release_json(meta.gate.as_ref()),
        "consumer": without_secrets(&meta.consumer),
        EXTRA: extra(path, &meta.encode()),
    }))
}

pub(crate) fn of_migration(_path: &str, nodes: &MigrationNodes) -> Fields {
    without_defaults(json!({ "record": nodes.data, "nodes": nodes.children }))
}

/// Clients take secrets only from a cluster's entry, so a restored topic or group does not need its own.
fn without_secrets(properties: &BTreeMap<String, String>) -> Fields {
    let shown = properties.iter().filter(|(name, value)| !is_plain_secret(name, value));
    shown.map(|(name, value)| (name.clone(), json!(value))).collect()
}

/// The data comes from a parsed entry, so it parses again.
fn extra(path: &str, data: &[u8]) -> String {
    unknown_fields(path, data).unwrap_or_default()
}

fn without_defaults(object: Value) -> Fields {
    let Value::Object(mut fields) = object else { return Fields::new() };
    fields.retain(|_, value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        _ => true,
    });
    fields
}
