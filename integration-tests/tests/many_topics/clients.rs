//! A thousand topics need only one client per cluster.

// Threads and sockets are counted through /proc.
#![cfg(target_os = "linux")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream::{self, StreamExt, TryStreamExt};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment};
use zms_integration_tests::resources::Resources;
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_integration_tests::wait::eventually;
use zms_sdk::admin::Format;
use zms_sdk::{ClusterName, Message, TopicName};

const TOPICS: usize = 1_000;
const CLUSTERS: [&str; 3] = ["a", "b", "c"];
/// Topics in one request to a cluster.
const BATCH: usize = 100;
/// The number of concurrent registry edits and sends.
const PARALLEL: usize = 64;
/// The most clients that a producer opens for one cluster by itself.
const MOST_CONNECTIONS: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_topics_on_three_clusters_need_three_clients() {
    let (shared, third) =
        tokio::task::spawn_blocking(|| (Shared::get(), KafkaCluster::start(1).unwrap())).await.unwrap();
    let clusters = [shared.a(), shared.b(), &third];
    let named: Vec<_> = CLUSTERS.into_iter().zip(clusters).collect();
    let deployment = Deployment::on(shared.zookeeper(), &named).await;
    let topics: Vec<(usize, String)> =
        (0..TOPICS).map(|number| (number % 3, format!("topic-{number}"))).collect();
    for (index, cluster) in clusters.into_iter().enumerate() {
        let of_cluster = topics.iter().filter(|(home, _)| *home == index).map(|(_, topic)| topic.as_str());
        create(&cluster.bootstrap(), &of_cluster.collect::<Vec<_>>()).await;
    }
    let register = stream::iter(&topics).map(|(home, topic)| {
        let (topic, home) =
            (TopicName::new(topic.clone()).unwrap(), ClusterName::new(CLUSTERS[*home]).unwrap());
        let admin = deployment.admin().clone();
        async move { admin.add_topic(&topic, Format::Json, &home, |_| ()).await }
    });
    register.buffer_unordered(PARALLEL).try_collect::<Vec<_>>().await.unwrap();

    let zms = deployment.open("producer").await;
    eventually("the setup's clients are closed", || Resources::now().kafka_clients == 0).await;
    let before = Resources::now();
    let wrong = Arc::new(AtomicUsize::new(0));
    let sends = stream::iter(&topics).map(|(home, topic)| {
        let (zms, wrong) = (zms.clone(), Arc::clone(&wrong));
        async move {
            let receipt = zms.send(topic, Message::new("once")).await?;
            let is_right = (receipt.cluster.as_str(), receipt.offset) == (CLUSTERS[*home], Some(0));
            wrong.fetch_add(usize::from(!is_right), Ordering::Relaxed);
            Ok::<_, zms_sdk::SendError>(())
        }
    });
    sends.buffer_unordered(PARALLEL).try_collect::<Vec<_>>().await.unwrap();
    // A burst of sends may open further connections, which an idle producer closes.
    let busy = Resources::now();
    assert!(busy.kafka_clients <= CLUSTERS.len() * MOST_CONNECTIONS, "{busy:?}");
    eventually("each cluster has one client", || Resources::now().kafka_clients <= CLUSTERS.len()).await;
    // Each client has a main thread, a poll thread, and one for each broker, the bootstrap address and the
    // coordinator.
    eventually("only their threads are left", || Resources::now().threads <= before.threads + 3 * 6).await;
    let after = Resources::now();
    let status = zms.status();
    println!("before {before:?}, after {after:?}; {:?}", status.sends);

    assert_eq!(wrong.load(Ordering::Relaxed), 0, "each message is alone on its own topic's cluster");
    assert_eq!((status.topics, status.sends.clients), (TOPICS, CLUSTERS.len()));
    assert_eq!(status.sends.delivered, TOPICS as u64);
    assert_eq!(after.kafka_clients, CLUSTERS.len());
    assert!(after.sockets <= before.sockets + 3 * 4, "{before:?} {after:?}");
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    eventually("the clients are gone", || Resources::now().kafka_clients == 0).await;
}

async fn create(bootstrap: &str, topics: &[&str]) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("log_level", "0");
    let client: AdminClient<DefaultClientContext> = config.create().unwrap();
    for batch in topics.chunks(BATCH) {
        let new: Vec<_> =
            batch.iter().map(|name| NewTopic::new(name, 1, TopicReplication::Fixed(1))).collect();
        for created in client.create_topics(&new, &AdminOptions::new()).await.unwrap() {
            created.unwrap();
        }
    }
}
