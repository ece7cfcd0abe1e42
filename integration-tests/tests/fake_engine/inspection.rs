//! The JSON form of an inspection.

use std::time::Duration;

use serde_json::{Value, json};
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually, eventually_some},
};
use zms_sdk::status::{Counts, Health};

use crate::{
    fake::Event,
    fixture::{Fixture, counts},
};

/// Keys that programs rely on. New ones may be added.
const PARTITION: [&str; 11] = [
    "topic",
    "partition",
    "position",
    "committed",
    "logEnd",
    "queuedMessages",
    "queuedBytes",
    "blockedMessages",
    "paused",
    "oldest",
    "trouble",
];

#[tokio::test]
async fn a_thousand_partitions_can_be_inspected_under_load() {
    let (fixture, cluster) = Fixture::new(1000);
    let cluster = cluster.manual_assignment();
    (0..1000).for_each(|p| cluster.fill(p, 3));
    let script = Recorder::new();
    script.hold(7, 1);
    let sub = script.subscribe(fixture.subscriber().workers(8).commit_interval(Duration::from_secs(1)));
    eventually("a client is open", || cluster.state().members.len() == 1).await;
    cluster.push_event(0, Event::Assign((0..1000).collect()));
    let shown = eventually_some("all is handled except the messages of the blocked worker 7", async || {
        let shown = serde_json::to_value(sub.inspect()).unwrap();
        let is_blocked = shown["partitions"][7]["oldest"]["worker"] == 7;
        (is_blocked && shown["counts"]["handled"].as_u64() >= Some(3 * 875)).then_some(shown)
    })
    .await;
    assert_eq!(shown["partitions"].as_array().map(Vec::len), Some(1000));
    assert_eq!(shown["partitions"][7]["oldest"]["offset"], 1);
    script.release(7, 1);
    eventually("all is handled", || counts(&sub).handled == 3000).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn json_keys_are_as_documented() {
    let (fixture, cluster) = Fixture::new(2);
    cluster.fill(0, 2);
    let script = Recorder::new();
    script.hold(0, 1);
    let sub = script.subscribe(fixture.subscriber());
    eventually("one runs, the other is committed", || cluster.committed(0) == Some(1) && script.count() == 2)
        .await;
    eventually("it is shown", || {
        sub.inspect().partitions.len() == 2 && sub.inspect().partitions[0].committed == Some(1)
    })
    .await;
    let shown = serde_json::to_value(sub.inspect()).unwrap();
    for (name, value) in [
        ("state", json!("running")),
        ("cluster", json!("a")),
        ("route", json!("a")),
        ("topic", json!("orders")),
        ("failure", Value::Null),
    ] {
        assert_eq!(shown[name], value, "{name}");
    }
    assert!(shown["bufferedMessages"].is_u64() && shown["bufferedBytes"].is_u64());
    let partition = &shown["partitions"][0];
    assert_eq!(partition.as_object().unwrap().len(), PARTITION.len());
    // A `Value` sorts its keys unless some crate enables `preserve_order`, so check the order in the text.
    let text = serde_json::to_string(&sub.inspect().partitions[0]).unwrap();
    assert!(PARTITION.map(|key| text.find(&format!("\"{key}\":")).expect(key)).is_sorted(), "{text}");
    assert_eq!((&partition["position"], &partition["queuedMessages"]), (&json!(1), &json!(1)));
    assert_eq!((&partition["oldest"]["offset"], &partition["oldest"]["attempt"]), (&json!(1), &json!(1)));
    assert!(partition["oldest"]["ageMs"].is_u64() && partition["oldest"]["keyHash"].is_null());
    let counts = serde_json::to_value(Counts::default()).unwrap();
    assert_eq!((&counts["pollErrors"], &counts["lateCompletions"]), (&json!(0), &json!(0)));
    assert_eq!(serde_json::to_value(sub.health()).unwrap(), json!({"status": "healthy"}));
    let starting = Health::Starting { causes: Vec::new() };
    assert_eq!(serde_json::to_value(starting).unwrap(), json!({"status": "starting", "causes": []}));
    script.release(0, 1);
    sub.shutdown(TIMEOUT).await.unwrap();
}
