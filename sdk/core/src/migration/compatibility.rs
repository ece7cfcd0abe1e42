//! Checks the record's fields that only coordinators read, on the records that version 0.1.1 stored.
//!
//! They are kept among the unknown fields, so encoding a parsed record does not show that they were read.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{GroupRecord, OtherFields, Record};

const ZNODES: &str = include_str!("../../tests/fixtures/0.1.1/znodes.jsonl");

/// Returns the record with only those added fields that the current code reads and writes.
fn rebuilt(read: &Record) -> Record {
    let mut record = Record { others: OtherFields::default(), ..read.clone() }
        .with_history_copy(read.history_copy())
        .with_rollback(read.rollback());
    if let Some(plan) = read.fence_plan() {
        record.set_fence_plan(&plan);
    }
    for cluster in read.from.iter().chain(&read.to) {
        record.set_write_fence(cluster, read.write_fence(cluster).as_ref());
    }
    record.set_barriers(&read.barriers());
    match read.growth() {
        Some(growth) => record.with_growth(growth.before, growth.after, &read.clone().without_growth()),
        None => record,
    }
}

#[test]
fn the_added_fields_of_released_records_are_read_whole() {
    let mut seen = BTreeSet::new();
    for line in ZNODES.lines() {
        let node: Value = line.parse().unwrap();
        let path = node["path"].as_str().unwrap();
        if path.rsplit_once('/').unwrap().0 != "/zms/migration" {
            continue;
        }
        let data = node["data"].as_str().unwrap();
        let read = Record::parse(path, data.as_bytes()).unwrap().unwrap();
        let mut released: Value = data.parse().unwrap();
        let fields = released.as_object_mut().unwrap();
        seen.extend(fields.keys().cloned());
        // The test target `compatibility` checks this field through the public interface.
        fields.remove("accepted");
        // A finished increase leaves only its id.
        if let Some(grow) = fields.get("grow").filter(|_| !read.is_running()) {
            assert!(read.has_seen_growth(grow["id"].as_str().unwrap()));
            fields.remove("grow");
        }
        assert_eq!(serde_json::from_slice::<Value>(&rebuilt(&read).encode()).unwrap(), released);
    }
    for field in ["barriers", "copy", "fencePlan", "fences", "grow", "rollback"] {
        assert!(seen.contains(field), "no record has {field}");
    }
}

/// Returns the last data that was stored at `path`.
fn last_stored(path: &str) -> Value {
    let mut nodes = ZNODES.lines().map(|line| line.parse::<Value>().unwrap());
    nodes.rfind(|node| node["path"] == path).unwrap()["data"].as_str().unwrap().parse().unwrap()
}

/// No recorded migration needed these fields, so they are spelled as in the source of version 0.1.1.
#[test]
fn the_rare_fields_of_a_record_keep_their_format() {
    let path = "/zms/migration/compat-strict";
    let parse = |data: &Value| Record::parse(path, data.to_string().as_bytes()).unwrap().unwrap();
    let mut data = last_stored(path);
    let mut written = parse(&data).downgraded();
    written.set_touched_up_to("/zms/consumergroup/billing");

    data["mode"] = json!("ordered");
    data["legacy"] = json!(true);
    data["unfencedCutover"] = data["id"].clone();
    data["touchedUpTo"] = json!({ "id": data["id"], "path": "/zms/consumergroup/billing" });
    assert_eq!(serde_json::from_slice::<Value>(&written.encode()).unwrap(), data);
    assert!(parse(&data).is_downgraded());
    assert_eq!(parse(&data).touched_up_to().as_deref(), Some("/zms/consumergroup/billing"));
}

/// No recorded migration needed these fields, so they are spelled as in the source of version 0.1.1.
#[test]
fn the_rare_fields_of_a_group_record_keep_their_format() {
    let path = "/zms/migration/compat-rocket/g-compat-rocket";
    let parse = |data: &Value| GroupRecord::parse(path, data.to_string().as_bytes()).unwrap().unwrap();
    let mut data = last_stored(path);
    let mut written = parse(&data);
    written.set_awaited_java_consumers(2);
    written.set_resume_offsets(vec![3, 5]);

    data["awaitedJava"] = json!(2);
    data["resumeAt"] = json!([3, 5]);
    assert_eq!(serde_json::from_slice::<Value>(&written.encode()).unwrap(), data);
    assert_eq!(parse(&data).awaited_java_consumers(), 2);
    assert_eq!(parse(&data).resume_offsets(), [3, 5]);
}
