//! Checks the values that version 0.1.1 stored on name servers and brokers.

use std::{collections::BTreeMap, fs};

use serde_json::Value;
use zms_core::consumer::commit_metadata::{CommitContext, GroupStart};

use super::{
    broker::QueueCounts,
    consumer::group_start,
    layout::{self, Layout, Queue},
    protocol::properties::{Attributes, Header, NoPayload, PLACEHOLDER},
};

fn fixture(name: &str) -> String {
    fs::read_to_string(format!("../integration-tests/tests/fixtures/0.1.1/{name}")).unwrap()
}

fn name_server_value(namespace: &str, key: &str) -> String {
    let namespaces: Value = fixture("rocketmq-name-server.json").parse().unwrap();
    namespaces[namespace][key].as_str().unwrap().to_owned()
}

fn header<'a>(name: &'a str, value: &'a str) -> Header<'a> {
    (name.into(), Some(value.as_bytes().into()))
}

#[test]
fn a_released_layout_is_read_whole_and_written_unchanged() {
    let released = name_server_value(layout::NAMESPACE, "compat-rocket");
    let layout: Layout = serde_json::from_str(&released).unwrap();
    assert_eq!(layout.queues(), [0, 1].map(|id| Queue { broker: "broker-a".to_owned(), id }));
    assert_eq!(layout.revision, 2);
    // A migration has made the topic read-only.
    assert_eq!(layout.writable["broker-a"], 0);
    assert_eq!(serde_json::to_string(&layout).unwrap(), released);
}

#[test]
fn a_released_group_start_is_read_whole_and_written_unchanged() {
    let released = name_server_value(group_start::NAMESPACE, "compat-rocket@compat-rocket");
    let context = CommitContext::decode(0, &released);
    assert!(matches!(context.group_start, Some(GroupStart { partitions: 2, .. })), "{context:?}");
    assert_eq!(context.append_to(0, ""), released);
}

#[test]
fn the_queues_that_a_released_seal_saved_are_read_whole() {
    let znodes = fs::read_to_string("core/tests/fixtures/0.1.1/znodes.jsonl").unwrap();
    let mut nodes = znodes.lines().map(|line| line.parse::<Value>().unwrap());
    let node = nodes.rfind(|node| node["path"] == "/zms/migration/compat-rocket").unwrap();
    let record: Value = node["data"].as_str().unwrap().parse().unwrap();
    let released = record["fences"]["r"]["seal"]["prev"].as_str().unwrap();
    let saved: BTreeMap<String, QueueCounts> = serde_json::from_str(released).unwrap();
    assert_eq!(saved["broker-a"], QueueCounts::open(2));
    assert_eq!(serde_json::to_string(&saved).unwrap(), released);
}

#[test]
fn released_messages_are_read_whole_and_written_unchanged() {
    let sent = [
        Attributes {
            key: Some(b"order-42".into()),
            headers: vec![header("TAGS", "paid"), header("trace", "7f")],
            ..Attributes::default()
        },
        Attributes {
            key: Some(b"\xff".into()),
            headers: vec![header("b", "1"), header("b", "2"), header("DELAY", "3"), ("a".into(), None)],
            timestamp_ms: Some(1_714_564_800_000),
            no_payload: Some(NoPayload::Null),
        },
        Attributes { no_payload: Some(NoPayload::Empty), ..Attributes::default() },
    ];
    let messages = fixture("rocketmq-messages.jsonl");
    assert_eq!(messages.lines().count(), sent.len());
    for (line, sent) in messages.lines().zip(sent) {
        let message: Value = line.parse().unwrap();
        let released = message["properties"].as_str().unwrap();
        assert_eq!(Attributes::decode(released.as_bytes()), sent);
        assert_eq!(message["body"].as_str().unwrap().as_bytes() == PLACEHOLDER, sent.no_payload.is_some());

        // The broker has reordered the properties and added its own.
        let mut written = String::new();
        sent.encode(&mut written);
        for property in written.split_terminator('\u{2}') {
            assert!(released.split('\u{2}').any(|it| it == property), "no {property:?} in {released:?}");
        }
    }
}
