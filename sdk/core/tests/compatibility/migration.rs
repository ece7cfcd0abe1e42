//! Migration nodes and client registrations. They are encoded from their parsed fields, so equal bytes show that
//! every field was read.

use std::collections::HashSet;

use zms_core::{
    metadata::{name::TopicName, path},
    migration::{
        CutoverOffsets, GroupRecord, History, Mode, Phase, Record,
        registration::{RegistrationData, RegistrationName},
    },
};

/// Returns the recorded writes to one kind of node, whose path for a topic is given by `locate`.
fn released(locate: impl Fn(&TopicName) -> String) -> Vec<(String, String)> {
    let paths = ["compat-orders", "compat-idle", "compat-moved", "compat-other"]
        .map(|topic| locate(&topic.parse().unwrap()));
    let nodes: Vec<_> = crate::znodes().filter(|(path, _)| paths.contains(path)).collect();
    assert!(!nodes.is_empty(), "nothing was stored at {paths:?}");
    nodes
}

#[test]
fn records_of_every_phase_and_mode_round_trip() {
    use Phase::{Closing, Cut, Drain, Fence, Idle, Init, Prepare, Settle};

    let (mut phases, mut modes) = (HashSet::new(), HashSet::new());
    for (path, data) in released(path::migration) {
        let record = Record::parse(&path, data.as_bytes()).unwrap().unwrap();
        // The placeholder that is created with a topic is not written by `encode`.
        if data != r#"{"schema":1,"phase":"idle"}"# {
            assert_eq!(record.encode(), data);
        }
        assert_eq!(record.others.is_empty(), !data.contains("zone"), "{data}");
        phases.insert(record.phase);
        modes.insert(record.mode);
    }
    assert_eq!(phases, [Idle, Init, Prepare, Fence, Cut, Settle, Drain, Closing].into());
    assert_eq!(modes, [Mode::Ordered, Mode::Strict, Mode::Fast, Mode::Forced].into());
}

#[test]
fn offsets_and_history_round_trip() {
    for (path, data) in released(path::migration_offsets) {
        let offsets = CutoverOffsets::parse(&path, data.as_bytes()).unwrap().unwrap();
        assert!(offsets.others.is_empty(), "{data}");
        assert_eq!(offsets.encode(), data);
    }
    for (path, data) in released(path::migration_history) {
        assert_eq!(History::parse(&path, data.as_bytes()).unwrap().unwrap().encode(), data);
    }
}

#[test]
fn group_records_round_trip() {
    for group in ["compat-idle", "compat-cache", "compat-other"] {
        for (path, data) in released(|topic| path::migration_group(topic, &group.parse().unwrap())) {
            let record = GroupRecord::parse(&path, data.as_bytes()).unwrap().unwrap();
            assert!(record.others.is_empty(), "{data}");
            assert_eq!(record.encode(), data);
        }
    }
}

#[test]
fn registrations_with_every_acknowledgement_round_trip() {
    let mut acknowledged = HashSet::new();
    for (path, data) in crate::znodes().filter(|(path, _)| path.contains("||")) {
        let node = path.rsplit('/').next().unwrap();
        let name = RegistrationName::parse(node);
        assert_eq!((name.instance.as_str(), name.version.as_str()), ("zmsctl", "0.1.0"));
        assert_eq!(name.to_string(), node);

        let registration = RegistrationData::parse(data.as_bytes()).unwrap();
        assert!(registration.takes_part());
        assert_eq!(registration.to_json(), data);
        acknowledged.extend(registration.ack.map(|ack| ack.phase));
    }
    assert_eq!(acknowledged.len(), 5);
}
