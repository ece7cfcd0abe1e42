//! The send buffer with librdkafka: every send completes once and frees its memory, whatever its outcome.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use tokio::task::JoinHandle;
use zms_integration_tests::{
    sandbox::sandbox,
    wait::{eventually, within, within_limit},
};
use zms_sdk::{Message, Receipt, SendError, Zms, producer::ProducerOptions};

type Outcome = Result<Receipt, SendError>;

const BUFFER: usize = 1 << 20;
/// The time that all the sends of a test may take on a busy machine.
const ALL_SENDS: Duration = Duration::from_secs(300);

fn options() -> ProducerOptions {
    ProducerOptions::new()
        .buffer(BUFFER)
        .property("message.max.bytes", "100000")
        .property("reconnect.backoff.ms", "10")
        .property("reconnect.backoff.max.ms", "200")
        .property("message.timeout.ms", "600000")
        .max_block(ALL_SENDS)
}

fn send(zms: &Zms, topic: &str, size: usize) -> JoinHandle<Outcome> {
    let (zms, topic) = (zms.clone(), topic.to_owned());
    tokio::spawn(async move { zms.send(&topic, Message::new(vec![7; size])).await })
}

async fn assert_buffer_is_free(zms: &Zms) {
    eventually("the buffer is free", || zms.status().sends.free_bytes == BUFFER).await;
    let pool = zms.status().sends.pool;
    assert_eq!((pool.free, pool.waiting), (BUFFER, 0));
    assert!(pool.clusters.iter().all(|cluster| cluster.used == 0), "{pool:?}");
}

/// Counts the results that callbacks received.
#[derive(Default)]
struct CallbackCounts {
    delivered: AtomicUsize,
    failed: AtomicUsize,
}

async fn send_to_a_callback_that_panics(zms: &Zms, counts: &Arc<CallbackCounts>) {
    let counts = counts.clone();
    let callback = move |result: Outcome| {
        let count = if result.is_ok() { &counts.delivered } else { &counts.failed };
        count.fetch_add(1, SeqCst);
        panic!("a service's bug");
    };
    within("buffer memory", zms.send_with("orders", Message::new(vec![7; 50]), callback)).await;
}

/// Sends that are delivered to an awaiting task, a cancelled task and a panicking callback, and sends that are too
/// large.
async fn send_delivered_and_rejected(zms: &Zms, counts: &Arc<CallbackCounts>) {
    let mut sends = Vec::new();
    for _ in 0..1_000 {
        sends.push(send(zms, "orders", 100));
        let gone = send(zms, "orders", 100);
        send_to_a_callback_that_panics(zms, counts).await;
        gone.abort();
        let refused = zms.send("orders", Message::new(vec![7; 110_000])).await.unwrap_err();
        assert!(matches!(refused, SendError::TooLarge { limit: 100_000, .. }), "{refused}");
    }
    for send in sends {
        within("a receipt", send).await.unwrap().unwrap();
    }
    eventually("every callback", || counts.delivered.load(SeqCst) == 1_000).await;
    assert_buffer_is_free(zms).await;
}

/// Sends that time out, with an awaiting task, a cancelled task and a panicking callback.
async fn send_timing_out(zms: &Zms, counts: &Arc<CallbackCounts>) {
    let mut sends = Vec::new();
    for _ in 0..1_000 {
        sends.push(send(zms, "orders", 50));
        let gone = send(zms, "orders", 50);
        send_to_a_callback_that_panics(zms, counts).await;
        gone.abort();
    }
    for send in sends {
        let error = within("a timeout", send).await.unwrap().unwrap_err();
        assert!(matches!(error, SendError::NotSent { .. } | SendError::Unknown { .. }), "{error}");
    }
    eventually("every callback", || counts.failed.load(SeqCst) == 1_000).await;
    assert_buffer_is_free(zms).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delivered_and_rejected_sends_complete_once_and_free_their_memory() {
    let sandbox = sandbox(4, &[("orders", "a")]).await;
    let zms = sandbox.builder().producer(options()).connect().await.unwrap();
    zms.producer("orders").await.unwrap();
    let counts = Arc::new(CallbackCounts::default());
    send_delivered_and_rejected(&zms, &counts).await;
    assert_eq!(counts.failed.load(SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timed_out_sends_complete_once_and_free_their_memory() {
    let sandbox = sandbox(4, &[("orders", "a")]).await;
    let short = options().property("message.timeout.ms", "2000").property("request.timeout.ms", "1000");
    let zms = sandbox.builder().producer(short).connect().await.unwrap();
    zms.producer("orders").await.unwrap();
    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    let counts = Arc::new(CallbackCounts::default());
    send_timing_out(&zms, &counts).await;
    assert_eq!(counts.delivered.load(SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sends_abandoned_by_close_complete_once_and_free_their_memory() {
    let sandbox = sandbox(4, &[("orders", "a")]).await;
    let zms = sandbox.builder().producer(options()).connect().await.unwrap();
    let producer = zms.producer("orders").await.unwrap();
    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    // A spawned send counts as in flight just before the client has it, and could lose the race with the close.
    let mut sends = Vec::new();
    for _ in 0..300 {
        let (report, result) = tokio::sync::oneshot::channel::<Outcome>();
        producer.send_with(Message::new(vec![7; 50]), move |outcome| drop(report.send(outcome))).await;
        sends.push(result);
    }
    assert_eq!(producer.in_flight(), 300);
    let given_up = within("the close", zms.close(Duration::from_secs(1))).await.unwrap_err();
    // Some may have failed by themselves just before.
    assert!(given_up.to_string().contains("undelivered or unconfirmed"), "{given_up}");
    for send in sends {
        let error = within("a result", send).await.unwrap().unwrap_err();
        assert!(matches!(error, SendError::NotSent { .. } | SendError::Unknown { .. }), "{error}");
    }
    assert_buffer_is_free(&zms).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_fails_sends_that_wait_for_memory() {
    let sandbox = sandbox(4, &[("orders", "a")]).await;
    let zms = sandbox.builder().producer(options()).connect().await.unwrap();
    let producer = zms.producer("orders").await.unwrap();
    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    let at_its_cap = BUFFER / 2 / 90_704;
    // A spawned send takes its memory before the client has the message, and could lose the race with the close.
    let accepted = |_| tokio::spawn(producer.try_send(Message::new(vec![7; 90_000])).unwrap());
    let mut sends: Vec<_> = (0..at_its_cap).map(accepted).collect();
    sends.extend((at_its_cap..20).map(|_| send(&zms, "orders", 90_000)));
    eventually("the topic is at its cap", || zms.status().sends.waiting == 20 - at_its_cap).await;
    let (first, second) = tokio::join!(zms.close(Duration::from_secs(1)), zms.close(Duration::from_secs(1)));
    assert!(first.is_err() && second.is_err(), "messages were abandoned");
    let mut closed = 0;
    for send in sends {
        match within("a result", send).await.unwrap().unwrap_err() {
            SendError::Closed { .. } => closed += 1,
            SendError::NotSent { .. } | SendError::Unknown { .. } => {}
            other => panic!("{other}"),
        }
    }
    assert_eq!(closed, 20 - at_its_cap);
    let late = zms.send("orders", Message::new("x")).await.unwrap_err();
    assert!(matches!(late, SendError::Closed { .. }), "{late}");
    assert_buffer_is_free(&zms).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_cluster_starves_no_other() {
    let sandbox = sandbox(4, &[("dead-1", "a"), ("dead-2", "a"), ("dead-3", "a"), ("lively", "b")]).await;
    let zms = sandbox.builder().producer(options()).connect().await.unwrap();
    for topic in ["dead-1", "dead-2", "dead-3", "lively"] {
        zms.producer(topic).await.unwrap();
    }
    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    let stuck: Vec<_> = (0..60).map(|n| send(&zms, ["dead-1", "dead-2", "dead-3"][n % 3], 90_000)).collect();
    eventually("its sends wait", || zms.status().sends.waiting > 40).await;
    for _ in 0..300 {
        let receipt = within("a receipt", zms.send("lively", Message::new(vec![7; 1_000]))).await.unwrap();
        assert_eq!(receipt.cluster.as_str(), "b");
    }
    assert!(zms.status().sends.waiting > 0, "the others still waited");
    sandbox.cluster("a").unwrap().all_brokers_up().unwrap();
    for send in stuck {
        within("a result after the recovery", send).await.unwrap().unwrap();
    }
    assert_buffer_is_free(&zms).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixty_four_tasks_share_a_mebibyte_and_every_result_is_accounted_for() {
    const EACH: usize = 300;
    let topics = ["t0", "t1", "t2"];
    let sandbox = sandbox(4, &[("t0", "a"), ("t1", "a"), ("t2", "b")]).await;
    let zms = sandbox.builder().producer(options()).connect().await.unwrap();
    for topic in topics {
        zms.producer(topic).await.unwrap();
    }
    let results = Arc::new(AtomicUsize::new(0));
    let tasks: Vec<_> = (0..64)
        .map(|number| {
            let (zms, results) = (zms.clone(), results.clone());
            tokio::spawn(async move {
                for round in 0..EACH {
                    let size = if (number + round) % 10 == 0 { 90_000 } else { 500 };
                    let results = results.clone();
                    let count = move |result: Outcome| {
                        result.unwrap();
                        results.fetch_add(1, SeqCst);
                    };
                    zms.send_with(topics[(number + round) % 3], Message::new(vec![7; size]), count).await;
                }
            })
        })
        .collect();
    let resizing = {
        let zms = zms.clone();
        tokio::spawn(async move {
            for total in [BUFFER / 2, BUFFER, BUFFER / 4, BUFFER].into_iter().cycle() {
                zms.resize_buffer(total).unwrap();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
    };
    for task in tasks {
        within_limit(ALL_SENDS, "a sending task", task).await.unwrap();
    }
    eventually("every result", || results.load(SeqCst) == 64 * EACH).await;
    resizing.abort();
    let _ended = resizing.await;
    zms.resize_buffer(BUFFER).unwrap();
    assert!(zms.status().sends.pool.exhaustions > 0, "the buffer was never full");
    assert_buffer_is_free(&zms).await;
    assert_eq!(zms.status().sends.delivered, 64 * u64::try_from(EACH).unwrap());
    within("the close", zms.close(Duration::from_secs(30))).await.unwrap();
}
