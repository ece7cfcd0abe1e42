//! The broker rejects a whole batch for its size.

use std::time::Duration;

use rdkafka::admin::{AdminOptions, AlterConfig, ResourceSpecifier};
use tokio::task::block_in_place;
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    kafka::{admin, read_records},
    services::{KafkaCluster, Shared},
    wait::{eventually, eventually_async},
};
use zms_sdk::{Message, SendError, producer::FailureKind};

const PARTITIONS: i32 = 3;
const BURST: i32 = 3000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_shrink_with_the_limit_of_their_topic_and_keep_its_order() {
    let cluster =
        block_in_place(|| KafkaCluster::builder().round_trip(Duration::from_millis(20)).start()).unwrap();
    let deployment = Deployment::on(block_in_place(Shared::get).zookeeper(), &[("a", &cluster)]).await;
    let narrow = deployment.add_topic("narrow", PARTITIONS).await;
    let neighbour = deployment.add_topic("neighbour", PARTITIONS).await;
    let probe = deployment.open("probe").await;
    let zms = deployment.open("service").await;
    let numbered = |number: i32| Message::new(format!("{number:1000}")).partition(number % PARTITIONS);
    for (first, limit) in [(0, 200_000_usize), (BURST, 20_000)] {
        let value = limit.to_string();
        let change =
            AlterConfig::new(ResourceSpecifier::Topic(narrow.as_str())).set("max.message.bytes", &value);
        admin(&cluster).alter_configs([&change], &AdminOptions::new()).await.unwrap().remove(0).unwrap();
        let oversized = || Message::new(vec![b'x'; limit]).partition(0);
        eventually_async("the limit applies", async || {
            probe.send(narrow.as_str(), oversized()).await.is_err()
        })
        .await;
        let valid: Vec<_> = (first..first + BURST).map(numbered).collect();
        let mut mixed = valid.clone();
        mixed.insert(100, oversized());
        let (mut results, others) =
            tokio::join!(zms.send_batch(narrow.as_str(), mixed), zms.send_batch(neighbour.as_str(), valid));
        let error = results.remove(100).unwrap_err();
        assert!(matches!(error, SendError::NotSent { kind: FailureKind::TooLarge, .. }), "{error}");
        for result in results.into_iter().chain(others) {
            result.unwrap();
        }
    }
    let size = zms.status().sends.pool.total;
    eventually("the buffer is free", || zms.status().sends.free_bytes == size).await;
    assert_eq!(zms.status().sends.replaced_clients, 0);
    for handle in [zms, probe] {
        handle.close(CLOSE_TIMEOUT).await.unwrap();
    }
    for topic in [narrow, neighbour] {
        for partition in 0..PARTITIONS {
            let records = block_in_place(|| read_records(&cluster, topic.as_str(), partition)).into_iter();
            let stored =
                records.filter_map(|it| String::from_utf8(it.payload?).ok()?.trim().parse::<i32>().ok());
            assert!(
                stored.eq((0..2 * BURST).filter(|it| it % PARTITIONS == partition)),
                "{topic}/{partition}"
            );
        }
    }
}
