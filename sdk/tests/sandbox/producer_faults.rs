//! Clusters that refuse, stall or flood, on in-process ones: who learns of it, and who does not notice.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use zms_core::metadata::ClusterSpec;
use zms_sdk::{
    Message, SendError, TopicName, Zms,
    kafka::KafkaEngine,
    producer::{FailureKind, FullCause, ProducerOptions, Profile},
    spi::{
        AssignmentListener, ClusterAdmin, ConsumerClient, ConsumerSpec, Engine, OpenError, ProducerClient,
        ProducerSpec,
    },
    testing::{Api, BrokerError},
};

use crate::common::{TIMEOUT, sandbox, until, within};

const BUFFER: usize = 1 << 20;

/// Without idempotence, which the in-process cluster does not have; in order all the same.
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

async fn all_room_is_back(zms: &Zms) {
    until("all room is back", || zms.status().sends.free_bytes == BUFFER).await;
    let stats = zms.status().sends;
    assert_eq!((stats.waiting, stats.held), (0, 0), "{stats:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_message_of_a_batch_that_fails_has_its_own_result_and_the_next_one_arrives() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    let zms = sandbox.builder().producer(plain().property("linger.ms", "1000")).connect().await.unwrap();
    let producer = zms.producer("orders").await.unwrap();
    let cluster = sandbox.cluster("a").unwrap();
    for (error, kind) in [
        (BrokerError::MessageTooLarge, FailureKind::TooLarge),
        (BrokerError::PolicyViolation, FailureKind::Rejected),
        (BrokerError::TopicDenied, FailureKind::Denied),
    ] {
        cluster.fail_requests(Api::Produce, &[error; 8]);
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
        // A refusal by an ACL is remembered for some time.
        until_delivered(&zms, "orders").await;
    }
    all_room_is_back(&zms).await;
    within("the close", zms.close(TIMEOUT)).await.unwrap();
}

async fn until_delivered(zms: &Zms, topic: &str) {
    within("a send arrives", async {
        while zms.send(topic, Message::new("next")).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_is_full_keeps_messages_waiting_in_their_order_and_harms_no_other_cluster() {
    let sandbox = sandbox(1, &[("orders", "a"), ("lively", "b")]).await;
    // Tried again for as long as the messages have time.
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
        within("room", producer.send_with(Message::new(n.to_string()), note)).await;
    }
    for _ in 0..100 {
        within("a receipt", zms.try_send("lively", Message::new("x")).expect("there is room")).await.unwrap();
    }
    assert!(order.lock().unwrap().is_empty(), "the disk is full");
    assert_eq!(producer.in_flight(), 50);
    cluster.heal_requests(Api::Produce);
    until("all are stored", || order.lock().unwrap().len() == 50).await;
    let order = order.lock().unwrap().clone();
    assert_eq!(order, (0..50).map(|n| (n, i64::try_from(n).unwrap())).collect::<Vec<_>>());
    all_room_is_back(&zms).await;
    within("the close", zms.close(TIMEOUT)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_stays_full_ends_each_send_once_with_the_reason() {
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
    all_room_is_back(&zms).await;
    let stats = zms.status().sends;
    assert_eq!((stats.delivered, stats.not_sent + stats.unknown), (0, 200));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flooding_topic_takes_room_from_no_other_topic_of_its_cluster() {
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
    until("the flood fills its share", || zms.status().sends.waits.topic_share.now > 0).await;
    for _ in 0..50 {
        let sending = zms.try_send("brook", Message::new(vec![7; 1_000])).expect("there is room");
        within("a receipt", sending).await.unwrap();
    }
    let stats = zms.status().sends;
    assert!(stats.waits.topic_share.now > 0 && stats.waits.topic_share.ended > 0, "{stats:?}");
    assert_eq!((stats.waits.cluster_share.ended, stats.waits.buffer.ended), (0, 0), "{stats:?}");
    stop.store(true, SeqCst);
    for task in flood {
        within("the flood ends", task).await.unwrap();
    }
    all_room_is_back(&zms).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_refused_a_hundred_thousand_times_is_the_same_and_has_cost_no_room() {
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
    // The rest of its share: a tombstone needs little.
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
    all_room_is_back(&zms).await;
}

#[derive(Clone, Default)]
struct Gap(Arc<AtomicU64>);

impl Gap {
    fn note(&self, before: Instant) {
        self.0.fetch_max(u64::try_from(before.elapsed().as_millis()).unwrap_or(u64::MAX), SeqCst);
    }
}

/// Whether nothing ran on the runtime of one thread for much longer than the machine lets any thread wait.
struct Ticker {
    runtime: Gap,
    machine: Gap,
    stop: Arc<AtomicBool>,
}

impl Ticker {
    fn start() -> Self {
        let ticker = Self { runtime: Gap::default(), machine: Gap::default(), stop: Arc::default() };
        let (gap, stop) = (ticker.runtime.clone(), ticker.stop.clone());
        tokio::spawn(async move {
            while !stop.load(SeqCst) {
                let before = Instant::now();
                tokio::time::sleep(Duration::from_millis(10)).await;
                gap.note(before);
            }
        });
        let (gap, stop) = (ticker.machine.clone(), ticker.stop.clone());
        thread::spawn(move || {
            while !stop.load(SeqCst) {
                let before = Instant::now();
                thread::sleep(Duration::from_millis(10));
                gap.note(before);
            }
        });
        ticker
    }

    fn assert_nothing_blocked(self) {
        self.stop.store(true, SeqCst);
        let (longest, usual) = (self.runtime.0.load(SeqCst), self.machine.0.load(SeqCst));
        assert!(
            longest < 1_000 + 10 * usual,
            "nothing ran for {longest} ms; other threads wait up to {usual} ms"
        );
    }
}

#[test]
fn nothing_that_a_sender_calls_blocks_a_runtime_of_one_thread_when_the_cluster_is_slow_or_gone() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let sandbox = sandbox(1, &[("slow", "a"), ("gone", "b")]).await;
        // Each answer takes longer than what is asserted in the end.
        sandbox.cluster("a").unwrap().round_trip_time(Duration::from_secs(3)).unwrap();
        let ticker = Ticker::start();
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
            // A close at its limit, and a handle that is dropped with all that it has.
            let other = sandbox.builder().producer(plain()).connect().await.unwrap();
            other.send_oneway(topic, Message::new("x"));
            until("it is handed over", || !other.status().sends.open_clients.is_empty()).await;
            drop(other);
            let _given_up = within("the close", zms.close(Duration::from_secs(1))).await;
            drop((producer, zms));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        ticker.assert_nothing_blocked();
    });
}

/// Opens its producers when the test says so.
#[derive(Debug)]
struct Slow {
    engine: KafkaEngine,
    is_asked: AtomicBool,
    opens: AtomicBool,
}

impl Engine for Slow {
    fn open_producer(&self, spec: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError> {
        self.is_asked.store(true, SeqCst);
        while !self.opens.load(SeqCst) {
            thread::sleep(Duration::from_millis(1));
        }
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
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_send_that_is_given_up_while_the_client_opens_leaves_no_topic_that_nobody_follows() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    let engine = Arc::new(Slow { engine: KafkaEngine::new(), is_asked: false.into(), opens: false.into() });
    let zms = sandbox.builder().engine(Arc::clone(&engine) as _).connect().await.unwrap();
    tokio::select! {
        sent = zms.send("orders", Message::new("one")) => panic!("{sent:?}"),
        () = until("the client is being opened", || engine.is_asked.load(SeqCst)) => {}
    }
    engine.opens.store(true, SeqCst);
    until("the client is there", || zms.status().sends.clients == 1).await;
    sandbox.switch_topic("orders", "b").await.unwrap();
    within("it follows the topic", async {
        while zms.send("orders", Message::new("two")).await.unwrap().cluster.as_str() != "b" {}
    })
    .await;
    let orders = TopicName::new("orders").unwrap();
    assert_eq!(sandbox.admin().producers(&orders).await.unwrap().len(), 1);
}
