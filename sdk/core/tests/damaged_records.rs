//! Checks the coordinator's steps on records that parse, but hold values that no coordinator writes.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use serde_json::{Value, json};
use zms_core::{
    metadata::{TopicMeta, name::TopicName},
    migration::{
        BrokerQuery, BrokerResponse, Coordinator, CoordinatorConfig, CutoverOffsets, NodeState, Now,
        ObservedState, PartitionEnds, PartitionResponse, Phase, Record, Step, Task, TopicAccess, TopicFacts,
        Versioned, WriteState,
    },
};

/// Returns the record that a coordinator writes next, given a migration in `prepare` that `fields` modify.
fn next_record(task: Task, fields: &Value) -> Record {
    let mut record = json!({ "schema": 1, "id": "m", "phase": "prepare", "from": "a", "to": "b" });
    record.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let record = Record::parse("", record.to_string().as_bytes()).unwrap().unwrap();
    let offsets = CutoverOffsets { id: "m".to_owned(), base_start: vec![0], ..CutoverOffsets::default() };
    let mut state = ObservedState {
        record: NodeState::There(Versioned::new(record, 0)),
        marks: NodeState::There(Versioned::new(offsets, 0)),
        topic: Some(Versioned::new(TopicMeta::parse("", b"clusterName=a").unwrap().unwrap(), 0)),
        ..ObservedState::default()
    };
    let topic = TopicName::new("orders").unwrap();
    let mut coordinator =
        Coordinator::new(topic.clone(), task, CoordinatorConfig::default()).with_copier(None);
    let mut steps = Vec::new();
    for tick in 0..20 {
        match coordinator.step(Now { monotonic: Duration::from_millis(100 * tick), unix_ms: 0 }, &state) {
            Step::Commit(write) => return write.stored_record(&topic).unwrap(),
            Step::Look(queries) => state.facts.extend(queries.into_iter().map(answered)),
            step => steps.push(step),
        }
        if let Some(request) = coordinator.take_partition_request() {
            coordinator.partitions_answered(&request, PartitionResponse::Accepted);
        }
    }
    panic!("no write: {steps:?}");
}

fn answered(query: BrokerQuery) -> (BrokerQuery, BrokerResponse) {
    let response = match &query {
        BrokerQuery::Topic { .. } => {
            BrokerResponse::Topic(Some(TopicFacts { partitions: 1, ..TopicFacts::default() }))
        }
        BrokerQuery::Identity { cluster } => BrokerResponse::Identity(cluster.to_string()),
        BrokerQuery::Ends { .. } => BrokerResponse::Ends(vec![PartitionEnds::default()]),
        BrokerQuery::Access { .. } => BrokerResponse::Access(TopicAccess::Unchecked),
        BrokerQuery::Writes { .. } => BrokerResponse::Writes(WriteState::Open { previous: None }),
        other => panic!("unexpected {other:?}"),
    };
    (query, response)
}

#[test]
fn the_highest_round_is_followed_by_another() {
    let grow = json!({ "id": "m", "before": 1, "after": 2 });
    for (mode, to) in [("ordered", "b"), ("strict", "b"), ("grow", "a")] {
        let record =
            next_record(Task::Resume, &json!({ "mode": mode, "to": to, "grow": grow, "round": u64::MAX }));
        assert_eq!((record.phase, record.round), (Phase::Fence, 0), "{mode}");
    }
}

#[test]
fn a_copy_with_the_highest_epoch_can_be_taken_over() {
    let record = next_record(Task::Resume, &json!({ "copy": { "id": "m", "epoch": u64::MAX } }));
    assert_eq!(record.history_copy.unwrap().epoch, 0);
}

#[test]
fn the_highest_topic_version_is_a_conflict() {
    let record = next_record(Task::Resume, &json!({ "topicVersion": i32::MAX }));
    assert!(record.was_aborted("m"), "{record:?}");
}

#[test]
fn a_partition_increase_restores_only_an_idle_record() {
    let restored = |last: &str| {
        let grow = json!({ "id": "m", "before": 1, "after": 2, "last": last });
        let record = next_record(Task::Abort, &json!({ "mode": "grow", "to": "a", "grow": grow }));
        (record.phase, record.id)
    };
    assert_eq!(restored(r#"{"schema":1,"id":"l","phase":"idle"}"#), (Phase::Idle, "l".to_owned()));
    for last in
        [r#"{"schema":2}"#, r#"{"schema":1,"phase":"idlA"}"#, r#"{"schema":1,"id":"l","phase":"cut"}"#]
    {
        assert_eq!(restored(last), (Phase::Idle, String::new()), "{last}");
    }
}
