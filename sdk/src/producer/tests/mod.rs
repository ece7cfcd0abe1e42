//! Tests the producer against fake clusters, whose delivery reports each test controls.

mod buffer;
mod clients;
mod closing;
mod completion;
mod fake;
mod migration;
#[cfg(feature = "testing")]
mod mock;
mod options;
mod replacement;
mod send_methods;
mod sending;
mod switching;
mod waits;

use std::{collections::BTreeMap, future::Future, sync::Arc, time::Duration};

use tokio::task::JoinHandle;
use zms_core::{
    metadata::{
        ChangeId, ClusterSpec, StatisticsLogger,
        name::{ClusterName, TopicName},
    },
    routing::route::{Source, TopicRoute, Traffic},
};

use super::{Producer, ProducerOptions, Producers, SendError, buffer::RECORD_OVERHEAD};
use crate::message::{Message, Receipt};
use crate::routing::sink::TopicSink;
use fake::FakeEngine;

type SendTask = JoinHandle<Result<Receipt, SendError>>;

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

    fn assert_everything_returned(&self) {
        let stats = self.producers.stats();
        assert_eq!(stats.free_bytes, self.producers_total(), "{stats:?}");
        assert_eq!((stats.waiting, stats.held), (0, 0), "{stats:?}");
    }

    fn producers_total(&self) -> usize {
        self.producers.stats().pool.total
    }

    /// Keeps delivering all records until the fixture is dropped.
    fn pump_forever(&self, pace: Duration) {
        let engine = Arc::downgrade(&self.engine);
        tokio::spawn(async move {
            while let Some(engine) = engine.upgrade() {
                engine.pump();
                drop(engine);
                tokio::time::sleep(pace).await;
            }
        });
    }
}

/// Returns a default fixture, and the producer of the topic `orders` on cluster `a`.
async fn orders_on_a() -> (Fixture, Producer) {
    let fixture = Fixture::new();
    let producer = fixture.producer("orders", "a").await;
    (fixture, producer)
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

/// Polls until the condition holds.
async fn until(mut condition: impl FnMut() -> bool) {
    within(Duration::from_secs(600), async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

async fn within<T>(limit: Duration, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(limit, future).await.expect("timed out")
}

fn texts(fixture: &Fixture) -> Vec<String> {
    let text = |message: &Message| String::from_utf8(message.payload().unwrap().to_vec()).unwrap();
    fixture.engine.log().iter().map(|delivered| text(&delivered.message)).collect()
}

/// Prefetches the topic's metadata, as `Zms::producer` does.
async fn warm_up(producer: &Producer) {
    producer.topic.warm_up(&producer.topic.active_owned().unwrap()).await;
}
