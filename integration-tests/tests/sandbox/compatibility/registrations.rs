//! The field by which a member of a group with several topics names one of them.

use serde_json::Value;
use zms_integration_tests::sandbox::sandbox;
use zms_sdk::spi::Registry;

#[tokio::test(flavor = "multi_thread")]
async fn released_registrations_belong_to_one_topic_each() {
    let topics = ["compat-orders", "compat-payments"];
    let sandbox = sandbox(1, &topics.map(|topic| (topic, "a"))).await;
    sandbox.group("compat-ledger", &topics.join(",")).await.unwrap();
    for line in std::fs::read_to_string("../sdk/core/tests/fixtures/0.1.1/znodes.jsonl").unwrap().lines() {
        let node: Value = line.parse().unwrap();
        let path = node["path"].as_str().unwrap();
        let data = node["data"].as_str().unwrap().to_owned();
        if path.starts_with("/zms/consumergroup/compat-ledger/") && data.contains("topic") {
            sandbox.registry().register(path, data.into()).await.unwrap();
        }
    }
    let members = sandbox.admin().members(&"compat-ledger".parse().unwrap()).await.unwrap();
    assert_eq!(members.len(), 2);
    for topic in topics.map(|topic| topic.parse().unwrap()) {
        assert_eq!(members.iter().filter(|member| member.is_for_topic(&topic)).count(), 1);
    }
}
