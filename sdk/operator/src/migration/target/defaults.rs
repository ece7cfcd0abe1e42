//! The settings that a new topic inherits from a cluster's brokers.

use zms_sdk_client::engine::{BrokerSettings, EngineError};

use super::{MinInSyncRule, TopicSettings, number};

/// Topic settings that affect clients or durability, each with the broker setting that provides its default.
const SYNONYMS: [(&str, &str); 15] = [
    ("cleanup.policy", "log.cleanup.policy"),
    ("compression.type", "compression.type"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("max.decompressed.message.bytes", "max.decompressed.message.bytes"),
    ("max.message.bytes", "message.max.bytes"),
    ("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms"),
    ("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms"),
    ("message.timestamp.difference.max.ms", "log.message.timestamp.difference.max.ms"),
    ("message.timestamp.type", "log.message.timestamp.type"),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    ("min.insync.replicas", "min.insync.replicas"),
    ("retention.bytes", "log.retention.bytes"),
    ("segment.bytes", "log.segment.bytes"),
    ("unclean.leader.election.enable", "unclean.leader.election.enable"),
];

/// The other topic settings of Kafka 2.2 to 4.4. A new topic inherits them from the target's brokers unless
/// the source topic sets them, because they change neither which records are accepted nor how long they are
/// kept.
const UNCOMPARED: [&str; 25] = [
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
    // A topic that enables this belongs to the brokers, and does not migrate.
    "errors.deadletterqueue.group.enable",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "follower.replication.throttled.replicas",
    "index.interval.bytes",
    "internal.segment.bytes",
    "leader.replication.throttled.replicas",
    "local.retention.bytes",
    "local.retention.ms",
    "message.downconversion.enable",
    "message.format.version",
    "min.cleanable.dirty.ratio",
    "preallocate",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "segment.index.bytes",
    "segment.jitter.ms",
    "segment.ms",
];

/// Returns every topic setting whose effect on a migration has been judged. One test compares them with those
/// of the default broker, and another with those that `zmsctl`'s deletion guard knows.
pub fn classified_settings() -> impl Iterator<Item = &'static str> {
    SYNONYMS.into_iter().map(|(name, _)| name).chain(["retention.ms"]).chain(UNCOMPARED)
}

/// A cluster's defaults for topics.
pub(super) struct TopicDefaults {
    /// The defaults on which the brokers agree, under their topic-level names.
    pub(super) settings: TopicSettings,
    pub(super) rule: MinInSyncRule,
    /// Why there are none.
    pub(super) error: Option<String>,
}

impl TopicDefaults {
    pub(super) fn new(brokers: &Result<Vec<BrokerSettings>, EngineError>) -> Self {
        let unknown =
            |error| Self { settings: TopicSettings::new(), rule: MinInSyncRule::Unknown, error: Some(error) };
        match brokers.as_deref() {
            Ok(all @ [first, ..]) => {
                Self { settings: topic_defaults(all), rule: MinInSyncRule::of(&first.settings), error: None }
            }
            Ok([]) => unknown("no broker reports its settings".to_owned()),
            Err(error) => unknown(error.to_string()),
        }
    }
}

/// Returns the defaults on which `brokers` agree, under their topic-level names.
pub fn topic_defaults(brokers: &[BrokerSettings]) -> std::collections::BTreeMap<String, String> {
    let mut each = brokers.iter().map(|broker| inherited(&broker.settings));
    let mut settings = each.next().unwrap_or_default();
    for other in each {
        settings.retain(|name, value| other.get(name) == Some(value));
    }
    settings
}

/// Whether a difference in this setting is worth showing although neither topic overrides it.
pub(super) fn is_significant(name: &str) -> bool {
    name == "retention.ms" || SYNONYMS.iter().any(|(setting, _)| *setting == name)
}

fn inherited(broker: &TopicSettings) -> TopicSettings {
    let retention =
        [("log.retention.ms", 1), ("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)]
            .into_iter()
            .find_map(|(name, unit)| Some(number(broker, name)?.saturating_mul(unit).max(-1)));
    let renamed = SYNONYMS
        .into_iter()
        .filter_map(|(name, synonym)| Some((name.to_owned(), broker.get(synonym)?.clone())));
    renamed.chain(retention.map(|ms| ("retention.ms".to_owned(), ms.to_string()))).collect()
}
