//! At the default level the log has no line per message, and lines about a message give its location.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use tokio::sync::Mutex;
use tracing::Level;
use zms_integration_tests::{
    captured_log::Log, recorder::Recorder, sandbox::orders_and_billing, wait::TIMEOUT,
};
use zms_sdk::{Delivery, Message, Producer, RetryPolicy, consumer::Exhausted, testing::Sandbox};

const MESSAGES: usize = 2_000;

/// The tests share the log.
static TURN: Mutex<()> = Mutex::const_new(());

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_failures_log_only_a_few_lines() {
    let (log, _turn) = (Log::at(Level::INFO), TURN.lock().await);
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    sandbox.topic("orders", 1, "a").await.unwrap();
    sandbox.group("billing", "orders").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    let calls = Recorder::new();
    let recorder = calls.clone();
    // Every other one fails, and is skipped.
    let handler = move |message: Delivery| {
        recorder.record(&message);
        async move { if message.offset() % 2 == 0 { Ok(()) } else { Err("no stock") } }
    };
    let policy = RetryPolicy::new().attempts(1).then(Exhausted::Skip);
    let _billing = zms.subscribe("billing").retry(policy).handle(handler).await.unwrap();
    let messages = (0..MESSAGES).map(|n| Message::new(n.to_string())).collect();
    assert!(zms.send_batch("orders", messages).await.iter().all(Result::is_ok));
    calls.at_least(MESSAGES).await;
    zms.close(TIMEOUT).await.unwrap();

    let log = log.take();
    let skipped: Vec<_> = log.lines().filter(|line| line.contains("message skipped")).collect();
    assert!(!skipped.is_empty() && log.lines().count() < 50, "{log}");
    for line in skipped {
        assert!(line.contains("group=billing cluster=a topic=orders partition=0 offset="), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_that_fail_with_nobody_waiting_log_one_line_and_do_not_fail_a_later_close() {
    let (log, _turn) = (Log::at(Level::INFO), TURN.lock().await);
    let sends: [fn(&Producer); 2] = [
        |producer| producer.send_oneway(Message::new("paid").partition(99)),
        |producer| drop(producer.try_send(Message::new("paid").partition(99))),
    ];
    for send in sends {
        let sandbox = orders_and_billing(1).await;
        let zms = sandbox.connect().await.unwrap();
        let producer = zms.producer("orders").await.unwrap();
        producer.send(Message::new("first")).await.unwrap();
        (0..100).for_each(|_| send(&producer));
        producer.flush().await;
        assert_eq!(zms.status().sends.not_sent, 100);
        zms.close(TIMEOUT).await.unwrap();
        let log = log.take();
        let lines: Vec<_> = log.lines().filter(|line| line.contains("a send has failed")).collect();
        assert!(matches!(lines[..], [line] if line.contains("WARN") && line.contains("orders")), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_of_a_handler_names_its_message() {
    let (log, _turn) = (Log::at(Level::INFO), TURN.lock().await);
    let sandbox = orders_and_billing(1).await;
    let zms = sandbox.connect().await.unwrap();
    zms.send("orders", Message::new("paid")).await.unwrap();
    let billing = zms.subscribe("billing").handle(async |_: Delivery| {
        tokio::task::yield_now().await;
        tracing::info!("billed");
    });
    billing.await.unwrap().caught_up().await.unwrap();
    zms.close(TIMEOUT).await.unwrap();

    let log = log.take();
    let line = log.lines().find(|line| line.ends_with("billed")).unwrap();
    assert!(line.contains("handle{group=billing topic=orders partition=0 offset=0}"), "{line}");
}
