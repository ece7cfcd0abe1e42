use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::metadata::MetaError;

const PATH: &str = "/zms/migration/orders";

#[test]
fn parses_the_fields_that_clients_need() {
    let data = br#"{"schema":1,"id":"m7","phase":"closing","mode":"strict","round":3,"from":"a","to":"b",
            "tail":"a","closed":{"from":true},"history":[1]}"#;
    let record = Record::parse(PATH, data).unwrap().unwrap();
    let name = |name| Some(ClusterName::new(name).unwrap());
    let expected = Record {
        id: "m7".to_owned(),
        phase: Phase::Closing,
        mode: Mode::Strict,
        round: 3,
        from: name("a"),
        to: name("b"),
        tail: name("a"),
        closed: ClosedCluster { from: true, ..ClosedCluster::default() },
        ..Record::default()
    };
    assert_eq!(record, expected);
}

#[test]
fn an_idle_record_and_an_empty_znode_are_not_running() {
    let record = Record::parse(PATH, br#"{"schema":1,"phase":"idle"}"#).unwrap().unwrap();
    assert!(!record.is_running());
    assert_eq!(Record::parse(PATH, b""), Ok(None));
}

#[test]
fn an_unknown_phase_or_schema_is_not_an_error() {
    let record = Record::parse(PATH, br#"{"schema":1,"phase":"warp"}"#).unwrap().unwrap();
    assert_eq!(record.phase, Phase::Unknown("phase \"warp\"".to_owned()));
    let record = Record::parse(PATH, br#"{"schema":2,"phase":{"new":"shape"}}"#).unwrap().unwrap();
    assert_eq!(record.phase, Phase::Unknown("schema 2".to_owned()));
    assert!(record.is_running());
}

#[test]
fn a_parse_error_names_the_field() {
    assert!(matches!(Record::parse(PATH, b"phase=idle"), Err(MetaError::Syntax { .. })));
    let error = Record::parse(PATH, br#"{"schema":1}"#).unwrap_err().to_string();
    assert!(error.contains("phase") && error.contains(PATH), "{error}");
    let error = Record::parse(PATH, br#"{"schema":1,"phase":"fence","round":-1}"#).unwrap_err().to_string();
    assert!(error.contains("round"), "{error}");
}

/// The nodes that each release has stored.
const RELEASED: [&str; 6] = [
    include_str!("../../../tests/fixtures/0.1.0/znodes.jsonl"),
    include_str!("../../../tests/fixtures/0.1.1/znodes.jsonl"),
    include_str!("../../../tests/fixtures/0.1.2/znodes.jsonl"),
    include_str!("../../../tests/fixtures/0.1.3/znodes.jsonl"),
    include_str!("../../../tests/fixtures/0.1.4/znodes.jsonl"),
    include_str!("../../../tests/fixtures/0.1.5/znodes.jsonl"),
];

/// A migration with every optional field, spelled as in the source of release 0.1.5.
fn complete() -> Value {
    let fence =
        json!({ "config": { "limitOnly": false, "prevLimit": "9", "prevCompression": null }, "acl": null });
    json!({
        "schema": 1, "id": "m2", "phase": "cut", "mode": "strict", "round": 3, "from": "a", "to": "b",
        "topicVersion": 0, "closed": { "from": false, "to": false, "prev": { "a": "9" } }, "wasClosed": false,
        "legacy": false, "holdLimitMs": 0, "coordinator": "", "startedAt": 0,
        "history": [{ "id": "m1", "end": "moved", "at": 1 }],
        "fences": { "a": fence },
        "fencePlan": {
            "id": "m2", "requested": "config", "targetKind": null, "cluster": "a", "fence": fence, "saved": true,
            "cutover": 7,
        },
        "copy": { "id": "m2", "epoch": 3, "rate": 1024, "abandoned": true },
        "origins": [{ "id": "m1", "mode": "fast", "by": "zmsctl" }],
        "accepted": { "id": "m2", "risks": ["historyLoss"] },
        "awaitsProducers": { "id": "m2", "quietMs": 500 },
        "takenAlong": "m2",
        "rollback": { "id": "m2", "round": 3, "abort": true },
        "unfencedCutover": "m2",
        "attempts": { "m2": { "check": null, "unpaused": 1, "requestedLimitMs": 20, "delayedBy": ["pod"] } },
        "touchedUpTo": { "id": "m2", "path": "/zms/consumergroup/billing" },
        "grow": { "id": "g1" },
        "barriers": [{ "id": "g1", "cluster": "a", "offsets": [4], "partitions": 2, "at": 5 }],
        "retirements": { "c": 2 },
        "copies": { "c": { "state": "retired" }, "a": { "state": "adopted", "topicId": "7f" } },
        "repairedAt": 6,
    })
}

fn parse(data: &Value) -> Record {
    Record::parse(PATH, data.to_string().as_bytes()).unwrap().unwrap()
}

fn encoded(record: &Record) -> Value {
    serde_json::from_slice(&record.encode()).unwrap()
}

fn stored_and_read(record: &Record) -> Record {
    parse(&encoded(record))
}

fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

#[test]
fn every_optional_field_is_written_from_its_value() {
    let data = complete();
    assert!(field_table::FIELDS.iter().all(|field| data.get(field.name).is_some()));
    assert_eq!(encoded(&Record { stored: StoredFields::default(), ..parse(&data) }), data);
}

/// Encoding a parsed record does not show that its optional fields were read, because they are written back.
#[test]
fn the_values_of_released_records_hold_all_their_data() {
    let nodes = RELEASED.into_iter().flat_map(str::lines).map(|line| line.parse::<Value>().unwrap());
    let is_record =
        |node: &Value| node["path"].as_str().unwrap().rsplit_once('/').unwrap().0 == "/zms/migration";
    let mut checked = 0;
    for node in nodes.filter(is_record) {
        let data: Value = node["data"].as_str().unwrap().parse().unwrap();
        let record = parse(&data);
        let rebuilt = encoded(&Record { stored: StoredFields::default(), ..record.clone() });
        for field in field_table::FIELDS.iter().filter(|field| data.get(field.name).is_some()) {
            let value = &data[field.name];
            let is_own = *value.get("id").unwrap_or(value) == record.id;
            if is_own || field.scope == field_table::Scope::Topic {
                assert_eq!(&rebuilt[field.name], value, "{} of {data}", field.name);
                checked += 1;
            }
        }
    }
    assert!(checked > 100, "{checked}");
}

#[test]
fn the_next_migration_inherits_only_the_state_of_the_topic() {
    let last = parse(&complete()).ended(PastOutcome::Moved, 9);
    let next = stored_and_read(&last.next_migration("m3", &cluster("b"), &cluster("a")));
    let (from, to, topic) = (Some(cluster("b")), Some(cluster("a")), next.topic.clone());
    assert_eq!(next, Record { id: "m3".to_owned(), from, to, topic, ..Record::default() });
    assert_eq!((&next.topic.fences, &next.topic.barriers), (&last.topic.fences, &last.topic.barriers));
    assert_eq!(next.delayed_by("m2"), ["pod"]);
    assert_eq!(next.origin_of("m2"), Some(("strict".to_owned(), String::new())));
}

#[test]
fn a_partition_increase_hides_the_last_migration_and_then_restores_it() {
    let last = parse(&complete()).ended(PastOutcome::Moved, 9);
    let request = GrowRequest::new(StartTag::new("g2").unwrap(), 3);
    let growing = stored_and_read(&last.next_growth(&request, &cluster("b"), 2));
    assert_eq!((&growing.fence_plan, growing.history_copy, growing.attempts()), (&None, None, 0));
    // A coordinator of release 0.1.5 that ends the increase finds the field in its place.
    assert_eq!(encoded(&growing)["fencePlan"], complete()["fencePlan"]);

    let aborting = stored_and_read(&growing.with_growth_aborting());
    assert!(aborting.growth.unwrap().is_aborting);
    let mut expected = encoded(&last);
    expected["grow"] = json!({ "id": "g2" });
    assert_eq!(encoded(&aborting.without_growth()), expected);
}

#[test]
fn the_data_of_a_later_release_survives_a_change() {
    let mut data = complete();
    data["zone"] = json!([1]);
    data["accepted"]["risks"] = json!(["newRisk", "historyLoss"]);
    data["fences"]["a"]["quota"] = json!(5);
    data["copies"]["d"] = json!({ "state": "archived" });
    let mut record = parse(&data);
    assert!(record.accepts(Risk::HistoryLoss));
    record.set_write_fence(&cluster("b"), Some(&WriteFence::default()));
    record.set_copy_note(&cluster("b"), Some(&CopyNote::Imported));

    data["fences"]["b"] = json!({ "config": null, "acl": null });
    data["copies"]["b"] = json!({ "state": "imported" });
    assert_eq!(encoded(&record), data);
}

#[test]
fn a_damaged_field_is_an_error_for_whoever_needs_it() {
    for (part, stops_clients) in [
        ("/fences/a/config", false),
        ("/fencePlan/saved", false),
        ("/accepted/risks", false),
        ("/rollback/id", false),
        ("/copy/epoch", true),
        ("/barriers/0/offsets", true),
        ("/retirements/c", true),
    ] {
        let mut data = complete();
        *data.pointer_mut(part).unwrap() = json!(0.5);
        let text = data.to_string();
        let error = Record::parse(PATH, text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(part.split('/').nth(1).unwrap()), "{error}");
        let rewritten = Record::parse_for_client(PATH, text.as_bytes()).ok().flatten().as_ref().map(encoded);
        assert_eq!(rewritten, (!stops_clients).then_some(data), "{part}");
    }
}

#[test]
fn a_note_of_an_unknown_form_stops_nobody_and_is_written_back() {
    for (field, value) in [
        ("origins", json!([{ "id": "m0", "mode": "ordered" }])),
        ("origins", json!("m0")),
        ("attempts", json!({ "m0": { "delayedBy": [{ "name": "x" }] }, "m-1": 5 })),
        ("copies", json!({ "c": null, "d": { "since": 1 } })),
    ] {
        let mut data = complete();
        data[field] = value;
        let record = Record::parse(PATH, data.to_string().as_bytes()).unwrap().unwrap();
        assert_eq!(encoded(&record), data, "{field}");
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Record::parse(PATH, &bytes);
    }
}
