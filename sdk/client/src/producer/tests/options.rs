//! Validation of profiles and properties, before any client is opened.

use std::{collections::BTreeMap, time::Duration};

use zms_core::metadata::property::{Scope, check, parse_duration};

use crate::producer::{
    Limits, ProducerConfigError, Profile, check_overrides, limits,
    options::{EffectiveConfig, RequestedConfig},
};

const SHARE: usize = 16 << 20;

fn overrides(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
    entries.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
}

fn resolve(entries: &[(&str, &str)]) -> Result<EffectiveConfig, ProducerConfigError> {
    RequestedConfig::default()
        .with_overrides(&overrides(entries), |name| panic!("unknown {name}"))?
        .resolve(&BTreeMap::new(), SHARE)
}

/// Resolves one property that the service itself has set.
fn own(profile: Profile, name: &str, value: &str) -> Result<EffectiveConfig, ProducerConfigError> {
    let mut requested = RequestedConfig { profile, ..RequestedConfig::default() };
    requested.set(name, value).unwrap();
    requested.resolve(&BTreeMap::new(), SHARE)
}

fn property<'a>(settings: &'a EffectiveConfig, name: &str) -> Option<&'a str> {
    settings.properties.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

#[test]
fn the_default_is_durable() {
    let settings = resolve(&[]).unwrap();
    assert_eq!(property(&settings, "acks"), Some("all"));
    assert_eq!(property(&settings, "enable.idempotence"), Some("true"));
    assert_eq!(settings.limits.delivery_timeout, Duration::from_secs(30));
}

#[test]
fn every_profile_is_free_of_contradictions() {
    for profile in ["durable", "throughput", "latency", "custom"] {
        let settings = resolve(&[("profile", profile)]).unwrap();
        assert_eq!(profile.parse::<Profile>().unwrap().to_string(), profile);
        assert!(settings.limits.linger < settings.limits.delivery_timeout);
    }
}

#[test]
fn equivalent_requests_give_equal_configs() {
    assert_eq!(resolve(&[("deliveryTimeout", "30s")]).unwrap(), resolve(&[]).unwrap());
    let linger = own(Profile::Durable, "queue.buffering.max.ms", "20").unwrap();
    assert_eq!(linger, resolve(&[("linger", "20ms")]).unwrap());
}

#[test]
fn only_the_default_profile_without_a_linger_adapts_it() {
    let adapts = |config: Result<EffectiveConfig, _>| config.unwrap().limits.adapts_linger;
    assert!(adapts(resolve(&[])));
    assert!(adapts(resolve(&[("profile", "durable"), ("compression", "lz4")])));
    for name in ["linger.ms", "queue.buffering.max.ms"] {
        assert!(!adapts(own(Profile::Durable, name, "5")), "{name}");
    }
    for entry in [("linger", "5ms"), ("linger.ms", "5"), ("profile", "throughput"), ("profile", "custom")] {
        assert!(!adapts(resolve(&[entry])), "{entry:?}");
    }
}

#[test]
fn contradictions_are_refused_with_their_numbers() {
    let error = |entries: &[(&str, &str)]| resolve(entries).unwrap_err().to_string();
    let text = error(&[("linger", "40s")]);
    assert!(text.contains("40000 ms") && text.contains("30000 ms"), "{text}");
    let text = error(&[("request.timeout.ms", "30000")]);
    assert!(text.contains("30005 ms") && text.contains("30000 ms"), "{text}");
    let text = error(&[("batchSize", "2000000")]);
    assert!(text.contains("2000000 bytes") && text.contains("1000000 bytes"), "{text}");
    let text = own(Profile::Durable, "message.max.bytes", "99000000").unwrap_err().to_string();
    assert!(text.contains("99000000 bytes") && text.contains("16777216 bytes"), "{text}");
    let text = own(Profile::Durable, "max.in.flight", "10").unwrap_err().to_string();
    assert!(text.contains("is 10") && text.contains("1 to 5"), "{text}");
    assert!(own(Profile::Custom, "max.in.flight", "10").is_ok());
    let error = own(Profile::Durable, "acks", "1").unwrap_err();
    assert!(matches!(error, ProducerConfigError::Conflict { left: "acks", .. }));
}

#[test]
fn invalid_values_and_reserved_names_are_rejected() {
    assert!(matches!(resolve(&[("linger", "soon")]), Err(ProducerConfigError::Invalid { .. })));
    assert!(matches!(resolve(&[("profile", "fast")]), Err(ProducerConfigError::Invalid { .. })));
    assert!(matches!(resolve(&[("deliveryTimeout", "0s")]), Err(ProducerConfigError::Invalid { .. })));
    let reserved = RequestedConfig::default().set("metadata.broker.list", "x:1").unwrap_err();
    assert!(matches!(reserved, ProducerConfigError::Reserved { .. }));
}

#[test]
fn only_the_custom_profile_of_a_service_can_weaken_idempotence() {
    for profile in ["durable", "throughput", "latency", "custom"] {
        let settings = resolve(&[("profile", profile)]).unwrap();
        assert_eq!(property(&settings, "enable.idempotence"), Some("true"), "{profile}");
        assert_eq!(property(&settings, "acks"), Some("all"), "{profile}");
    }
    let weak = RequestedConfig { profile: Profile::Custom, properties: overrides(&[("acks", "1")]) };
    for (profile, acks) in [("custom", "1"), ("latency", "all")] {
        let requested = weak.with_overrides(&overrides(&[("profile", profile)]), |_| ()).unwrap();
        assert_eq!(property(&requested.resolve(&BTreeMap::new(), SHARE).unwrap(), "acks"), Some(acks));
    }
    for (name, value) in [("acks", "1"), ("max.in.flight", "6")] {
        assert!(own(Profile::Durable, name, value).is_err(), "{name}={value}");
    }
}

#[test]
fn the_registry_cannot_enable_transactions() {
    let mut named = Vec::new();
    let found = overrides(&[("transactional.id", "t"), ("transaction.timeout.ms", "1000")]);
    let requested =
        RequestedConfig::default().with_overrides(&found, |name| named.push(name.to_owned())).unwrap();
    assert_eq!(named, ["transaction.timeout.ms", "transactional.id"]);
    let settings = requested.resolve(&BTreeMap::new(), SHARE).unwrap();
    assert_eq!(property(&settings, "transactional.id"), None);
    for scope in [Scope::Cluster, Scope::Producer] {
        let refused = check(scope, "transactional.id").unwrap_err();
        assert!(refused.reason.contains("does not support transactions"), "{refused}");
    }
}

#[test]
fn limits_of_the_cluster_are_taken_into_account() {
    let cluster = overrides(&[("message.max.bytes", "3000000")]);
    let settings = RequestedConfig::default().resolve(&cluster, SHARE).unwrap();
    assert_eq!(settings.limits.max_message, 3_000_000);
    assert_eq!(property(&settings, "message.max.bytes"), None, "the cluster's own property says it");
    assert!(RequestedConfig::default().resolve(&cluster, 2_000_000).is_err());
}

#[test]
fn forbidden_overrides_are_reported_and_ignored() {
    let mut named = Vec::new();
    let found =
        overrides(&[("acks", "0"), ("lingr", "5ms"), ("linger", "7ms"), ("plugin.library.paths", "evil.so")]);
    let requested =
        RequestedConfig::default().with_overrides(&found, |name| named.push(name.to_owned())).unwrap();
    assert_eq!(named, ["acks", "lingr", "plugin.library.paths"]);
    let settings = requested.resolve(&BTreeMap::new(), SHARE).unwrap();
    assert_eq!(settings.limits.linger, Duration::from_millis(7));
    assert_eq!(property(&settings, "acks"), Some("all"));
    assert_eq!(property(&settings, "plugin.library.paths"), None);
}

#[test]
fn overrides_are_checked_over_the_properties_of_their_cluster() {
    let none = BTreeMap::new();
    let small = overrides(&[("message.max.bytes", "200000")]);
    let batch = overrides(&[("batchSize", "500000")]);
    assert_eq!(check_overrides(&batch, &none), Ok(()));
    let text = check_overrides(&batch, &small).unwrap_err().to_string();
    assert!(text.contains("500000 bytes") && text.contains("200000 bytes"), "{text}");
    assert!(check_overrides(&overrides(&[("linger", "40s")]), &none).is_err());
    assert_eq!(check_overrides(&overrides(&[("linger", "40s"), ("deliveryTimeout", "60s")]), &none), Ok(()));
    let text = check_overrides(&overrides(&[("compression", "gzipp")]), &none).unwrap_err().to_string();
    assert_eq!(text, "compression.type=gzipp: expected none, gzip, snappy, lz4 or zstd");
    let large = overrides(&[("message.max.bytes", "99000000")]);
    assert_eq!(check_overrides(&none, &large), Ok(()), "a service may have a larger buffer");
    let unused = overrides(&[("linger.ms", "40000")]);
    assert_eq!(check_overrides(&none, &unused), Ok(()), "a cluster may not set it");
}

#[test]
fn rejected_values_match_those_that_librdkafka_rejects() {
    for (name, value, works) in [
        ("compression", "snappy", true),
        ("compression", "gzipp", false),
        ("compression.level", "-1", true),
        ("compression.level", "13", false),
        ("partitioner", "fnv1a_random", true),
        ("partitioner", "java", false),
        ("batch.num.messages", "1000000", true),
        ("batch.num.messages", "0", false),
        ("sticky.partitioning.linger.ms", "900001", false),
        ("linger.ms", "0.5", true),
    ] {
        let found = overrides(&[(name, value)]);
        assert_eq!(check_overrides(&found, &BTreeMap::new()).is_ok(), works, "{name}={value}");
        let mut config = rdkafka::ClientConfig::new();
        config.set_log_level(rdkafka::config::RDKafkaLogLevel::Emerg);
        config.extend(resolve(&[(name, value)]).unwrap().properties);
        let created: Result<rdkafka::producer::BaseProducer, _> = config.create();
        assert_eq!(created.is_ok(), works, "{name}={value}: {:?}", created.err());
    }
}

#[test]
fn limits_come_from_the_registry_entries() {
    let none = BTreeMap::new();
    let Limits { message, batch, compression } = limits(&none, &none).unwrap();
    assert_eq!((message, batch, compression.as_str()), (1_000_000, 1_000_000, "none"));
    let cluster = overrides(&[("message.max.bytes", "400000")]);
    let topic = overrides(&[("profile", "throughput"), ("batchSize", "100000")]);
    let Limits { message, batch, compression } = limits(&topic, &cluster).unwrap();
    assert_eq!((message, batch, compression.as_str()), (400_000, 100_000, "lz4"));
    assert_eq!(limits(&none, &cluster).unwrap().batch, 400_000);
    assert!(limits(&overrides(&[("batchSize", "500000")]), &cluster).is_err());
}

#[test]
fn durations_are_read_with_their_unit() {
    assert_eq!(parse_duration("20ms"), Some(Duration::from_millis(20)));
    assert_eq!(parse_duration("2 m"), Some(Duration::from_secs(120)));
    assert_eq!(parse_duration("7"), Some(Duration::from_millis(7)));
    assert_eq!(parse_duration("99999999999999999999s"), None);
    assert_eq!(parse_duration("18446744073709551615h"), None);
    assert_eq!(parse_duration("-1s"), None);
}

#[test]
fn a_profile_from_the_registry_replaces_only_the_tuning_of_the_service() {
    let kept = [
        ("security.protocol", "SSL"),
        ("partitioner", "consistent_random"),
        ("message.max.bytes", "4000000"),
    ];
    let mut own = RequestedConfig { properties: overrides(&kept), ..RequestedConfig::default() };
    own.set("linger.ms", "7").unwrap();
    let requested = own.with_overrides(&overrides(&[("profile", "throughput")]), |_| ()).unwrap();
    assert_eq!(requested.properties, overrides(&kept));
}
