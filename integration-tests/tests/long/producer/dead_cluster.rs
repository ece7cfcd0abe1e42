//! An unreachable cluster does not affect sends to a healthy one, and its topics switch away concurrently.

use std::time::{Duration, Instant};

use zms_integration_tests::{
    deployment::{
        CLOSE_TIMEOUT,
        cluster_lease::{BUFFER, ClusterLease, numbered},
    },
    wait::{TIMEOUT, eventually, within, within_limit},
};
use zms_sdk::admin::Format;
use zms_sdk::producer::ProducerOptions;
use zms_sdk::{ClusterName, Message, Producer, TopicName, Zms};

const TASKS: u64 = 8;
const EACH: u64 = 250;
const DEAD_TOPICS: usize = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_cluster_does_not_delay_a_healthy_one_and_its_topics_switch_concurrently() {
    let lease = ClusterLease::acquire().await;
    let healthy = lease.topic(&[&[1], &[2], &[3]], &[]).await;
    let dead = ClusterName::new("dead").unwrap();
    let nowhere = |meta: &mut zms_sdk::admin::ClusterMeta| meta.bootstrap = "127.0.0.1:1".to_owned();
    lease.deployment.admin().add_cluster(&dead, Format::Json, nowhere).await.unwrap();
    let mut leaving = Vec::new();
    for _ in 0..DEAD_TOPICS {
        let name = lease.topic(&[&[1]], &[]).await;
        let there = |meta: &mut zms_sdk::admin::TopicMeta| meta.cluster = dead.clone();
        lease.deployment.admin().set_topic(&name, zms_sdk::admin::Safety::Forced, there).await.unwrap();
        leaving.push(name);
    }

    let alone = lease.open(options()).await;
    let without = send_all(&alone, &healthy).await;
    alone.close(CLOSE_TIMEOUT).await.unwrap();

    let zms = lease.open(options()).await;
    let flood = flood(&zms, &leaving).await;
    let waiting = zms.status().sends.waiting;
    let with = send_all(&zms, &healthy).await;
    let stats = zms.status().sends;
    println!(
        "{} messages: {without:?} alone, {with:?} beside a dead cluster; {:#?}",
        TASKS * EACH,
        stats.waits
    );
    assert!(waiting > 0 && stats.waiting > 0, "others waited all the time: {stats:?}");
    let used = |name: &str| {
        stats
            .pool
            .clusters
            .iter()
            .find(|it| it.cluster.as_ref().is_some_and(|c| c.as_str() == name))
            .unwrap()
            .used
    };
    assert!(used("dead") > BUFFER / 2, "{stats:?}");
    assert_eq!(used("a"), 0);
    assert!(with < without * 10 + Duration::from_secs(10), "{with:?} against {without:?}");

    // All topics switch at once, so their timeouts for the dead cluster overlap.
    let moved = Instant::now();
    for topic in &leaving {
        lease.deployment.set_topic_cluster(topic, "a").await;
    }
    for topic in &leaving {
        let arrives = within("it arrives", zms.send(topic.as_str(), Message::new("after"))).await;
        assert_eq!(arrives.unwrap().cluster.as_str(), "a");
    }
    println!("{DEAD_TOPICS} topics have left the dead cluster after {:?}", moved.elapsed());
    // Every send to the dead cluster has a result by the end of the close.
    let _given_up = zms.close(Duration::from_secs(5)).await;
    let mut on_a = 0;
    for task in flood {
        match within("it has a result", task).await.unwrap() {
            Ok(receipt) => {
                assert_eq!(receipt.cluster.as_str(), "a", "a waiting send follows its topic");
                on_a += 1;
            }
            Err(error) => assert_eq!(error.cluster().unwrap().as_str(), "dead", "{error}"),
        }
    }
    println!("{on_a} waiting sends arrived on the healthy cluster");
    eventually("the buffer is free", || zms.status().sends.free_bytes == BUFFER).await;
}

fn options() -> ProducerOptions {
    ClusterLease::long_timeouts().switch_stall(Duration::from_secs(3))
}

type SendTask = tokio::task::JoinHandle<Result<zms_sdk::Receipt, zms_sdk::SendError>>;

/// Fills the cluster's quota and leaves some sends waiting.
async fn flood(zms: &Zms, topics: &[TopicName]) -> Vec<SendTask> {
    let flood = (0..60).map(|number| {
        let (zms, topic) = (zms.clone(), topics[number % topics.len()].clone());
        tokio::spawn(async move { zms.send(topic.as_str(), Message::new(vec![7; 50_000])).await })
    });
    let flood = flood.collect();
    eventually("producers to the dead cluster wait", || zms.status().sends.waits.cluster_share.now > 20)
        .await;
    flood
}

/// Returns how long the sends take. None may find the buffer full.
async fn send_all(zms: &Zms, topic: &TopicName) -> Duration {
    let producer = zms.producer(topic.as_str()).await.unwrap();
    let began = Instant::now();
    let tasks: Vec<_> = (0..TASKS).map(|task| tokio::spawn(send_some(producer.clone(), task))).collect();
    for task in tasks {
        within_limit(2 * TIMEOUT, "it ends", task).await.unwrap();
    }
    began.elapsed()
}

async fn send_some(producer: Producer, task: u64) {
    for number in 0..EACH {
        let message = numbered(&format!("task-{task}"), number, 500);
        producer.try_send(message).expect("the buffer has space").await.unwrap();
    }
}
