//! The fields by which a member names its topics.

use serde_json::Value;
use zms_integration_tests::sandbox::sandbox;
use zms_sdk::testing::Sandbox;
use zms_sdk_client::registry::port::Registry;

/// Creates the recorded registrations of a group's members that have `field`.
async fn register(sandbox: &Sandbox, release: &str, group: &str, field: &str) {
    let znodes =
        std::fs::read_to_string(format!("../sdk/core/tests/fixtures/{release}/znodes.jsonl")).unwrap();
    for line in znodes.lines() {
        let node: Value = line.parse().unwrap();
        let path = node["path"].as_str().unwrap();
        let data = node["data"].as_str().unwrap().to_owned();
        if path.starts_with(&format!("/zms/consumergroup/{group}/")) && data.contains(field) {
            sandbox.registry().register(path, data.into()).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn released_registrations_belong_to_one_topic_each() {
    let topics = ["compat-orders", "compat-payments"];
    let sandbox = sandbox(1, &topics.map(|topic| (topic, "a"))).await;
    sandbox.group("compat-ledger", &topics.join(",")).await.unwrap();
    register(&sandbox, "0.1.1", "compat-ledger", "topic").await;
    let members = sandbox.admin().inner().members(&"compat-ledger".parse().unwrap()).await.unwrap();
    assert_eq!(members.len(), 2);
    for topic in topics.map(|topic| topic.parse().unwrap()) {
        assert_eq!(members.iter().filter(|member| member.is_for_topic(&topic)).count(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_registration_links_a_group_to_its_retry_and_dead_letter_topics() {
    let sandbox = sandbox(1, &[("compat-orders", "a")]).await;
    sandbox.group("compat-billing", "compat-orders").await.unwrap();
    register(&sandbox, "0.1.2", "compat-billing", "retryTopic").await;
    let name = "compat-billing".parse().unwrap();
    let entry = sandbox.admin().group(&name).await.unwrap();
    let links = sandbox.admin().inner().group_links(&name, &entry).await.unwrap();
    let links = links.retries.iter().chain(&links.dead_letters);
    let found: Vec<_> =
        links.map(|link| (link.topic.as_str(), link.is_in_entry, link.is_confirmed)).collect();
    assert_eq!(found, ["retry.compat-billing", "dlq.compat-billing"].map(|it| (it, false, true)));
}
