use zms_core::migration::Risk;
use zms_sdk_client::engine::BrokerSettings;

use super::*;

fn settings(text: &str) -> TopicSettings {
    text.split_whitespace()
        .map(|pair| pair.split_once('=').unwrap())
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn config(replication: i32, own: &str, inherited: &str) -> TopicConfig {
    let overrides = settings(own).into_keys().collect();
    TopicConfig { replication, settings: settings(&format!("{inherited} {own}")), overrides }
}

fn cluster() -> ClusterName {
    ClusterName::new("b").unwrap()
}

#[test]
fn an_inherited_value_becomes_an_override_only_if_the_target_might_change_it() {
    let inherited = "retention.ms=7200000 min.insync.replicas=1 delete.retention.ms=900 segment.ms=5";
    let source = config(1, "cleanup.policy=compact", inherited);
    let created = |brokers: &[&str]| {
        let brokers = brokers.iter().map(|text| BrokerSettings { broker: 0, settings: settings(text) });
        definition::overrides(&source, &TopicDefaults::new(&Ok(brokers.collect())).settings)
    };
    let same = "log.retention.hours=2 min.insync.replicas=1 log.cleaner.delete.retention.ms=900";
    let shorter = format!("{same} log.retention.minutes=5 log.cleaner.delete.retention.ms=1");
    let pinned = "cleanup.policy=compact retention.ms=7200000 delete.retention.ms=900";
    assert_eq!(created(&[same, same]), settings("cleanup.policy=compact"));
    assert_eq!(created(&[same, &shorter]), settings(pinned));
    assert_eq!(created(&[]), settings(&format!("{pinned} min.insync.replicas=1")));
}

#[test]
fn only_a_definite_rejection_of_an_optional_setting_omits_it() {
    let source = settings("retention.ms=-1 segment.ms=5");
    let negotiate = |failing: &str, kind| {
        let topic = TopicName::new("t").unwrap();
        let topic = NewTopic { topic, partitions: 1, replication: Some(1), settings: source.clone() };
        let validate = |topic: &NewTopic| {
            if topic.settings.contains_key(failing) {
                Err(EngineError { kind, reason: String::new() })
            } else {
                Ok(())
            }
        };
        Definition::negotiate(topic, &source, &settings("retention.ms=9"), &validate)
            .ok()
            .map(|definition| definition.topic.settings)
    };
    assert_eq!(negotiate("segment.ms", FailureKind::Rejected), Some(settings("retention.ms=-1")));
    assert_eq!(negotiate("segment.ms", FailureKind::Unreachable), None);
    assert_eq!(negotiate("retention.ms", FailureKind::Rejected), None);
}

#[test]
fn a_difference_blocks_only_if_it_loses_records_or_rejects_sends() {
    use CheckStatus::{Block, Pass, Warn};
    let shorter = (Block, Some(Risk::ShorterRetention));
    for (policy, name, before, after, expected) in [
        ("delete", "retention.ms", "-1", "9", shorter),
        ("delete", "retention.bytes", "10", "9", shorter),
        ("delete", "retention.ms", "9", "-1", (Warn, None)),
        ("compact", "retention.ms", "-1", "9", (Warn, None)),
        ("compact", "delete.retention.ms", "10", "9", shorter),
        ("compact", "min.compaction.lag.ms", "10", "0", shorter),
        ("delete", "delete.retention.ms", "10", "9", (Warn, None)),
        ("", "cleanup.policy", "delete", "compact", (Block, Some(Risk::CleanupPolicy))),
        ("", "cleanup.policy", "compact", "compact,delete", (Block, Some(Risk::CleanupPolicy))),
        ("", "cleanup.policy", "compact,delete", "delete", (Warn, None)),
        ("", "cleanup.policy", "compact,delete", "delete,compact", (Pass, None)),
        ("delete", "max.message.bytes", "2000000", "1048588", (Block, Some(Risk::SmallerMessageLimit))),
        ("delete", "max.message.bytes", "1048588", "1000012", (Warn, None)),
    ] {
        let [source, target] = [before, after]
            .map(|value| config(1, &format!("{name}={value}"), &format!("cleanup.policy={policy}")));
        let checks = Comparison { source: &source, target: &target, cluster: &cluster() }.settings();
        let found: Vec<_> = checks.iter().map(|check| (check.status, check.risk)).collect();
        assert_eq!(found, [expected], "{name} from {before} to {after}");
    }
}

#[test]
fn fence_settings_are_replaced_by_the_saved_ones_or_count_as_unknown() {
    let record =
        Record::parse("/r", br#"{"schema":1,"phase":"idle","closed":{"prev":{"b":"7000"}}}"#).unwrap();
    let mut closed = config(1, "max.message.bytes=0 compression.type=lz4", "");
    remove_fence(&mut closed, record.as_ref(), &cluster(), &TopicSettings::new());
    assert_eq!(closed, config(1, "max.message.bytes=7000 compression.type=lz4", ""));

    let mut fenced = config(1, "max.message.bytes=78 compression.type=gzip", "");
    remove_fence(&mut fenced, None, &cluster(), &TopicSettings::new());
    assert_eq!(definition::overrides(&fenced, &TopicSettings::new()), TopicSettings::new());
    let checks = Comparison { source: &closed, target: &fenced, cluster: &cluster() }.settings();
    assert_eq!(checks[0].status, CheckStatus::Unknown);
}

#[test]
fn a_safer_default_is_kept_unless_one_lost_broker_would_stop_writes() {
    let defaults = settings("min.insync.replicas=2");
    let created = |factor| definition::overrides(&config(factor, "", "min.insync.replicas=1"), &defaults);
    assert_eq!(created(3), TopicSettings::new());
    assert_eq!(created(2), settings("min.insync.replicas=1"));
}

#[test]
fn a_minimum_below_the_default_of_the_target_is_a_warning() {
    let defaults = settings("min.insync.replicas=2");
    let warnings = |factor| {
        let source = config(factor, "", "min.insync.replicas=1");
        let topic = NewTopic {
            topic: TopicName::new("orders").unwrap(),
            partitions: 1,
            replication: Some(factor),
            settings: definition::overrides(&source, &defaults),
        };
        let definition = Definition::negotiate(topic, &source.settings, &defaults, &|_| Ok(())).unwrap();
        let checks = definition.durability_changes(&source, &defaults, &cluster());
        checks.into_iter().map(|check| check.detail).collect::<Vec<_>>()
    };
    assert_eq!(warnings(3), [""; 0]);
    assert_eq!(warnings(2), ["the topic gets min.insync.replicas=1, which lowers the default of 2 on b"]);
}

#[test]
fn a_source_without_a_limit_after_decompression_has_none() {
    let [old, unlimited, limited] =
        ["", "max.decompressed.message.bytes=2147483639", "max.decompressed.message.bytes=9"];
    for (source, target, is_raised) in [
        (old, limited, true),
        (unlimited, limited, true),
        (unlimited, old, false),
        (limited, unlimited, false),
    ] {
        let (source, target) = (config(1, "", source), config(1, "", target));
        let created = definition::overrides(&source, &target.settings);
        assert_eq!(created, settings(if is_raised { unlimited } else { "" }));
        let checks = Comparison { source: &source, target: &target, cluster: &cluster() }.settings();
        assert_eq!(checks[0].risk, is_raised.then_some(Risk::SmallerMessageLimit));
    }
}
