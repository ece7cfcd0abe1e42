//! Every send method on a tiny buffer, while clusters, routes and migration phases change. Every send completes once
//! and frees its memory.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use zms_integration_tests::wait::{TIMEOUT, eventually_some};
use zms_sdk::{
    ClusterName, Message, SendError, TopicName, Zms, admin::Safety, producer::ProducerOptions,
    testing::Sandbox,
};
use zms_sdk_client::registry::port::Registry;

/// A xorshift generator, so that a seed always gives the same run.
struct Xorshift(u64);
impl Xorshift {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}

#[derive(Default)]
struct Counts {
    begun: AtomicU64,
    ended: AtomicU64,
    callbacks_due: AtomicU64,
    callbacks: AtomicU64,
    closed_early: AtomicU64,
    closing: AtomicUsize,
}

impl Counts {
    fn end(&self, result: &Result<zms_sdk::Receipt, SendError>) {
        if matches!(result, Err(SendError::Closed { .. })) && self.closing.load(SeqCst) == 0 {
            self.closed_early.fetch_add(1, SeqCst);
        }
    }
}

async fn sender(zms: Zms, number: u64, until: Instant, counts: Arc<Counts>) {
    let mut random = Xorshift(number * 7919 + 1);
    let topics = ["t0", "t1", "t2"];
    let mut sequence = 0_u64;
    while Instant::now() < until {
        let topic = topics[usize::try_from(random.below(3)).unwrap()];
        sequence += 1;
        let size = match random.below(20) {
            0 => 20_000,
            1 => 40_000,
            _ => 200,
        };
        let mut body = format!("{number}:{sequence}:").into_bytes();
        body.resize(size, b'.');
        let message = Message::new(body).key(format!("k{number}"));
        counts.begun.fetch_add(1, SeqCst);
        match random.below(6) {
            0 => {
                // Cancelled at a random point.
                let wait = Duration::from_micros(random.below(3000));
                if let Ok(result) = tokio::time::timeout(wait, zms.send(topic, message)).await {
                    counts.end(&result);
                }
            }
            1 => {
                counts.callbacks_due.fetch_add(1, SeqCst);
                let (t, bad) = (counts.clone(), random.below(4) == 0);
                zms.send_with(topic, message, move |result| {
                    t.callbacks.fetch_add(1, SeqCst);
                    t.end(&result);
                    assert!(!bad, "a callback's own panic");
                })
                .await;
            }
            2 => zms.send_oneway(topic, message),
            3 => {
                if let Ok(producer) = zms.producer(topic).await {
                    counts.end(&producer.send(message).await);
                }
            }
            _ => {
                let result = zms.send(topic, message).await;
                counts.end(&result);
            }
        }
        counts.ended.fetch_add(1, SeqCst);
        if random.below(8) == 0 {
            tokio::time::sleep(Duration::from_millis(random.below(5))).await;
        }
    }
}

/// Switches, deletes and recreates topics, stops clusters, changes their properties, and writes migration phases.
async fn inject_faults(sandbox: Arc<Sandbox>, until: Instant, seed: u64) {
    let mut random = Xorshift(seed);
    let names = ["a", "b"];
    while Instant::now() < until {
        tokio::time::sleep(Duration::from_millis(50 + random.below(250))).await;
        let topic = TopicName::new(format!("t{}", random.below(3))).unwrap();
        let cluster = names[usize::try_from(random.below(2)).unwrap()];
        match random.below(8) {
            0 => {
                let mock = sandbox.cluster(cluster).unwrap();
                mock.all_brokers_down().unwrap();
                tokio::time::sleep(Duration::from_millis(random.below(800))).await;
                mock.all_brokers_up().unwrap();
            }
            1 => {
                // Delete and recreate the topic.
                let path = format!("/zms/topic/{topic}");
                let registry = sandbox.registry();
                for child in registry.children(&path).await.unwrap().unwrap_or_default() {
                    let _ = registry.unregister(&format!("{path}/{child}")).await;
                }
                if let Ok(Some(node)) = registry.read(&path).await {
                    let _ = registry.delete(&path, node.version).await;
                    tokio::time::sleep(Duration::from_millis(random.below(100))).await;
                    let _ = registry.create(&path, node.data.clone()).await;
                }
            }
            2 => {
                // New properties need a new client.
                let name = ClusterName::new(cluster).unwrap();
                let value = (100 + random.below(100)).to_string();
                let _ = sandbox
                    .admin()
                    .set_cluster(&name, |meta| {
                        meta.properties.insert("reconnect.backoff.ms".to_owned(), "10".to_owned());
                        meta.properties.insert("retry.backoff.ms".to_owned(), value.clone());
                    })
                    .await;
            }
            3 => {
                let name = TopicName::new(topic.as_str()).unwrap();
                let path = format!("/zms/migration/{name}");
                let registry = sandbox.registry();
                for phase in ["fence", "cut", "warp", "idle"] {
                    let data = Bytes::from(format!(
                        r#"{{"schema":1,"id":"m","phase":"{phase}","from":"a","to":"b","tail":"a"}}"#
                    ));
                    match registry.read(&path).await.unwrap() {
                        None => registry.create(&path, data).await.unwrap(),
                        Some(node) => {
                            registry.set(&path, data, node.version).await.unwrap();
                        }
                    }
                    tokio::time::sleep(Duration::from_millis(random.below(150))).await;
                }
            }
            _ => {
                let to = ClusterName::new(cluster).unwrap();
                let _ =
                    sandbox.admin().set_topic(&topic, Safety::Forced, |meta| meta.cluster = to.clone()).await;
            }
        }
    }
    for name in names {
        sandbox.cluster(name).unwrap().all_brokers_up().unwrap();
    }
}

async fn stress(buffer: usize, run: Duration, seed: u64, close_in_the_middle: bool) {
    let sandbox = Arc::new(Sandbox::start(["a", "b"]).await.unwrap());
    for topic in ["t0", "t1", "t2"] {
        sandbox.topic(topic, 4, "a").await.unwrap();
    }
    let options = ProducerOptions::new()
        .buffer(buffer)
        .property("message.max.bytes", "20000")
        .property("reconnect.backoff.ms", "10")
        .property("reconnect.backoff.max.ms", "200")
        .property("request.timeout.ms", "2000")
        .property("message.timeout.ms", "4000")
        .switch_stall(Duration::from_millis(300))
        .switch_limit(Duration::from_secs(1))
        .max_block(Duration::from_secs(3));
    let zms = sandbox.builder().producer(options).connect().await.unwrap();
    let counts = Arc::new(Counts::default());
    let until = Instant::now() + run;
    let senders: Vec<_> =
        (0..64).map(|n| tokio::spawn(sender(zms.clone(), n, until, counts.clone()))).collect();
    let chaos = tokio::spawn(inject_faults(sandbox.clone(), until, seed));
    let mut has_timed_out = false;
    if close_in_the_middle {
        tokio::time::sleep(run / 2).await;
        counts.closing.store(1, SeqCst);
        let started = Instant::now();
        let closes = (0..4).map(|n| {
            let zms = zms.clone();
            async move { zms.close(Duration::from_millis(1500 + 500 * n)).await }
        });
        let closes = futures_util::future::join_all(closes).await;
        has_timed_out = closes.iter().any(Result::is_err);
        assert!(started.elapsed() < TIMEOUT, "{:?}", started.elapsed());
    }
    for sender in senders {
        tokio::time::timeout(TIMEOUT, sender).await.expect("a sending task hangs").unwrap();
    }
    tokio::time::timeout(TIMEOUT, chaos).await.expect("the chaos hangs").unwrap();
    counts.closing.store(1, SeqCst);
    if !close_in_the_middle {
        for topic in ["t0", "t1", "t2"] {
            let producer = zms.producer(topic).await.unwrap();
            tokio::time::timeout(TIMEOUT, producer.flush()).await.expect("flush hangs");
        }
    }
    let status = eventually_some("the buffer is free, and no send waits or is held", async || {
        let status = zms.status();
        (status.sends.free_bytes == buffer && status.sends.waiting == 0 && status.sends.held == 0)
            .then_some(status)
    })
    .await;
    let closed = tokio::time::timeout(TIMEOUT, zms.close(TIMEOUT / 2)).await.expect("close hangs");
    // A fault can outlast the first close, and every later one repeats its result.
    assert!(closed.is_ok() || has_timed_out, "{closed:?}");
    assert_eq!(status.sends.free_bytes, buffer);
    assert_eq!((status.sends.waiting, status.sends.held), (0, 0));
    assert_eq!(counts.begun.load(SeqCst), counts.ended.load(SeqCst));
    assert_eq!(counts.callbacks.load(SeqCst), counts.callbacks_due.load(SeqCst));
    assert_eq!(counts.closed_early.load(SeqCst), 0, "a caller saw closed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_send_completes_once_and_frees_its_memory() {
    stress(1 << 16, Duration::from_secs(3), 12_345, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_send_completes_once_during_a_concurrent_close() {
    stress(1 << 18, Duration::from_secs(3), 777, true).await;
}
