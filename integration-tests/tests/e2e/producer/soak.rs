//! Many tasks through a small buffer, while the brokers stand still for half a minute and one of them dies.
//!
//! For minutes instead: `ZMS_SOAK_SECONDS=600 cargo test -p zms-integration-tests --test e2e producer::soak -- --ignored --nocapture`

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use zms_integration_tests::deployment::CLOSE_TIMEOUT;
use zms_integration_tests::wait::eventually;
use zms_sdk::{TopicName, Zms};

use super::support::{BUFFER, Ground, all_room_is_back, number_of, numbered};

const TASKS: u64 = 64;
/// So many at once, more than the buffer holds of all tasks together.
const BURST: u64 = 16;
const PAUSE: Duration = Duration::from_millis(200);
const STANDSTILL: Duration = Duration::from_secs(30);

/// What became of the messages.
#[derive(Default)]
struct Books {
    begun: AtomicU64,
    /// By topic and key.
    acknowledged: Mutex<BTreeMap<(String, String), BTreeSet<u64>>>,
    delivered: AtomicU64,
    failed: Mutex<Vec<String>>,
    twice: AtomicU64,
}

impl Books {
    fn ended(&self) -> u64 {
        self.delivered.load(Ordering::SeqCst) + self.failed.lock().unwrap().len() as u64
    }

    fn note(&self, topic: String, key: String, number: u64) {
        self.delivered.fetch_add(1, Ordering::SeqCst);
        if !self.acknowledged.lock().unwrap().entry((topic, key)).or_default().insert(number) {
            self.twice.fetch_add(1, Ordering::SeqCst);
        }
    }
}

fn soak_time() -> Duration {
    let asked = std::env::var("ZMS_SOAK_SECONDS").ok().map(|text| text.parse().unwrap());
    Duration::from_secs(asked.unwrap_or(4))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test full"]
async fn every_send_is_accounted_for_while_brokers_stand_still_die_and_come_back() {
    let Some(ground) = Ground::take().await else { return };
    let one_each: &[&[i32]] = &[&[1], &[2], &[3], &[1]];
    let mut topics = Vec::new();
    for _ in 0..3 {
        topics.push(ground.topic(one_each, &[]).await);
    }
    let zms = ground.open(Ground::patient()).await;
    let (books, stop) = (Arc::new(Books::default()), Arc::new(AtomicBool::new(false)));
    let tasks: Vec<_> = (0..TASKS)
        .map(|task| {
            let topic = topics[usize::try_from(task % 3).unwrap()].clone();
            tokio::spawn(send(zms.clone(), topic, format!("task-{task}"), books.clone(), stop.clone()))
        })
        .collect();
    let flows = async |what: &str| {
        let target = books.delivered.load(Ordering::SeqCst) + 2_000;
        eventually(what, || books.delivered.load(Ordering::SeqCst) >= target).await;
    };
    flows("messages flow").await;
    tokio::time::sleep(soak_time() / 2).await;

    ground.order(|cluster| cluster.pause().unwrap()).await;
    // The fault itself: how long the brokers stand still.
    tokio::time::sleep(STANDSTILL).await;
    let during = zms.status().sends;
    ground.order(|cluster| cluster.resume().unwrap()).await;
    println!("while the brokers stood still: {:#?}", during.waits);
    let stalled = during.open_clients.iter().map(|client| client.silent_for).max().unwrap();
    assert!(stalled > STANDSTILL / 2, "{stalled:?}: {:?}", during.open_clients);
    let for_room = during.waits.topic_share.now + during.waits.cluster_share.now + during.waits.buffer.now;
    assert!(for_room > 0 && during.waits.broker.now > 0, "{:?}", during.waits);
    flows("messages flow after the standstill").await;

    ground.order(|cluster| cluster.broker(0).kill()).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    ground.order(|cluster| cluster.broker(0).restart().unwrap()).await;
    flows("messages flow after the restart").await;
    tokio::time::sleep(soak_time() / 2).await;

    stop.store(true, Ordering::SeqCst);
    for task in tasks {
        task.await.unwrap();
    }
    eventually("every send has its result", || books.ended() == books.begun.load(Ordering::SeqCst)).await;
    all_room_is_back(&zms).await;
    let stats = zms.status().sends;
    println!(
        "{} messages through {BUFFER} bytes, {} waits for room; {:#?}\n{:#?}",
        stats.delivered, stats.pool.exhaustions, stats.waits, stats.open_clients
    );
    assert_eq!(*books.failed.lock().unwrap(), Vec::<String>::new());
    assert_eq!(books.twice.load(Ordering::SeqCst), 0, "one result each");
    assert_eq!(stats.delivered, books.delivered.load(Ordering::SeqCst));
    assert!(stats.pool.exhaustions > 0, "nobody ever waited");
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    for topic in &topics {
        assert_as_acknowledged(&ground, topic, &books).await;
    }
}

/// Sends bursts until told to stop.
async fn send(zms: Zms, topic: TopicName, key: String, books: Arc<Books>, stop: Arc<AtomicBool>) {
    let mut number = 0;
    while !stop.load(Ordering::SeqCst) {
        for _ in 0..BURST {
            let size = if number % 64 == 0 { 40_000 } else { 1_000 };
            let (noting, name, of) = (books.clone(), topic.to_string(), key.clone());
            books.begun.fetch_add(1, Ordering::SeqCst);
            let note = move |result: Result<_, zms_sdk::SendError>| match result {
                Ok(_) => noting.note(name, of, number),
                Err(error) => noting.failed.lock().unwrap().push(error.to_string()),
            };
            zms.send_with(topic.as_str(), numbered(&key, number, size), note).await;
            number += 1;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Each message is stored once, those of each key in their order.
async fn assert_as_acknowledged(ground: &Ground, topic: &TopicName, books: &Books) {
    let mut next = BTreeMap::<String, u64>::new();
    for record in ground.stored(topic).await.into_values().flatten() {
        let next = next.entry(record.key.clone()).or_default();
        assert_eq!(number_of(&record.payload), *next, "{topic}, {}: lost, twice or out of order", record.key);
        *next += 1;
    }
    let acknowledged = books.acknowledged.lock().unwrap();
    let of_topic = acknowledged.iter().filter(|((name, _), _)| name == topic.as_str());
    let acknowledged: BTreeMap<_, _> =
        of_topic.map(|((_, key), numbers)| (key.clone(), numbers.len() as u64)).collect();
    assert_eq!(next, acknowledged);
}
