//! Says how the change of a topic config can remove records.
//!
//! The names are those of `LogConfig` in Kafka 2.2 to 4.4. Any other config may remove every record.

/// These configs affect only new writes, replication or the layout of the files.
const HARMLESS: [&str; 27] = [
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "errors.deadletterqueue.group.enable",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "follower.replication.throttled.replicas",
    "index.interval.bytes",
    "leader.replication.throttled.replicas",
    // A broker applies these two only to segments that it has copied to remote storage.
    "local.retention.bytes",
    "local.retention.ms",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "message.downconversion.enable",
    "message.format.version",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.difference.max.ms",
    "message.timestamp.type",
    "min.insync.replicas",
    "preallocate",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    // This only permits a change of `remote.storage.enable`.
    "remote.log.delete.on.disable",
];

/// A lower value makes the log cleaner remove records or tombstones sooner. The cleaner skips the active
/// segment, so the limits of a segment count too.
const COMPACTION_DELAYS: [&str; 8] = [
    "delete.retention.ms",
    "internal.segment.bytes",
    "max.compaction.lag.ms",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "segment.bytes",
    "segment.index.bytes",
    "segment.ms",
];

/// The effect of one change on the stored records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Harmless,
    /// The [retention](super::expiry) changes.
    Retention,
    /// Older values of a key and tombstones may be removed sooner. The latest values stay.
    EarlierCompaction,
    /// Any record may be removed.
    AnyRecord,
}

impl Effect {
    /// Judges a change between two effective values. A value is `None` if it could not be read.
    pub(crate) fn of(name: &str, from: Option<&str>, to: Option<&str>, is_compacted: bool) -> Self {
        let is = |value: Option<&str>, word| value.is_some_and(|it| it.trim().eq_ignore_ascii_case(word));
        let number = |value: Option<&str>| value?.trim().parse::<f64>().ok();
        let is_at_least =
            |one, other| number(one).zip(number(other)).is_some_and(|(one, other)| one >= other);
        let unless = |is_harmless, effect| if is_harmless { Self::Harmless } else { effect };
        match name {
            _ if super::expiry::CONFIGS.contains(&name) => Self::Retention,
            _ if HARMLESS.contains(&name) || (from.is_some() && from == to) => Self::Harmless,
            _ if COMPACTION_DELAYS.contains(&name) => {
                unless(!is_compacted || is_at_least(to, from), Self::EarlierCompaction)
            }
            // The jitter is subtracted from `segment.ms`.
            "segment.jitter.ms" => unless(!is_compacted || is_at_least(from, to), Self::EarlierCompaction),
            // Turning it off deletes the remote segments, and librdkafka cannot read where they end.
            "remote.storage.enable" => unless(is(from, "false") || is(to, "true"), Self::AnyRecord),
            // A replica that lacks records may become the leader, and the others then truncate their logs.
            "unclean.leader.election.enable" => unless(is(from, "true") || is(to, "false"), Self::AnyRecord),
            _ => Self::AnyRecord,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Effect::*, *};

    #[test]
    fn every_config_that_a_migration_knows_is_classified() {
        for name in zms_sdk_operator::migration::classified_settings() {
            // One of the two directions is safe for every config that is known.
            let effects = [("false", "true"), ("true", "false")]
                .map(|(from, to)| Effect::of(name, Some(from), Some(to), false));
            assert_ne!(effects, [AnyRecord; 2], "{name}");
        }
    }

    #[test]
    fn a_change_is_harmless_only_if_that_is_known() {
        for (name, from, to, if_compacted, otherwise) in [
            ("compression.type", "producer", Some("zstd"), Harmless, Harmless),
            ("local.retention.ms", "-2", Some("1"), Harmless, Harmless),
            ("retention.ms", "9", Some("5"), Retention, Retention),
            ("min.compaction.lag.ms", "9", Some("0"), EarlierCompaction, Harmless),
            ("min.compaction.lag.ms", "9", Some("10"), Harmless, Harmless),
            ("min.cleanable.dirty.ratio", "0.5", Some("0.01"), EarlierCompaction, Harmless),
            ("segment.ms", "9", None, EarlierCompaction, Harmless),
            ("segment.jitter.ms", "0", Some("9"), EarlierCompaction, Harmless),
            ("remote.storage.enable", "true", None, AnyRecord, AnyRecord),
            ("remote.storage.enable", "false", Some("true"), Harmless, Harmless),
            ("unclean.leader.election.enable", "false", Some("TRUE"), AnyRecord, AnyRecord),
            ("unclean.leader.election.enable", "true", None, Harmless, Harmless),
            ("vendor.setting", "1", Some("2"), AnyRecord, AnyRecord),
            ("vendor.setting", "1", Some("1"), Harmless, Harmless),
        ] {
            let effects = [true, false].map(|is_compacted| Effect::of(name, Some(from), to, is_compacted));
            assert_eq!(effects, [if_compacted, otherwise], "{name} from {from} to {to:?}");
        }
    }
}
