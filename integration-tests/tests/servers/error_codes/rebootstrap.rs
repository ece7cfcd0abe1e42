//! A Kafka proxy redirects its clients with a top-level error in Metadata responses (KIP-1102).

use std::time::{Duration, Instant};

use zms_integration_tests::{
    deployment::{Deployment, Workload},
    guarantees::Check,
    isolation,
    proxy::RewritingProxy,
    services::Shared,
    wait::{block_on, eventually},
};
use zms_sdk::admin::Format;

const REBOOTSTRAP_REQUIRED: i64 = 129;
/// Producers and consumers look up their topic's id every five seconds, so this includes a lookup of each.
const FAULT_TIME: Duration = Duration::from_secs(6);

#[test]
fn a_service_continues_after_rebootstrap_required() {
    if let Some(argument) = isolation::argument() {
        let [zookeeper, broker, topic]: [String; 3] = serde_json::from_str(&argument).unwrap();
        return block_on(run_service(&topic, &zookeeper, &RewritingProxy::start(&broker).unwrap()));
    }
    let shared = Shared::get();
    let topic = Shared::unique("rebootstrap");
    shared.a().create_topic(&topic, 2).unwrap();
    let argument = serde_json::json!([shared.zookeeper().connect_string(), shared.a().bootstrap(), topic]);
    let report =
        isolation::run_isolated("a_service_continues_after_rebootstrap_required", &argument.to_string());
    assert!(report.contains(" 1 passed"), "{report}");
}

async fn run_service(topic: &str, zookeeper: &str, broker: &RewritingProxy) {
    let deployment = Deployment::at(Format::Json, zookeeper, &[]).await;
    let workload = Workload::named(&[topic], topic, &[Check::NoLoss, Check::AtLeastOnce]);
    let admin = deployment.admin();
    let cluster = "a".parse().unwrap();
    admin.add_cluster(&cluster, Format::Json, |it| it.bootstrap = broker.proxy().address()).await.unwrap();
    admin.add_topic(workload.topic(), Format::Json, &cluster, |_| ()).await.unwrap();
    admin.add_group(workload.group(), Format::Json, workload.topic(), |_| ()).await.unwrap();
    let zms = deployment.open("service").await;
    let _subscription = workload.member(&zms).await;
    let producer = workload.producer("steady", &zms).await;
    eventually("messages are handled", || workload.handled().count() > 0).await;

    let fault = broker.set("Metadata.ErrorCode", REBOOTSTRAP_REQUIRED);
    let began = Instant::now();
    eventually("the lookups have failed", || fault.count() >= 2 && began.elapsed() > FAULT_TIME).await;
    drop(fault);

    producer.until_progress(100).await;
    producer.finish_without_failures().await;
    workload.until_all_handled().await;
    workload.assert_holds();
}
