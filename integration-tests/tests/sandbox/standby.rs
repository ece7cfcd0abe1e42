//! The reports with which producers confirm an outage to a failover controller.

use zms_integration_tests::wait::eventually_async;
use zms_sdk::{
    ClusterName, Message, TopicName,
    admin::{Safety, TopicMeta},
    testing::Sandbox,
};

async fn await_report(sandbox: &Sandbox, topic: &str, expected: Option<(&str, bool)>) {
    let expected = expected
        .map(|(cluster, reachable)| serde_json::json!({ "cluster": cluster, "reachable": reachable }));
    let topic = TopicName::new(topic).unwrap();
    eventually_async(&format!("the report is {expected:?}"), async || {
        let producers = sandbox.admin().inner().producers(&topic).await.unwrap_or_default();
        let data = producers.first().and_then(|producer| producer.data.as_ref());
        data.is_some_and(|data| data.get("probe") == expected.as_ref())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_producers_of_a_topic_with_a_standby_report_on_its_cluster() {
    let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
    let set = |topic: &mut TopicMeta| topic.standby = Some(ClusterName::new("b").unwrap());
    sandbox.topic("orders", 2, "a").await.unwrap();
    sandbox.topic("logs", 2, "a").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    for topic in ["orders", "logs"] {
        zms.producer(topic).await.unwrap().send(Message::new("first")).await.unwrap();
    }
    sandbox.admin().set_topic(&TopicName::new("orders").unwrap(), Safety::Checked, set).await.unwrap();
    await_report(&sandbox, "orders", Some(("a", true))).await;

    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    await_report(&sandbox, "orders", Some(("a", false))).await;
    await_report(&sandbox, "logs", None).await;
    sandbox.cluster("a").unwrap().all_brokers_up().unwrap();
    await_report(&sandbox, "orders", Some(("a", true))).await;

    // The report is part of every acknowledgement, and then follows the topic.
    sandbox.migrate("orders", "b").await.unwrap();
    await_report(&sandbox, "orders", Some(("b", true))).await;
}
