//! The meaning of the fields that versions 0.1.1 and 0.1.2 added to the migration record. An unchanged
//! field is written back, so encoding a parsed record does not show that they were read.

use std::num::NonZeroU64;

use zms_core::{
    metadata::path,
    migration::{FenceKind, Phase, Record, Risk},
};

/// Returns the last record that was stored for a topic in `phase`.
fn record(topic: &str, phase: &Phase) -> Record {
    let nodes = crate::migration::released("0.1.1", path::migration).into_iter();
    let mut records = nodes
        .filter(|(path, _)| path.ends_with(topic))
        .map(|(path, data)| Record::parse(&path, data.as_bytes()).unwrap().unwrap());
    records.rfind(|record| record.phase == *phase).unwrap()
}

#[test]
fn write_fences_of_every_kind_are_read() {
    let fence = |topic, kind| {
        let record = record(topic, &Phase::Idle);
        let source = record.from.as_ref().unwrap();
        assert_eq!(record.source_fence(), Some(kind));
        assert_eq!(record.chosen_fence(source), Some(kind));
        record.write_fence(source).unwrap()
    };
    let config = fence("compat-strict", FenceKind::Config).config.unwrap();
    assert!(!config.is_limit_only);
    assert_eq!(config.previous_limit.as_deref(), Some("500000"));
    assert_eq!(config.previous_compression.as_deref(), Some("lz4"));
    let acl = fence("compat-denied", FenceKind::Acl).acl.unwrap();
    assert!(acl.adds_deny && acl.adds_allow);
    let seal = fence("compat-rocket", FenceKind::Seal).seal.unwrap();
    assert!(seal.is_sealed);
    assert_eq!(seal.previous, r#"{"broker-a":{"read":2,"write":2,"perm":6}}"#);
}

#[test]
fn a_partition_increase_and_its_barrier_are_read() {
    let running = record("compat-grown", &Phase::Cut);
    let growth = running.growth.unwrap();
    assert_eq!([growth.before, growth.after], [2, 3]);

    let barrier = record("compat-grown", &Phase::Idle).last_growth_on(&"a".parse().unwrap()).unwrap();
    assert_eq!(barrier.id, running.id);
    assert_eq!(barrier.offsets, [16, 18]);
    assert_eq!(barrier.partitions, 3);
    assert!(barrier.is_recent(running.started_at_ms + 5_000));
}

#[test]
fn a_history_copy_is_read() {
    let copying = record("compat-copied", &Phase::Prepare);
    assert!(copying.is_copying());
    let copy = copying.history_copy.unwrap();
    assert_eq!(copy.epoch, 1);
    assert_eq!(copy.rate, NonZeroU64::new(1 << 20));
    assert!(!record("compat-copied", &Phase::Drain).is_copying());
}

#[test]
fn accepted_risks_are_read() {
    let risks = [
        Risk::StrandedConsumers,
        Risk::StrandedProducers,
        Risk::DeniedClients,
        Risk::HistoryLoss,
        Risk::FewerReplicas,
        Risk::UnderMinIsr,
        Risk::ShorterRetention,
        Risk::CleanupPolicy,
        Risk::SmallerMessageLimit,
    ];
    let accepted = |topic| {
        let record = record(topic, &Phase::Idle);
        assert!(record.had_preflight());
        risks.into_iter().filter(|risk| record.accepts(*risk)).collect::<Vec<_>>()
    };
    assert_eq!(accepted("compat-risky"), risks);
    assert_eq!(accepted("compat-strict"), [Risk::HistoryLoss, Risk::FewerReplicas]);
    assert_eq!(accepted("compat-copied"), []);
}

#[test]
fn the_origins_of_past_migrations_are_read() {
    let path = "/zms/migration/compat-twice";
    let record = Record::parse(path, crate::znode("0.1.2", path).as_bytes()).unwrap().unwrap();
    let origins: Vec<_> = record.topic.past.iter().map(|past| record.origin_of(&past.id).unwrap()).collect();
    assert_eq!(origins, ["strict", "ordered"].map(|mode| (mode.to_owned(), "zmsctl".to_owned())));
}
