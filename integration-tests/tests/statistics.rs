//! ZMS statistics go to their topics or to the log, and never delay the service.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod common;

use std::time::Duration;

use serde_json::Value;
use tokio::sync::mpsc;
use tracing::Level;
use zms_core::{
    metadata::{StatisticsLogger, path},
    stats::statistics::{CONSUMERS, PRODUCERS},
};
use zms_sdk::{
    ClusterName, Delivery, Message, Subscription, TopicName, Zms, admin::Format, testing::Sandbox,
};

use common::{Log, TIMEOUT, within};

const SECOND: Duration = Duration::from_secs(1);

async fn sandbox(topics: &[&str]) -> Sandbox {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    for topic in topics {
        sandbox.topic(topic, 1, "a").await.unwrap();
    }
    sandbox
}

/// Subscribes to a topic, and returns its messages as text.
async fn read(zms: &Zms, topic: &str) -> (Subscription, mpsc::Receiver<String>) {
    let (to, texts) = mpsc::channel(10_000);
    let forward = move |message: Delivery| {
        let text = String::from_utf8(message.payload().unwrap().to_vec()).unwrap();
        to.try_send(text).unwrap();
        async {}
    };
    (zms.standalone(topic).handle(forward).await.unwrap(), texts)
}

/// Returns the client's first report that matches.
async fn report(texts: &mut mpsc::Receiver<String>, client: &str, matches: impl Fn(&Value) -> bool) -> Value {
    loop {
        let text = within(client, texts.recv()).await.unwrap();
        let report: Value = serde_json::from_str(&text).unwrap();
        if report["clientInfo"]["clientName"] == client && matches(&report) {
            return report;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_and_groups_are_reported_but_the_statistics_producer_is_not() {
    let sandbox = sandbox(&["orders", PRODUCERS, CONSUMERS]).await;
    sandbox.group("billing", "orders").await.unwrap();
    let watcher = sandbox.connect().await.unwrap();
    let (_reading, mut of_producers) = read(&watcher, PRODUCERS).await;
    let (_reading_too, mut of_consumers) = read(&watcher, CONSUMERS).await;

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
    let sent = report(&mut of_producers, "orders", |report| count(report, 3)).await;
    assert_eq!(sent["clientInfo"]["zmsName"], "billing-7");
    assert_eq!(sent["clientInfo"]["ip"], "10.1.1.1");
    assert_eq!(sent["meters"][1]["count"], 0);
    let handled = report(&mut of_consumers, "billing", |report| count(report, 3)).await;
    assert_eq!(handled["timers"][0]["type"], "userCostTimeMs");

    // Statistics do not appear in the service's own counters or in the registry.
    let status = zms.status();
    assert_eq!((status.sends.delivered, status.sends.clients, status.topics), (3, 1, 1));
    let registered = sandbox.registry().shared().children(&format!("{}/{PRODUCERS}", path::TOPICS)).await;
    assert_eq!(registered.unwrap().unwrap(), Vec::<String>::new());
    zms.close(TIMEOUT).await.unwrap();
    watcher.close(TIMEOUT).await.unwrap();
    while let Ok(text) = of_producers.try_recv() {
        assert!(text.contains(r#""clientName":"orders""#), "{text}");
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
    // Until a report has failed.
    within("a failed report", async {
        while Log::at(Level::INFO).lines("statistics cannot be sent") == began {
            zms.send("orders", Message::new("paid")).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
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
    within("a line in the log", async {
        while log.lines(r#"zms_sdk::statistics: {"clientInfo":{"clientName":"audited""#) == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    zms.close(TIMEOUT).await.unwrap();
}
