//! Migration nodes. The fields of version 0.1.0 are encoded from their parsed values, so equal bytes show that
//! each was read. `added_fields` checks the later ones.

use std::collections::HashSet;

use zms_core::{
    metadata::{name::TopicName, path},
    migration::{CutoverOffsets, GroupRecord, History, Mode, OtherFields, Phase, Record},
};

use crate::RELEASES;

/// Returns the recorded writes to one kind of node, whose path for a topic is given by `locate`.
pub(crate) fn released(release: &str, locate: impl Fn(&TopicName) -> String) -> Vec<(String, String)> {
    let is_wanted = |path: &str| {
        let topic = path.split('/').nth(3).and_then(|name| name.parse().ok());
        topic.is_some_and(|topic| locate(&topic) == path)
    };
    let nodes: Vec<_> = crate::znodes(release).into_iter().filter(|(path, _)| is_wanted(path)).collect();
    assert!(!nodes.is_empty(), "version {release} stored no such node");
    nodes
}

#[test]
fn records_of_every_phase_and_mode_round_trip() {
    use Phase::{Closing, Cut, Drain, Fence, Idle, Init, Prepare, Settle};

    let mut phases = HashSet::new();
    let mut modes = HashSet::new();
    for release in RELEASES.into_iter().chain(["0.1.2", "0.1.3", "0.1.4", "0.1.5"]) {
        for (path, data) in released(release, path::migration) {
            let record = Record::parse(&path, data.as_bytes()).unwrap().unwrap();
            // The placeholder that is created with a topic is not written by `encode`.
            if data != r#"{"schema":1,"phase":"idle"}"# {
                assert_eq!(record.encode(), data);
            }
            phases.insert(record.phase);
            modes.insert(record.mode);
        }
    }
    assert_eq!(phases, [Idle, Init, Prepare, Fence, Cut, Settle, Drain, Closing].into());
    assert_eq!(modes, [Mode::Ordered, Mode::Strict, Mode::Fast, Mode::Forced, Mode::Grow].into());
}

#[test]
fn offsets_and_history_round_trip() {
    for release in RELEASES {
        for (path, data) in released(release, path::migration_offsets) {
            let offsets = CutoverOffsets::parse(&path, data.as_bytes()).unwrap().unwrap();
            assert!(offsets.others.is_empty(), "{data}");
            assert_eq!(offsets.encode(), data);
        }
        for (path, data) in released(release, path::migration_history) {
            assert_eq!(History::parse(&path, data.as_bytes()).unwrap().unwrap().encode(), data);
        }
    }
}

#[test]
fn group_records_round_trip() {
    for (release, groups) in [
        ("0.1.0", ["compat-idle", "compat-cache", "compat-other"]),
        ("0.1.1", ["compat-strict", "compat-copied", "compat-rocket"]),
    ] {
        for group in groups.map(|group| group.parse().unwrap()) {
            for (path, data) in released(release, |topic| path::migration_group(topic, &group)) {
                let read = GroupRecord::parse(&path, data.as_bytes()).unwrap().unwrap();
                let mut rebuilt = GroupRecord { others: OtherFields::default(), ..read.clone() };
                if let Some(consumers) = read.consumers() {
                    rebuilt.set_consumers(consumers);
                }
                assert_eq!(rebuilt.encode(), data);
            }
        }
    }
}

#[test]
fn a_guard_node_counts_as_empty() {
    let guard = "upgrade-zmsctl-to-migrate-this-topic".parse().unwrap();
    for (path, data) in released("0.1.1", |topic| path::migration_group(topic, &guard)) {
        assert_eq!(GroupRecord::parse(&path, data.as_bytes()), Ok(None));
    }
}

/// A coordinator starts no migration beside a group record that it cannot read.
#[test]
fn the_lock_of_a_deletion_is_no_group_record() {
    let nodes = crate::znodes("0.1.2");
    let (path, data) = nodes.iter().find(|(path, _)| path.contains("/g-wait-until-")).unwrap();
    assert!(GroupRecord::parse(path, data.as_bytes()).is_err());
}
