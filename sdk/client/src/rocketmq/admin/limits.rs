//! The settings of a broker that a migration compares with those of a Kafka topic.

use std::collections::BTreeMap;

use futures_util::future::try_join;

use crate::{
    engine::{EngineError, FailureKind},
    rocketmq::{
        broker::{Broker, TopicConfig},
        error::failure,
    },
};

const NAMES: [&str; 11] = [
    "allAckInSyncStateSet",
    "brokerRole",
    "dLegerPeers",
    "enableAutoInSyncReplicas",
    "enableControllerMode",
    "enableDLegerCommitLog",
    "enableSlaveActingMaster",
    "fileReservedTime",
    "inSyncReplicas",
    "maxMessageSize",
    "minInSyncReplicas",
];

/// Lacks the settings that the broker's version does not have.
type Settings = BTreeMap<&'static str, String>;

/// A limit is `None` if a broker does not report it.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    max_message_bytes: Option<i64>,
    retention_hours: Option<i64>,
    /// The least number of replicas that have a message when the master acknowledges it.
    pub(super) min_in_sync: Option<i32>,
    /// This is an attribute of a topic, which brokers have no default for.
    is_compacted: bool,
}

impl Limits {
    pub(super) async fn read(broker: &Broker) -> Result<Self, EngineError> {
        let values = NAMES.into_iter().zip(broker.settings(NAMES).await?);
        let settings: Settings = values.filter_map(|(name, value)| Some((name, value?))).collect();
        let number = |name| settings.get(name)?.parse().ok();
        Ok(Self {
            max_message_bytes: number("maxMessageSize"),
            retention_hours: number("fileReservedTime"),
            min_in_sync: min_in_sync(&settings).map(|count| count.max(1)),
            is_compacted: false,
        })
    }

    pub(super) async fn of_topic(broker: &Broker, topic: &str) -> Result<Self, EngineError> {
        let (limits, topics) = try_join(Self::read(broker), broker.topics()).await?;
        let is_compacted = match topics.get(topic).and_then(TopicConfig::cleanup_policy) {
            None | Some("DELETE") => false,
            Some("COMPACTION") => true,
            // Callers take a topic that is not compacted for one that keeps each record until it expires.
            Some(other) => {
                let reason = format!("the topic has the unknown cleanup.policy {other:?} on {}", broker.name);
                return Err(failure(FailureKind::Unsuited, reason));
            }
        };
        Ok(Self { is_compacted, ..limits })
    }

    /// A limit that is unknown on one broker stays unknown.
    pub(super) fn lowest(self, other: Self) -> Self {
        Self {
            max_message_bytes: self.max_message_bytes.min(other.max_message_bytes),
            retention_hours: self.retention_hours.min(other.retention_hours),
            min_in_sync: self.min_in_sync.min(other.min_in_sync),
            is_compacted: self.is_compacted || other.is_compacted,
        }
    }

    /// Returns each known setting with its names on a Kafka topic and on a Kafka broker. No version has a
    /// size limit for one topic, or replaces the timestamp of a producer.
    pub(super) fn as_kafka(self) -> impl Iterator<Item = (&'static str, &'static str, String)> {
        let policy = if self.is_compacted { "compact" } else { "delete" };
        let retention_ms = self.retention_hours.map(|hours| hours.saturating_mul(3_600_000));
        let settings = [
            ("cleanup.policy", "log.cleanup.policy", Some(policy.to_owned())),
            ("max.message.bytes", "message.max.bytes", self.max_message_bytes.map(|it| it.to_string())),
            ("message.timestamp.type", "log.message.timestamp.type", Some("CreateTime".to_owned())),
            ("min.insync.replicas", "min.insync.replicas", self.min_in_sync.map(|it| it.to_string())),
            ("retention.bytes", "log.retention.bytes", Some("-1".to_owned())),
            ("retention.ms", "log.retention.ms", retention_ms.map(|it| it.to_string())),
        ];
        settings.into_iter().filter_map(|(on_topic, on_broker, value)| Some((on_topic, on_broker, value?)))
    }
}

fn min_in_sync(settings: &Settings) -> Option<i32> {
    let is_on = |name: &str| settings.get(name).is_some_and(|value| value == "true");
    if is_on("enableDLegerCommitLog") {
        return i32::try_from(settings.get("dLegerPeers")?.split_terminator(';').count() / 2 + 1).ok();
    }
    if settings.get("brokerRole")? != "SYNC_MASTER" {
        return Some(1);
    }
    // Version 4 lacks the setting, and always waits for one slave.
    if !settings.contains_key("inSyncReplicas") {
        return Some(2);
    }
    // Such a master waits only for the replicas that are in sync, as long as it has the minimum.
    let adapts = if is_on("enableControllerMode") {
        is_on("allAckInSyncStateSet")
    } else {
        is_on("enableSlaveActingMaster") && is_on("enableAutoInSyncReplicas")
    };
    settings.get(if adapts { "minInSyncReplicas" } else { "inSyncReplicas" })?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_minimum_depends_on_the_version_and_the_mode_of_replication() {
        let minimum = |text: &'static str| {
            let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
            let sync = [("brokerRole", "SYNC_MASTER"), ("minInSyncReplicas", "2")];
            min_in_sync(
                &sync.into_iter().chain(pairs).map(|(name, value)| (name, value.to_owned())).collect(),
            )
        };
        assert_eq!(minimum(""), Some(2));
        assert_eq!(minimum("inSyncReplicas=1"), Some(1));
        assert_eq!(minimum("inSyncReplicas=3"), Some(3));
        assert_eq!(minimum("inSyncReplicas=3 brokerRole=ASYNC_MASTER"), Some(1));
        assert_eq!(minimum("inSyncReplicas=3 enableAutoInSyncReplicas=true"), Some(3));
        assert_eq!(
            minimum("inSyncReplicas=3 enableAutoInSyncReplicas=true enableSlaveActingMaster=true"),
            Some(2)
        );
        assert_eq!(minimum("inSyncReplicas=1 enableControllerMode=true"), Some(1));
        assert_eq!(minimum("inSyncReplicas=1 enableControllerMode=true allAckInSyncStateSet=true"), Some(2));
        assert_eq!(minimum("enableDLegerCommitLog=true dLegerPeers=a;b;c;d;e"), Some(3));
        assert_eq!(min_in_sync(&Settings::new()), None);
    }
}
