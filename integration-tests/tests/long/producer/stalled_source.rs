//! A producer whose cluster stalls or dies: its CPU time, its memory, and what it sends twice.

#![cfg(target_os = "linux")]

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::Poll,
    thread,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use tokio::{
    runtime::Handle,
    task::{block_in_place, unconstrained},
};
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    isolation::is_isolated,
    kafka::read_records,
    resources::Resources,
    services::{KafkaCluster, Shared},
    wait::{eventually, eventually_drained, within},
};
use zms_sdk::{
    ClusterName, Message, Producer, Receipt, Sending, TopicName, Zms,
    migration::{MigrationHandle, MigrationOptions, Mode},
    producer::ProducerOptions,
};
use zms_sdk_operator::migration::Migrator;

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
        let (shared, source) =
            block_in_place(|| (Shared::get(), KafkaCluster::builder().fences_stalls().start().unwrap()));
        let deployment = Deployment::on(shared.zookeeper(), &[("a", &source), ("b", shared.b())]).await;
        let zms = deployment.builder("service").producer(options).connect().await.unwrap();
        let producer = async |prefix| {
            let producer = zms.producer(deployment.add_topic(prefix, 1).await.as_str()).await.unwrap();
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
async fn a_failover_with_a_buffer_full_of_single_sends_stays_within_it() {
    if is_isolated("a_failover_with_a_buffer_full_of_single_sends_stays_within_it") {
        fail_over_with_a_full_buffer(1, true).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_with_a_buffer_full_of_batches_stays_within_it() {
    if is_isolated("a_failover_with_a_buffer_full_of_batches_stays_within_it") {
        fail_over_with_a_full_buffer(500, true).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_with_a_buffer_that_one_thread_keeps_full_stays_within_it() {
    if is_isolated("a_failover_with_a_buffer_that_one_thread_keeps_full_stays_within_it") {
        fail_over_with_a_full_buffer(1, false).await;
    }
}

/// With `changes_thread`, one thread fills the buffer and another continues, as when tokio moves a task.
/// glibc does not usually give the second thread the memory of the first.
async fn fail_over_with_a_full_buffer(batch: usize, changes_thread: bool) {
    const BUFFER: usize = 64 << 20;
    const TOTAL: usize = 300_000;
    let options = ProducerOptions::new().buffer(BUFFER).topic_cap(100).cluster_ceiling(100);
    let options = options.max_block(Duration::from_secs(120)).property("message.timeout.ms", "120000");
    let service = Service::start(options).await;
    let acknowledged = Arc::new(AtomicUsize::new(0));
    let sender = Sender {
        zms: service.zms.clone(),
        producer: service.orders.clone(),
        runtime: Handle::current(),
        acknowledged: Arc::clone(&acknowledged),
        batch,
    };
    let idle = Resources::now().resident;
    service.source.kill();
    let sending = thread::spawn(move || {
        let mut numbers = (0..TOTAL).step_by(batch);
        while sender.acknowledged.load(Relaxed) == 0 {
            sender.send(numbers.next().unwrap());
        }
        let send_rest = move || numbers.for_each(|first| sender.send(first));
        if changes_thread {
            thread::spawn(send_rest).join().unwrap();
        } else {
            send_rest();
        }
    });
    eventually("the buffer is full", || service.zms.status().sends.waiting > 0).await;
    let full = Resources::now().resident.saturating_sub(idle);
    let _migration = service.fail_over();
    let mut peak = 0;
    eventually_drained("the standby has acknowledged everything", || {
        peak = peak.max(Resources::now().resident.saturating_sub(idle));
        (TOTAL - acknowledged.load(Relaxed)) as u64
    })
    .await;
    sending.join().unwrap();
    println!("MiB above idle: {} when full, {} at most, buffer {}", full >> 20, peak >> 20, BUFFER >> 20);
    assert!(peak <= BUFFER * 5 / 4, "{} MiB", peak >> 20);
}

struct Sender {
    zms: Zms,
    producer: Producer,
    runtime: Handle,
    /// The number of messages that the standby has stored. A single send counts only at its own offset.
    acknowledged: Arc<AtomicUsize>,
    batch: usize,
}

impl Sender {
    /// Sends one batch, which begins with message number `first`. Returns when the buffer has accepted it.
    fn send(&self, first: usize) {
        let acknowledged = Arc::clone(&self.acknowledged);
        let message = || Message::new(vec![7; 100]);
        if self.batch == 1 {
            let count = move |result: Result<Receipt, _>| {
                let offset = result.ok().and_then(|receipt| receipt.offset);
                acknowledged.fetch_add(usize::from(offset == first.try_into().ok()), Relaxed);
            };
            return self.runtime.block_on(self.producer.send_with(message(), count));
        }
        let producer = self.producer.clone();
        let messages = (0..self.batch).map(|_| message()).collect();
        let mut sending = Box::pin(async move {
            acknowledged.fetch_add(producer.send_batch(messages).await.iter().flatten().count(), Relaxed);
        });
        let accepted = poll_fn(|context| match sending.as_mut().poll(context) {
            Poll::Pending if self.zms.status().sends.waiting > 0 => Poll::Pending,
            result => Poll::Ready(result),
        });
        if self.runtime.block_on(unconstrained(accepted)).is_pending() {
            self.runtime.spawn(sending);
        }
    }
}
