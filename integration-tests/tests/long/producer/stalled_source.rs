//! A producer whose cluster stalls or dies: its CPU time, its memory, and what it sends twice.

#![cfg(target_os = "linux")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use tokio::task::block_in_place;
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    isolation::{is_isolated, is_isolated_with},
    kafka::read_records,
    resources::Resources,
    services::{KafkaCluster, Shared},
    wait::{eventually, within},
};
use zms_sdk::{
    ClusterName, Message, Producer, TopicName, Zms,
    migration::{MigrationHandle, MigrationOptions, Migrator, Mode},
    producer::{ProducerOptions, Sending},
};

/// A service with two topics on a cluster of its own.
struct Service {
    source: KafkaCluster,
    deployment: Deployment,
    zms: Zms,
    orders: Producer,
    other: Producer,
}

impl Service {
    async fn start(options: ProducerOptions) -> Self {
        let (shared, source) = block_in_place(|| (Shared::get(), KafkaCluster::start(1).unwrap()));
        let deployment = Deployment::on(shared.zookeeper(), &[("a", &source), ("b", shared.b())]).await;
        let zms = deployment.builder("service").producer(options).connect().await.unwrap();
        let producer = async |prefix| {
            let producer = zms.producer(deployment.topic(prefix, 1).await.as_str()).await.unwrap();
            producer.send(Message::new("first")).await.unwrap();
            producer
        };
        let orders = producer("orders").await;
        let other = producer("other").await;
        Self { source, deployment, zms, orders, other }
    }

    fn send(&self, count: usize) -> Vec<Sending> {
        (0..count).map(|number| self.orders.try_send(Message::new(number.to_string())).unwrap()).collect()
    }

    /// Sends 20 messages, and waits until librdkafka has had time to send them by themselves.
    async fn send_first_batch(&self) -> Vec<Sending> {
        let sends = self.send(20);
        let sent = Instant::now();
        eventually("the batch has lingered", || sent.elapsed() > Duration::from_millis(300)).await;
        sends
    }

    fn fail_over(&self) -> MigrationHandle {
        let forced = MigrationOptions::to(ClusterName::new("b").unwrap()).mode(Mode::Forced);
        Migrator::new(self.deployment.registry().clone()).start(self.orders.topic(), forced)
    }
}

fn stored(cluster: &KafkaCluster, topic: &TopicName) -> usize {
    block_in_place(|| read_records(cluster, topic.as_str(), 0).len())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_broker_costs_little_cpu_time() {
    const STALL: Duration = Duration::from_secs(5);
    if !is_isolated("a_stalled_broker_costs_little_cpu_time") {
        return;
    }
    let service = Service::start(ProducerOptions::new()).await;
    service.source.pause().unwrap();
    let mut sends = service.send_first_batch().await;
    sends.extend(service.send(20));
    let began = Instant::now();
    let before = Resources::now().cpu_time;
    eventually("the stall has lasted", || began.elapsed() > STALL).await;
    let used = Resources::now().cpu_time.saturating_sub(before);
    service.source.resume().unwrap();
    let receipts = within("the sends are acknowledged", join_all(sends)).await;
    let offsets: Vec<_> = receipts.into_iter().filter_map(|receipt| receipt.unwrap().offset).collect();
    assert_eq!(offsets, (1..=40).collect::<Vec<_>>());
    println!("{used:?} of CPU time in {STALL:?}");
    assert!(used < STALL / 3, "{used:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_request_in_flight_is_stored_twice() {
    for is_other_topic_waiting in [false, true] {
        let service = Service::start(ProducerOptions::new().property("message.timeout.ms", "120000")).await;
        service.source.pause().unwrap();
        let mut sends = service.send_first_batch().await;
        sends.extend(service.send(1000));
        let waiting = is_other_topic_waiting.then(|| service.other.try_send(Message::new("waits")).unwrap());
        let migration = service.fail_over();
        for receipt in within("the standby acknowledges", join_all(sends)).await {
            assert_eq!(receipt.unwrap().cluster.as_str(), "b");
        }
        // The source would get a fence, which must not be what keeps the duplicates out.
        drop(migration);
        service.source.resume().unwrap();
        for result in join_all(waiting).await {
            result.unwrap();
        }
        for _ in 0..10 {
            service.other.send(Message::new("after")).await.unwrap();
        }
        let on_source = stored(&service.source, service.orders.topic());
        assert!(on_source <= 21, "{on_source} messages are on the source");
        assert_eq!(stored(&service.source, service.other.topic()), 11 + usize::from(is_other_topic_waiting));
        service.zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_with_a_full_buffer_stays_within_it() {
    const BUFFER: usize = 64 << 20;
    const TOTAL: usize = 300_000;
    // With several arenas, resident memory also depends on the threads that the sending task runs on.
    if !is_isolated_with("a_failover_with_a_full_buffer_stays_within_it", &[("MALLOC_ARENA_MAX", "1")]) {
        return;
    }
    let options = ProducerOptions::new().buffer(BUFFER).topic_cap(100).cluster_ceiling(100);
    let options = options.max_block(Duration::from_secs(120)).property("message.timeout.ms", "120000");
    let service = Service::start(options).await;
    let acknowledged = Arc::new(AtomicUsize::new(0));
    let idle = Resources::now().resident;
    service.source.kill();
    let sending = tokio::spawn(send_counting(service.orders.clone(), TOTAL, Arc::clone(&acknowledged)));
    eventually("the buffer is full", || service.zms.status().sends.waiting > 0).await;
    let _migration = service.fail_over();
    let mut peak = 0;
    eventually("the standby has acknowledged everything", || {
        peak = peak.max(Resources::now().resident.saturating_sub(idle));
        acknowledged.load(Relaxed) == TOTAL
    })
    .await;
    sending.await.unwrap();
    println!("{} MiB above idle, with a buffer of {} MiB", peak >> 20, BUFFER >> 20);
    assert!(peak <= BUFFER * 5 / 4, "{} MiB", peak >> 20);
}

/// Counts the acknowledgements that arrive in the order of their sends.
async fn send_counting(producer: Producer, total: usize, acknowledged: Arc<AtomicUsize>) {
    for number in 0..total {
        let acknowledged = Arc::clone(&acknowledged);
        let count = move |result: Result<zms_sdk::Receipt, _>| {
            let offset = result.ok().and_then(|receipt| receipt.offset);
            acknowledged.fetch_add(usize::from(offset == number.try_into().ok()), Relaxed);
        };
        producer.send_with(Message::new(vec![7; 100]), count).await;
    }
}
