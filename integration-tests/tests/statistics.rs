//! ZMS statistics go to their topics or to the log, and never delay the service.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::time::Duration;

use serde_json::Value;
use tracing::Level;
use zms_core::{
    metadata::{StatisticsLogger, path},
    stats::statistics::{CONSUMERS, PRODUCERS},
};
use zms_integration_tests::{
    captured_log::Log,
    recorder::Recorder,
    wait::{TIMEOUT, eventually, eventually_async, eventually_some, within},
};
use zms_sdk::{ClusterName, Delivery, Message, TopicName, admin::Format, testing::Sandbox};

const SECOND: Duration = Duration::from_secs(1);

async fn sandbox(topics: &[&str]) -> Sandbox {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    for topic in topics {
        sandbox.topic(topic, 1, "a").await.unwrap();
    }
    sandbox
}

/// Returns the client's first report that matches.
async fn report(reports: &Recorder, client: &str, matches: impl Fn(&Value) -> bool) -> Value {
    eventually_some(&format!("{client} is reported"), async || {
        let mut reports = reports.deliveries().into_iter().map(|it| parse(&it));
        reports.find(|report| report["clientInfo"]["clientName"] == client && matches(report))
    })
    .await
}

fn parse(report: &Delivery) -> Value {
    serde_json::from_slice(report.payload().unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_and_groups_are_reported_but_the_statistics_producer_is_not() {
    let sandbox = sandbox(&["orders", PRODUCERS, CONSUMERS]).await;
    sandbox.group("billing", "orders").await.unwrap();
    let watcher = sandbox.connect().await.unwrap();
    let of_producers = Recorder::new();
    let _reading = of_producers.attach(watcher.standalone(PRODUCERS)).await;
    let of_consumers = Recorder::new();
    let _reading_too = of_consumers.attach(watcher.standalone(CONSUMERS)).await;

    let zms = sandbox
        .builder()
        .instance("billing-7")
        .addresses(["10.1.1.1"])
        .statistics_every(SECOND)
        .connect()
        .await
        .unwrap();
    let billing = zms.subscribe("billing").handle(|_: Delivery| async {}).await.unwrap();
    within("an assignment", billing.ready()).await.unwrap();
    for _ in 0..3 {
        zms.send("orders", Message::new(vec![0; 2048])).await.unwrap();
    }

    let count = |report: &Value, is: u64| report["meters"][0]["count"] == is;
    let sent = report(&of_producers, "orders", |report| count(report, 3)).await;
    assert_eq!(sent["clientInfo"]["zmsName"], "billing-7");
    assert_eq!(sent["clientInfo"]["ip"], "10.1.1.1");
    assert_eq!(sent["meters"][1]["count"], 0);
    let handled = report(&of_consumers, "billing", |report| count(report, 3)).await;
    assert_eq!(handled["timers"][0]["type"], "userCostTimeMs");

    // Statistics do not appear in the service's own counters or in the registry.
    let status = zms.status();
    assert_eq!((status.sends.delivered, status.sends.clients, status.topics), (3, 1, 1));
    let registered = sandbox.registry().shared().children(&format!("{}/{PRODUCERS}", path::TOPICS)).await;
    assert_eq!(registered.unwrap().unwrap(), Vec::<String>::new());
    zms.close(TIMEOUT).await.unwrap();
    watcher.close(TIMEOUT).await.unwrap();
    for report in of_producers.deliveries().iter().map(parse) {
        assert_eq!(report["clientInfo"]["clientName"], "orders", "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_statistics_cluster_delays_neither_sends_nor_close() {
    let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
    sandbox.topic("orders", 1, "a").await.unwrap();
    sandbox.topic(PRODUCERS, 1, "b").await.unwrap();
    sandbox.cluster("b").unwrap().broker_down(1).unwrap();
    let zms = sandbox.builder().statistics_every(SECOND).connect().await.unwrap();
    let began = Log::at(Level::INFO).lines("statistics cannot be sent");
    eventually_async("a report fails", async || {
        zms.send("orders", Message::new("paid")).await.unwrap();
        Log::at(Level::INFO).lines("statistics cannot be sent") > began
    })
    .await;
    zms.close(TIMEOUT).await.unwrap();
    assert_eq!(Log::at(Level::INFO).lines("statistics cannot be sent"), began + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_logger_reports_to_the_log() {
    let sandbox = sandbox(&[PRODUCERS]).await;
    sandbox.cluster("a").unwrap().create_topic("audited", 1).unwrap();
    let (topic, cluster) = (TopicName::new("audited").unwrap(), ClusterName::new("a").unwrap());
    let disk = |meta: &mut zms_core::metadata::TopicMeta| meta.statistics = StatisticsLogger::Disk;
    sandbox.admin().add_topic(&topic, Format::Json, &cluster, disk).await.unwrap();
    let log = Log::at(Level::INFO);
    let zms = sandbox.builder().statistics_every(SECOND).connect().await.unwrap();
    zms.send("audited", Message::new("paid")).await.unwrap();
    let line = r#"zms_sdk::statistics: {"clientInfo":{"clientName":"audited""#;
    eventually("a report is logged", || log.lines(line) > 0).await;
    zms.close(TIMEOUT).await.unwrap();
}
