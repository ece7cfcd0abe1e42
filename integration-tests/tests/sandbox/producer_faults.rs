//! Producers on clusters that reject, stall or are flooded, and the isolation between topics.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use zms_core::metadata::ClusterSpec;
use zms_integration_tests::{
    sandbox::sandbox,
    stall_detector::StallDetector,
    wait::{TIMEOUT, await_that, eventually, eventually_async, within},
};
use zms_sdk::{
    Message, SendError, TopicName, Zms,
    kafka::KafkaEngine,
    producer::{FailureKind, FullCause, ProducerOptions, Profile},
    testing::{Api, BrokerError},
};
use zms_sdk_client::{
    engine::{
        AssignmentListener, ClusterAdmin, ConsumerClient, ConsumerSpec, Engine, EngineError,
        GroupDescription, OpenError, Partitioner, ProducerClient, ProducerSpec,
    },
    registry::port::SharedRegistry,
};

const BUFFER: usize = 1 << 20;

/// Options without idempotence, which the mock cluster lacks. One request in flight keeps the order until a
/// request fails: librdkafka has queued the next one by then, and sends it before the retry.
fn plain() -> ProducerOptions {
    ProducerOptions::new()
        .profile(Profile::Custom)
        .buffer(BUFFER)
        .max_block(TIMEOUT)
        .property("acks", "all")
        .property("max.in.flight", "1")
        .property("message.max.bytes", "100000")
        .property("retry.backoff.ms", "10")
        .property("retry.backoff.max.ms", "50")
        .property("reconnect.backoff.ms", "10")
        .property("reconnect.backoff.max.ms", "200")
}

async fn until_buffer_is_free(zms: &Zms) {
    eventually("the buffer is free", || zms.status().sends.free_bytes == BUFFER).await;
    eventually("nothing is held", || zms.status().sends.held == 0).await;
    let stats = zms.status().sends;
    assert_eq!((stats.waiting, stats.held), (0, 0), "{stats:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_message_of_a_failed_batch_has_a_result_and_the_next_send_succeeds() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    let zms = sandbox.builder().producer(plain().property("linger.ms", "1000")).connect().await.unwrap();
    let producer = zms.producer("orders").await.unwrap();
    let cluster = sandbox.cluster("a").unwrap();
    for (error, kind) in [
        (BrokerError::MessageTooLarge, FailureKind::TooLarge),
        (BrokerError::PolicyViolation, FailureKind::Rejected),
        (BrokerError::TopicDenied, FailureKind::Denied),
    ] {
        cluster.fail_requests(Api::Produce, &[error; 16]);
        let messages = (0..8).map(|n| Message::new(format!("{n}"))).collect();
        let results = within("results", producer.send_batch(messages)).await;
        cluster.heal_requests(Api::Produce);
        assert_eq!(results.len(), 8);
        for result in results {
            let error = result.unwrap_err();
            let SendError::NotSent { kind: found, .. } = &error else { panic!("{error}") };
            assert_eq!(*found, kind, "{error}");
            assert!(!error.is_retryable(), "{error}");
        }
        // The client remembers an authorization failure for a while.
        until_delivered(&zms, "orders").await;
    }
    until_buffer_is_free(&zms).await;
    within("the close", zms.close(TIMEOUT)).await.unwrap();
}

async fn until_delivered(zms: &Zms, topic: &str) {
    eventually_async("a send arrives", async || zms.send(topic, Message::new("next")).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_errors_lose_no_message_and_do_not_affect_other_clusters() {
    let sandbox = sandbox(1, &[("orders", "a"), ("lively", "b")]).await;
    // Sends are retried until the delivery timeout.
    let options = plain().property("message.timeout.ms", "300000").property("batch.num.messages", "1");
    let zms = sandbox.builder().producer(options).connect().await.unwrap();
    let producer = zms.producer("orders").await.unwrap();
    zms.producer("lively").await.unwrap();
    let cluster = sandbox.cluster("a").unwrap();
    cluster.fail_requests(Api::Produce, &vec![BrokerError::StorageFailure; 10_000]);
    let order = Arc::<Mutex<Vec<(u64, i64)>>>::default();
    for n in 0..50_u64 {
        let order = order.clone();
        let note = move |result: Result<zms_sdk::Receipt, SendError>| {
            order.lock().unwrap().push((n, result.unwrap().offset.unwrap()));
        };
        within("buffer memory", producer.send_with(Message::new(n.to_string()), note)).await;
    }
    for _ in 0..100 {
        within("a receipt", zms.try_send("lively", Message::new("x")).expect("the buffer has space"))
            .await
            .unwrap();
    }
    assert!(order.lock().unwrap().is_empty(), "the disk is full");
    assert_eq!(producer.in_flight(), 50);
    cluster.heal_requests(Api::Produce);
    eventually("all are stored", || order.lock().unwrap().len() == 50).await;
    let (mut numbers, offsets): (Vec<_>, Vec<_>) = order.lock().unwrap().iter().copied().unzip();
    assert_eq!(offsets, (0..50).collect::<Vec<_>>());
    numbers.sort_unstable();
    assert_eq!(numbers, (0..50).collect::<Vec<_>>());
    until_buffer_is_free(&zms).await;
    within("the close", zms.close(TIMEOUT)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn persistent_storage_errors_fail_each_send_once() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    let options = plain().property("message.timeout.ms", "3000").property("request.timeout.ms", "1000");
    let zms = sandbox.builder().producer(options).connect().await.unwrap();
    let producer = zms.producer("orders").await.unwrap();
    sandbox.cluster("a").unwrap().fail_requests(Api::Produce, &vec![BrokerError::StorageFailure; 100_000]);
    let results = within("results", producer.send_batch(vec![Message::new("x"); 200])).await;
    assert_eq!(results.len(), 200);
    for result in results {
        let error = result.unwrap_err();
        assert!(matches!(error, SendError::NotSent { .. } | SendError::Unknown { .. }), "{error}");
        assert!(error.to_string().contains("orders on cluster a"), "{error}");
    }
    until_buffer_is_free(&zms).await;
    let stats = zms.status().sends;
    assert_eq!((stats.delivered, stats.not_sent + stats.unknown), (0, 200));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flooding_topic_does_not_take_memory_from_other_topics() {
    let sandbox = sandbox(1, &[("flood", "a"), ("brook", "a")]).await;
    let zms = sandbox.builder().producer(plain().property("max.in.flight", "5")).connect().await.unwrap();
    for topic in ["flood", "brook"] {
        zms.producer(topic).await.unwrap();
    }
    sandbox.cluster("a").unwrap().round_trip_time(Duration::from_millis(30)).unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let flood: Vec<_> = (0..16)
        .map(|_| {
            let (zms, stop) = (zms.clone(), stop.clone());
            tokio::spawn(async move {
                while !stop.load(SeqCst) {
                    zms.send("flood", Message::new(vec![7; 60_000])).await.unwrap();
                }
            })
        })
        .collect();
    eventually("the flood fills its quota", || zms.status().sends.waits.topic_share.now > 0).await;
    for _ in 0..50 {
        let sending = zms.try_send("brook", Message::new(vec![7; 1_000])).expect("the buffer has space");
        within("a receipt", sending).await.unwrap();
    }
    eventually("the flood still waits for its quota", || {
        let share = zms.status().sends.waits.topic_share;
        share.now > 0 && share.ended > 0
    })
    .await;
    let stats = zms.status().sends;
    assert_eq!((stats.waits.cluster_share.ended, stats.waits.buffer.ended), (0, 0), "{stats:?}");
    stop.store(true, SeqCst);
    for task in flood {
        within("the flood ends", task).await.unwrap();
    }
    until_buffer_is_free(&zms).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeatedly_rejected_message_is_unchanged_and_leaks_no_memory() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    let options = plain().property("message.timeout.ms", "300000");
    let zms = sandbox.builder().producer(options).connect().await.unwrap();
    let producer = zms.producer("orders").await.unwrap();
    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    let mut filling = Vec::new();
    let full = loop {
        match producer.try_send(Message::new(vec![7; 50_000])) {
            Ok(sending) => filling.push(sending),
            Err(error) => break error,
        }
    };
    let SendError::BufferFull { cause, topic_cap, .. } = &full else { panic!("{full}") };
    assert!(matches!(**cause, FullCause::Topic { .. }), "{full}");
    let free = zms.status().sends.free_bytes;
    let given = Message::tombstone("k").header("h", "1").null_header("n").timestamp_ms(7).partition(0);
    // Fill the rest of the topic's quota with small tombstones.
    while let Ok(sending) = producer.try_send(given.clone()) {
        filling.push(sending);
    }
    let rest = zms.status().sends.free_bytes;
    assert!(free - rest < 60_000 && *topic_cap == BUFFER / 2);
    let mut message = given.clone();
    for _ in 0..100_000 {
        message = producer.try_send(message).unwrap_err().into_message().expect("it comes back");
    }
    assert_eq!(message, given);
    assert_eq!(zms.status().sends.free_bytes, rest);
    sandbox.cluster("a").unwrap().all_brokers_up().unwrap();
    for sending in filling {
        within("a receipt", sending).await.unwrap();
    }
    within("a receipt", producer.send(message)).await.unwrap();
    until_buffer_is_free(&zms).await;
}

#[test]
fn producer_calls_never_block_a_current_thread_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let sandbox = sandbox(1, &[("slow", "a"), ("gone", "b")]).await;
        // Each response takes longer than the stall that the test allows.
        sandbox.cluster("a").unwrap().round_trip_time(Duration::from_secs(3)).unwrap();
        let stalls = StallDetector::start();
        for topic in ["slow", "gone"] {
            let zms = sandbox.builder().producer(plain()).connect().await.unwrap();
            if topic == "gone" {
                sandbox.cluster("b").unwrap().all_brokers_down().unwrap();
            }
            let producer = within("the producer", zms.producer(topic)).await.unwrap();
            for _ in 0..100 {
                drop(producer.try_send(Message::new(vec![7; 10_000])));
                zms.send_oneway(topic, Message::new("x"));
            }
            let _sent = tokio::time::timeout(Duration::from_secs(1), producer.send(Message::new("x"))).await;
            let _flushed = tokio::time::timeout(Duration::from_secs(1), producer.flush()).await;
            zms.resize_buffer(BUFFER / 2).unwrap();
            let (_status, _health) = (zms.status(), zms.health());
            // The close times out with messages in flight.
            let _result = within("the close", zms.close(Duration::from_secs(1))).await;
            drop((producer, zms));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        stalls.assert_never_blocked().await;
    });
}

/// An engine that opens producers only when the test allows it.
#[derive(Debug)]
struct GatedEngine {
    engine: KafkaEngine,
    is_opening: AtomicBool,
    may_open: AtomicBool,
}

impl Engine for GatedEngine {
    fn open_producer(&self, spec: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError> {
        self.is_opening.store(true, SeqCst);
        await_that("the test lets the client open", || self.may_open.load(SeqCst));
        self.engine.open_producer(spec)
    }

    fn open_consumer(
        &self,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
    ) -> Result<Box<dyn ConsumerClient>, OpenError> {
        self.engine.open_consumer(spec, listener)
    }

    fn open_admin(&self, cluster: &ClusterSpec) -> Result<Arc<dyn ClusterAdmin>, OpenError> {
        self.engine.open_admin(cluster)
    }

    fn open_producer_with_partitioner(
        &self,
        spec: &ProducerSpec,
        partitioner: Partitioner,
    ) -> Result<Arc<dyn ProducerClient>, OpenError> {
        self.engine.open_producer_with_partitioner(spec, partitioner)
    }

    fn check_producer_properties(&self, properties: &[(String, String)]) -> Result<(), String> {
        self.engine.check_producer_properties(properties)
    }

    fn check_consumer_properties(&self, properties: &[(String, String)]) -> Result<(), String> {
        self.engine.check_consumer_properties(properties)
    }

    fn missing_feature(&self, property: &str, value: &str) -> Option<&'static str> {
        self.engine.missing_feature(property, value)
    }

    fn probe_consumer(&self, spec: &ConsumerSpec, timeout: Duration) -> Result<(), EngineError> {
        self.engine.probe_consumer(spec, timeout)
    }

    fn describe_group(
        &self,
        spec: &ConsumerSpec,
        timeout: Duration,
    ) -> Result<Option<GroupDescription>, EngineError> {
        self.engine.describe_group(spec, timeout)
    }

    fn with_registry(&self, _: &SharedRegistry) -> Option<Arc<dyn Engine>> {
        None
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_send_cancelled_while_the_client_opens_leaves_the_topic_watched() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    let engine = Arc::new(GatedEngine {
        engine: KafkaEngine::new(),
        is_opening: false.into(),
        may_open: false.into(),
    });
    let zms = sandbox.builder().engine(Arc::clone(&engine) as _).connect().await.unwrap();
    tokio::select! {
        sent = zms.send("orders", Message::new("one")) => panic!("{sent:?}"),
        () = eventually("the client is being opened", || engine.is_opening.load(SeqCst)) => {}
    }
    engine.may_open.store(true, SeqCst);
    eventually("the client is there", || zms.status().sends.clients == 1).await;
    sandbox.switch_topic("orders", "b").await.unwrap();
    eventually_async("it follows the topic", async || {
        zms.send("orders", Message::new("two")).await.unwrap().cluster.as_str() == "b"
    })
    .await;
    let orders = TopicName::new("orders").unwrap();
    assert_eq!(sandbox.admin().inner().producers(&orders).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_health_names_a_silent_cluster_across_timeouts_until_it_answers() {
    let sandbox = sandbox(2, &[("orders", "a"), ("idle", "a"), ("audit", "b")]).await;
    let options = plain().property("message.timeout.ms", "2000").property("request.timeout.ms", "1000");
    let zms = sandbox.builder().producer(options).connect().await.unwrap();
    for topic in ["orders", "idle", "audit"] {
        eventually_async("a send succeeds", || async { zms.send(topic, Message::new("x")).await.is_ok() })
            .await;
    }
    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    let mut starts = Vec::new();
    for _ in 0..2 {
        zms.send("orders", Message::new("x")).await.unwrap_err();
        eventually("the cluster is listed", || !zms.health().silent.is_empty()).await;
        let health = zms.health();
        assert!(health.is_ready() && health.is_alive());
        let json = serde_json::to_value(&health).unwrap();
        let listed = serde_json::json!([{"cluster": "a", "topics": ["orders"], "sinceMs": json["silent"][0]["sinceMs"]}]);
        assert_eq!(json["silent"], listed);
        starts.push(json["silent"][0]["sinceMs"].as_u64().unwrap());
    }
    assert!(starts[0].abs_diff(starts[1]) < 1000, "a timeout has restarted the wait: {starts:?}");

    sandbox.cluster("a").unwrap().all_brokers_up().unwrap();
    eventually_async("a send succeeds", || async { zms.send("orders", Message::new("x")).await.is_ok() })
        .await;
    assert_eq!(zms.health().silent, []);
}
