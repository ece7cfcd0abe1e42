//! Tests the producer against fake clusters, whose delivery reports each test controls.

mod blocks;
mod buffer;
mod clients;
mod closing;
mod completion;
mod fake;
mod migration;
#[cfg(feature = "testing")]
mod mock;
mod options;
mod oversized;
mod replacement;
mod send_methods;
mod sending;
mod switching;
mod topic_limit;
mod waits;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
    time::{Instant, sleep},
};
use zms_core::{
    metadata::{
        ChangeId, ClusterSpec, StatisticsLogger,
        name::{ClusterName, TopicName},
    },
    routing::route::{Source, TopicRoute, Traffic},
};

use self::fake::{FakeEngine, failure};
use super::{Producer, ProducerOptions, Producers, SendError, SendOutcome, buffer::RECORD_OVERHEAD};
use crate::{
    engine::{FailureKind, Outcome},
    message::{Message, Receipt},
    routing::sink::TopicSink,
    util::wait::{until, within},
};

type SendTask = JoinHandle<Result<Receipt, SendError>>;

const DELIVERED: Outcome = Outcome::Delivered { partition: 0, offset: None, timestamp_ms: None };

/// Producers on fake clusters.
struct Fixture {
    engine: Arc<FakeEngine>,
    producers: Arc<Producers>,
}

impl Fixture {
    fn new() -> Self {
        Self::with(ProducerOptions::new())
    }

    fn with(options: ProducerOptions) -> Self {
        let engine = Arc::new(FakeEngine::default());
        let producers = Producers::start(engine.clone(), options.build().unwrap());
        Self { engine, producers }
    }

    async fn adopt(&self, route: TopicRoute) {
        self.producers.clone().adopt(Arc::new(route)).await;
    }

    /// Routes a topic to a cluster and returns its producer.
    async fn producer(&self, topic: &str, cluster: &str) -> Producer {
        self.adopt(route(topic, cluster)).await;
        self.producers.lookup(topic).unwrap()
    }

    /// Sends a message, has it delivered, and returns the cluster that acknowledged it.
    async fn deliver(&self, producer: &Producer, text: &str) -> String {
        let sent = start(self, producer, text).await;
        self.engine.pump();
        cluster_of(sent).await
    }

    /// Has the queued records delivered, and asserts that `cluster` acknowledged all of `sends`.
    async fn assert_delivered(&self, sends: impl IntoIterator<Item = SendTask>, cluster: &str) {
        self.engine.pump();
        for send in sends {
            assert_eq!(cluster_of(send).await, cluster);
        }
    }

    fn spawn_close(&self, timeout: Duration) -> JoinHandle<usize> {
        let producers = self.producers.clone();
        tokio::spawn(async move { producers.close(timeout).await })
    }

    fn assert_everything_returned(&self) {
        let stats = self.producers.stats();
        assert_eq!(stats.free_bytes, stats.pool.total, "{stats:?}");
        assert_eq!((stats.waiting, stats.held), (0, 0), "{stats:?}");
    }

    fn used_bytes(&self) -> usize {
        let stats = self.producers.stats();
        stats.pool.total - stats.free_bytes
    }

    /// Keeps delivering all records until the fixture is dropped.
    fn pump_forever(&self, pace: Duration) {
        let engine = Arc::downgrade(&self.engine);
        tokio::spawn(async move {
            while let Some(engine) = engine.upgrade() {
                engine.pump();
                drop(engine);
                sleep(pace).await;
            }
        });
    }
}

/// Returns a default fixture, and the producer of the topic `orders` on cluster `a`.
async fn orders_on_a() -> (Fixture, Producer) {
    orders_on_a_with(ProducerOptions::new()).await
}

async fn orders_on_a_with(options: ProducerOptions) -> (Fixture, Producer) {
    let fixture = Fixture::with(options);
    let producer = fixture.producer("orders", "a").await;
    (fixture, producer)
}

/// Like [`orders_on_a`], with a route that holds the topic.
async fn held_orders() -> (Fixture, Producer) {
    let (fixture, producer) = orders_on_a().await;
    fixture.adopt(held("orders", "a")).await;
    (fixture, producer)
}

/// Like [`orders_on_a`], with two messages of [`large_text`] in flight. A third exceeds the topic's share of the buffer.
async fn nearly_full_orders() -> (Fixture, Producer, [SendTask; 2]) {
    let (fixture, producer) = orders_on_a_with(ProducerOptions::new().buffer(4_000_000)).await;
    let text = large_text();
    let sent = [start(&fixture, &producer, &text).await, start(&fixture, &producer, &text).await];
    (fixture, producer, sent)
}

fn large_text() -> String {
    "x".repeat(900_000)
}

fn cluster(name: &str) -> Arc<ClusterSpec> {
    Arc::new(ClusterSpec {
        name: ClusterName::new(name).unwrap(),
        bootstrap: format!("{name}:9092"),
        kafka_id: None,
        properties: BTreeMap::new(),
        secrets: zms_core::metadata::SecretsMark::default(),
        changed: ChangeId(1),
    })
}

fn route(topic: &str, cluster_name: &str) -> TopicRoute {
    TopicRoute {
        topic: TopicName::new(topic).unwrap(),
        cluster: cluster(cluster_name),
        traffic: Traffic::Open,
        producer: BTreeMap::new(),
        statistics: StatisticsLogger::Message,
        moving: None,
        session: None,
        changed: ChangeId(1),
        source: Source::Registry,
    }
}

/// Returns the route of `orders` to cluster `a` at another address.
fn at_address(bootstrap: &str) -> TopicRoute {
    let cluster = ClusterSpec { bootstrap: bootstrap.to_owned(), ..ClusterSpec::clone(&cluster("a")) };
    TopicRoute { cluster: Arc::new(cluster), ..route("orders", "a") }
}

fn with_setting(mut route: TopicRoute, name: &str, value: &str) -> TopicRoute {
    route.producer.insert(name.to_owned(), value.to_owned());
    route
}

fn held(topic: &str, cluster: &str) -> TopicRoute {
    TopicRoute {
        traffic: Traffic::Held { reason: "a migration is running".to_owned() },
        ..route(topic, cluster)
    }
}

fn message(text: &str) -> Message {
    Message::new(text.to_owned())
}

fn send(producer: &Producer, text: &str) -> SendTask {
    let (producer, message) = (producer.clone(), message(text));
    tokio::spawn(async move { producer.send(message).await })
}

/// Sends and waits until the message is with the client or held.
async fn start(fixture: &Fixture, producer: &Producer, text: &str) -> SendTask {
    let count = |fixture: &Fixture| producer.in_flight() + fixture.producers.stats().held;
    let before = count(fixture);
    let task = send(producer, text);
    until(|| count(fixture) == before + 1).await;
    task
}

/// Sends and waits until this is the one send that waits for memory.
async fn start_blocked(fixture: &Fixture, producer: &Producer, text: &str) -> SendTask {
    let task = send(producer, text);
    until(|| fixture.producers.stats().waiting == 1).await;
    task
}

/// Like [`start`], for the messages `0` to `count - 1`.
async fn start_numbered(fixture: &Fixture, producer: &Producer, count: usize) -> Vec<SendTask> {
    let mut sends = Vec::new();
    for n in 0..count {
        sends.push(start(fixture, producer, &n.to_string()).await);
    }
    sends
}

/// Sends numbered messages under one key, with a pause after each `burst`. Returns the cluster that acknowledged each.
///
/// The last quarter waits for `finish`, so that all of a test's changes fall among the sends however slow they are.
async fn send_numbered(
    producer: Producer,
    key: usize,
    count: usize,
    burst: usize,
    pause: Duration,
    mut finish: watch::Receiver<bool>,
) -> Vec<String> {
    let mut results = Vec::new();
    for n in 0..count {
        if n == count * 3 / 4 {
            finish.wait_for(|finish| *finish).await.unwrap();
        }
        let (done, result) = oneshot::channel();
        let message = Message::new(n.to_string()).key(key.to_string());
        producer.send_with(message, |result| drop(done.send(result))).await;
        results.push(result);
        if n % burst == 0 {
            sleep(pause).await;
        }
    }
    let mut clusters = Vec::new();
    for result in results {
        clusters.push(result.await.expect("one result each").expect("no send fails").cluster.to_string());
    }
    clusters
}

/// Asserts that the payloads of each key in the clusters' log count up from 0.
fn assert_numbered_by_key(engine: &FakeEngine) {
    let mut next = BTreeMap::<Vec<u8>, usize>::new();
    for record in engine.log() {
        let next = next.entry(record.message.key_bytes().unwrap().to_vec()).or_default();
        assert_eq!(record.message.payload().unwrap(), next.to_string().as_bytes(), "order of a key");
        *next += 1;
    }
}

/// Waits for a send to succeed, and returns its cluster.
async fn cluster_of(send: SendTask) -> String {
    within(Duration::from_secs(600), send).await.unwrap().unwrap().cluster.to_string()
}

/// Asserts that a send failed because the handle is closed, and returns its message.
#[track_caller]
fn assert_closed(error: SendError) -> Message {
    assert!(matches!(error, SendError::Closed { .. }), "{error}");
    error.into_message().unwrap()
}

fn texts(fixture: &Fixture) -> Vec<String> {
    let text = |message: &Message| String::from_utf8(message.payload().unwrap().to_vec()).unwrap();
    fixture.engine.log().iter().map(|delivered| text(&delivered.message)).collect()
}

/// Prefetches the topic's metadata, as `Zms::producer` does.
async fn warm_up(producer: &Producer) {
    producer.topic.warm_up(&producer.topic.active_owned().unwrap()).await;
}
