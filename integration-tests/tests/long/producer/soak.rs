//! Many tasks send through a small buffer while the brokers pause for 30 seconds and one of them dies.
//!
//! For minutes instead: `ZMS_SOAK_SECONDS=600 ./dev test long producer::soak`

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use zms_integration_tests::{
    deployment::{
        CLOSE_TIMEOUT,
        cluster_lease::{BUFFER, ClusterLease, number_of, numbered, until_buffer_is_free},
    },
    wait::eventually,
};
use zms_sdk::{TopicName, Zms};

const TASKS: u64 = 64;
/// The bursts of all tasks together exceed the buffer.
const BURST: u64 = 16;
const BURST_INTERVAL: Duration = Duration::from_millis(200);
const BROKER_PAUSE: Duration = Duration::from_secs(30);

/// The results of all sends.
#[derive(Default)]
struct SendResults {
    started: AtomicU64,
    /// By topic and key.
    acknowledged: Mutex<BTreeMap<(String, String), BTreeSet<u64>>>,
    delivered: AtomicU64,
    failed: Mutex<Vec<String>>,
    duplicates: AtomicU64,
}

impl SendResults {
    fn completed(&self) -> u64 {
        self.delivered.load(Ordering::SeqCst) + self.failed.lock().unwrap().len() as u64
    }

    fn record(&self, topic: String, key: String, number: u64) {
        self.delivered.fetch_add(1, Ordering::SeqCst);
        if !self.acknowledged.lock().unwrap().entry((topic, key)).or_default().insert(number) {
            self.duplicates.fetch_add(1, Ordering::SeqCst);
        }
    }
}

fn soak_time() -> Duration {
    let asked = std::env::var("ZMS_SOAK_SECONDS").ok().map(|text| text.parse().unwrap());
    Duration::from_secs(asked.unwrap_or(4))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_send_is_accounted_for_through_broker_pauses_and_restarts() {
    let lease = ClusterLease::acquire().await;
    let one_each: &[&[i32]] = &[&[1], &[2], &[3], &[1]];
    let mut topics = Vec::new();
    for _ in 0..3 {
        topics.push(lease.topic(one_each, &[]).await);
    }
    let zms = lease.open(ClusterLease::long_timeouts()).await;
    let (results, stop) = (Arc::new(SendResults::default()), Arc::new(AtomicBool::new(false)));
    let tasks: Vec<_> = (0..TASKS)
        .map(|task| {
            let topic = topics[usize::try_from(task % 3).unwrap()].clone();
            tokio::spawn(send(zms.clone(), topic, format!("task-{task}"), results.clone(), stop.clone()))
        })
        .collect();
    let flows = async |what: &str| {
        let target = results.delivered.load(Ordering::SeqCst) + 2_000;
        eventually(what, || results.delivered.load(Ordering::SeqCst) >= target).await;
    };
    flows("messages flow").await;
    tokio::time::sleep(soak_time() / 2).await;

    lease.control(|cluster| cluster.pause().unwrap()).await;
    tokio::time::sleep(BROKER_PAUSE).await;
    let during = zms.status().sends;
    lease.control(|cluster| cluster.resume().unwrap()).await;
    println!("while the brokers were paused: {:#?}", during.waits);
    let stalled = during.open_clients.iter().map(|client| client.silent_for).max().unwrap();
    assert!(stalled > BROKER_PAUSE / 2, "{stalled:?}: {:?}", during.open_clients);
    let for_memory = during.waits.topic_share.now + during.waits.cluster_share.now + during.waits.buffer.now;
    assert!(for_memory > 0 && during.waits.broker.now > 0, "{:?}", during.waits);
    flows("messages flow after the pause").await;

    lease.control(|cluster| cluster.broker(0).kill()).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    lease.control(|cluster| cluster.broker(0).restart().unwrap()).await;
    flows("messages flow after the restart").await;
    tokio::time::sleep(soak_time() / 2).await;

    stop.store(true, Ordering::SeqCst);
    for task in tasks {
        task.await.unwrap();
    }
    eventually("every send has its result", || results.completed() == results.started.load(Ordering::SeqCst))
        .await;
    until_buffer_is_free(&zms).await;
    let stats = zms.status().sends;
    println!(
        "{} messages through {BUFFER} bytes, {} waits for memory; {:#?}\n{:#?}",
        stats.delivered, stats.pool.exhaustions, stats.waits, stats.open_clients
    );
    assert_eq!(*results.failed.lock().unwrap(), Vec::<String>::new());
    assert_eq!(results.duplicates.load(Ordering::SeqCst), 0, "one result each");
    assert_eq!(stats.delivered, results.delivered.load(Ordering::SeqCst));
    assert!(stats.pool.exhaustions > 0, "the buffer was never full");
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    for topic in &topics {
        assert_as_acknowledged(&lease, topic, &results).await;
    }
}

/// Sends bursts until it is stopped.
async fn send(zms: Zms, topic: TopicName, key: String, results: Arc<SendResults>, stop: Arc<AtomicBool>) {
    let mut number = 0;
    while !stop.load(Ordering::SeqCst) {
        for _ in 0..BURST {
            let size = if number % 64 == 0 { 40_000 } else { 1_000 };
            let (shared, name, of) = (results.clone(), topic.to_string(), key.clone());
            results.started.fetch_add(1, Ordering::SeqCst);
            let note = move |result: Result<_, zms_sdk::SendError>| match result {
                Ok(_) => shared.record(name, of, number),
                Err(error) => shared.failed.lock().unwrap().push(error.to_string()),
            };
            zms.send_with(topic.as_str(), numbered(&key, number, size), note).await;
            number += 1;
        }
        tokio::time::sleep(BURST_INTERVAL).await;
    }
}

/// Asserts that each message is stored once, in the order of its key.
async fn assert_as_acknowledged(lease: &ClusterLease, topic: &TopicName, results: &SendResults) {
    let mut next = BTreeMap::<String, u64>::new();
    for record in lease.stored(topic).await.into_values().flatten() {
        let next = next.entry(record.key.clone()).or_default();
        assert_eq!(number_of(&record.payload), *next, "{topic}, {}: lost, twice or out of order", record.key);
        *next += 1;
    }
    let acknowledged = results.acknowledged.lock().unwrap();
    let of_topic = acknowledged.iter().filter(|((name, _), _)| name == topic.as_str());
    let acknowledged: BTreeMap<_, _> =
        of_topic.map(|((_, key), numbers)| (key.clone(), numbers.len() as u64)).collect();
    assert_eq!(next, acknowledged);
}
