//! Checks the values that earlier releases stored on name servers and brokers, and in the registry.

use std::{collections::BTreeMap, fs, sync::Arc, time::Duration};

use serde_json::Value;
use zms_core::consumer::commit_metadata::{CommitContext, GroupStart};

use super::{
    broker::QueueCounts,
    consumer::group_start,
    layout::{self, Layout, Queue},
    layout_store::LayoutStore,
    protocol::properties::{Attributes, Header, NoPayload, PLACEHOLDER},
};
use crate::registry::{MemoryRegistry, port::Registry};

fn fixture(release: &str, name: &str) -> String {
    fs::read_to_string(format!("../../integration-tests/tests/fixtures/{release}/{name}")).unwrap()
}

fn name_server_value(release: &str, namespace: &str, key: &str) -> String {
    let namespaces: Value = fixture(release, "rocketmq-name-server.json").parse().unwrap();
    namespaces[namespace][key].as_str().unwrap().to_owned()
}

/// Returns the data of each recorded write to a znode, oldest first.
fn writes(release: &str, path: &str) -> Vec<String> {
    let znodes = fs::read_to_string(format!("../core/tests/fixtures/{release}/znodes.jsonl")).unwrap();
    let nodes = znodes.lines().map(|line| line.parse::<Value>().unwrap());
    nodes.filter(|node| node["path"] == path).map(|node| node["data"].as_str().unwrap().to_owned()).collect()
}

fn header<'a>(name: &'a str, value: &'a str) -> Header<'a> {
    (name.into(), Some(value.as_bytes().into()))
}

#[test]
fn a_released_layout_is_read_whole_and_written_unchanged() {
    let released = name_server_value("0.1.1", layout::NAMESPACE, "compat-rocket");
    let layout: Layout = serde_json::from_str(&released).unwrap();
    assert_eq!(layout.queues(), [0, 1].map(|id| Queue { broker: "broker-a".to_owned(), id }));
    assert_eq!(layout.revision, 2);
    // A migration has made the topic read-only.
    assert_eq!(layout.writable["broker-a"], 0);
    assert_eq!(serde_json::to_string(&layout).unwrap(), released);
}

#[tokio::test]
async fn a_released_layout_is_found_in_the_registry_and_written_unchanged() {
    const PATH: &str = "/zms/layout/r/compat-rocket";
    let registry: Arc<dyn Registry> = Arc::new(MemoryRegistry::new());
    let store = LayoutStore::new(Some(Arc::downgrade(&registry)), &"r".parse().unwrap());
    registry.create(PATH, "".into()).await.unwrap();
    let mut layouts = Vec::new();
    for (version, released) in (0..).zip(writes("0.1.2", PATH)) {
        registry.set(PATH, released.clone().into(), version).await.unwrap();
        let layout = store.read("compat-rocket", Duration::ZERO).await.unwrap().layout;
        assert_eq!(serde_json::to_string(&layout).unwrap(), released);
        layouts.push(layout);
    }

    // The topic has grown from two queues to three.
    let [.., growing, grown] = &layouts[..] else { panic!("{layouts:?}") };
    let queues = [0, 1, 2].map(|id| Queue { broker: "broker-a".to_owned(), id });
    assert!(growing.is_planned(&queues[2]) && !growing.has_keys(&queues[2]));
    assert!(!grown.is_planned(&queues[2]) && grown.has_keys(&queues[2]));
    assert_eq!(grown.queues(), queues);
    assert_eq!(grown.masters["broker-a"], "127.0.0.1:10911");
    let copy = name_server_value("0.1.2", layout::NAMESPACE, "compat-rocket");
    assert_eq!(serde_json::to_string(grown).unwrap(), copy);
}

#[test]
fn a_released_group_start_is_read_whole_and_written_unchanged() {
    let released = name_server_value("0.1.1", group_start::NAMESPACE, "compat-rocket@compat-rocket");
    let context = CommitContext::decode(0, &released);
    assert!(matches!(context.group_start, Some(GroupStart { partitions: 2, .. })), "{context:?}");
    assert_eq!(context.append_to(0, ""), released);
}

#[test]
fn the_queues_that_a_released_seal_saved_are_read_whole() {
    let record: Value = writes("0.1.1", "/zms/migration/compat-rocket").last().unwrap().parse().unwrap();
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
    let messages = fixture("0.1.1", "rocketmq-messages.jsonl");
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
