//! The znodes of version 0.1.5, which has a sample of each form that its tests have written.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::Value;
use zms_core::{
    metadata::{ClusterMeta, GroupMeta, MetaError, TopicMeta, path},
    migration::{
        CutoverOffsets, GroupRecord, History, Record,
        failover::ClientReport,
        hand_over::{NewPartitions, PlainGroup, ShareGroup},
        registration::{RegistrationData, parse_acked_ranges},
    },
};

type Parse<T> = fn(&str, &[u8]) -> Result<Option<T>, MetaError>;

/// Asserts that each selected node is written back unchanged, and returns the parsed nodes.
#[track_caller]
fn round_trip<T>(is_selected: impl Fn(&str) -> bool, parse: Parse<T>, encode: fn(&T) -> Bytes) -> Vec<T> {
    let mut parsed = Vec::new();
    for (path, data) in crate::znodes("0.1.5").iter().filter(|(path, _)| is_selected(path)) {
        let node = parse(path, data.as_bytes()).unwrap().unwrap();
        assert_eq!(encode(&node), data, "{path}");
        parsed.push(node);
    }
    assert!(!parsed.is_empty(), "the fixture has no such node");
    parsed
}

fn child_of(parent: &str) -> impl Fn(&str) -> bool {
    move |path| path.rsplit_once('/').unwrap().0 == parent
}

/// Selects the children of a migration record by their name.
fn below_a_record(is_selected: impl Fn(&str) -> bool) -> impl Fn(&str) -> bool {
    move |path| {
        let (record, name) = path.rsplit_once('/').unwrap();
        child_of(path::MIGRATIONS)(record) && is_selected(name)
    }
}

#[test]
fn entries_round_trip() {
    round_trip(child_of(path::CLUSTERS), ClusterMeta::parse, ClusterMeta::encode);
    round_trip(child_of(path::TOPICS), TopicMeta::parse, TopicMeta::encode);
    round_trip(child_of(path::GROUPS), GroupMeta::parse_entry, GroupMeta::encode);
}

#[test]
fn the_offsets_history_and_groups_of_a_migration_round_trip() {
    round_trip(below_a_record(|name| name == "offsets"), CutoverOffsets::parse, CutoverOffsets::encode);
    round_trip(below_a_record(|name| name == "history"), History::parse, History::encode);
    // The guard node and the lock of a deletion only have the prefix of a group's node.
    let is_group = |name: &str| name.starts_with("g-") && !name.contains("-zmsctl-");
    round_trip(below_a_record(is_group), GroupRecord::parse, GroupRecord::encode);
}

#[test]
fn the_nodes_of_groups_without_the_sdk_round_trip() {
    round_trip(below_a_record(PlainGroup::is_node), PlainGroup::parse, PlainGroup::encode);
    round_trip(below_a_record(ShareGroup::is_node), ShareGroup::parse, ShareGroup::encode);
    let is_new_partitions = |name: &str| name == NewPartitions::NODE;
    round_trip(below_a_record(is_new_partitions), NewPartitions::parse, NewPartitions::encode);
}

/// `migration` checks that these records round-trip, which an unknown field would do too.
#[test]
fn the_added_fields_of_a_record_are_read() {
    let mut seen = BTreeSet::new();
    for (path, data) in crate::migration::released("0.1.5", path::migration) {
        let record = Record::parse(&path, data.as_bytes()).unwrap().unwrap();
        let stored: Value = data.parse().unwrap();
        for (cluster, count) in stored["retirements"].as_object().into_iter().flatten() {
            assert_eq!(record.retirements(&cluster.parse().unwrap()), *count, "{data}");
            seen.insert("retirements");
        }
        if let Some(at_ms) = stored["repairedAt"].as_u64() {
            assert_eq!(record.topic.repaired_at_ms, at_ms, "{data}");
            seen.insert("repairedAt");
        }
        if stored["awaitsProducers"]["id"] == record.id {
            let quiet_ms = record.terms.awaits_producers.unwrap().as_millis();
            assert_eq!(u64::try_from(quiet_ms).unwrap(), stored["awaitsProducers"]["quietMs"], "{data}");
            seen.insert("awaitsProducers");
        }
    }
    assert_eq!(seen, ["awaitsProducers", "repairedAt", "retirements"].into());
}

/// A client adds the fields in the order in which it learns them, so the order is not compared.
#[test]
fn registrations_with_health_and_kept_routes_round_trip() {
    let mut reports = Vec::new();
    for (_, data) in crate::znodes("0.1.5").iter().filter(|(path, _)| path.contains("||")) {
        let registration = RegistrationData::parse(data.as_bytes()).unwrap();
        let own_fields = registration.to_json_with(&parse_acked_ranges(data.as_bytes()));
        let report = ClientReport::parse(data.as_bytes());
        let written: Value = report.added_to(own_fields.as_bytes()).unwrap().parse().unwrap();
        assert_eq!(written, data.parse::<Value>().unwrap());
        reports.push(report);
    }
    assert!(reports.iter().any(|report| report.health.is_some()));
    assert!(reports.iter().any(|report| report.kept_route.is_some()));
}
