//! Dropping subscriptions and handles without closing them, on a current-thread runtime.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use tracing::Level;
use zms_integration_tests::{captured_log::Log, sandbox::orders_and_billing, stall_detector::StallDetector};
use zms_sdk::{Delivery, Message, Outcome, Zms, testing::Sandbox};

const SENDS: usize = 500;

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// Starts sends, and returns the counter of their acknowledgements.
async fn start_sends(zms: &Zms) -> Arc<AtomicUsize> {
    let acknowledged = Arc::new(AtomicUsize::new(0));
    for _ in 0..SENDS {
        let counter = Arc::clone(&acknowledged);
        let count = move |result: Result<_, _>| _ = counter.fetch_add(result.is_ok().into(), SeqCst);
        zms.send_with("orders", Message::new("paid"), count).await;
    }
    acknowledged
}

#[tokio::test]
async fn dropping_the_last_handle_waits_for_its_sends() {
    let sandbox = orders_and_billing(2).await;
    let zms = sandbox.connect().await.unwrap();
    let acknowledged = start_sends(&zms).await;
    drop(zms);
    assert_eq!(acknowledged.load(SeqCst), SENDS);
}

#[test]
fn the_end_of_the_runtime_flushes_a_handle_that_is_never_dropped() {
    let main = runtime();
    let sandbox = main.block_on(orders_and_billing(2));
    let zms = main.block_on(sandbox.connect()).unwrap();
    let acknowledged = main.block_on(start_sends(&zms));
    drop(main);
    assert_eq!(acknowledged.load(SeqCst), SENDS);
}

#[tokio::test]
async fn the_flush_of_a_dropped_handle_is_bounded_and_logs_what_is_left() {
    let log = Log::at(Level::ERROR);
    let sandbox = orders_and_billing(2).await;
    let zms = sandbox.connect().await.unwrap();
    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    start_sends(&zms).await;
    drop(zms);
    // An unbounded flush would wait until every send had timed out, and leave none undelivered.
    assert_eq!(log.lines(&format!("before the process exits undelivered={SENDS}")), 1);
}

#[test]
fn dropping_a_handle_without_pending_sends_never_stops_a_current_thread_runtime() {
    runtime().block_on(async {
        let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
        sandbox.topic("orders", 4, "a").await.unwrap();
        for index in 0..4 {
            sandbox.group(&format!("g{index}"), "orders").await.unwrap();
        }
        let stalls = StallDetector::start();
        for down in [false, true] {
            let zms = sandbox.connect().await.unwrap();
            let mut subscriptions = Vec::new();
            for index in 0..4 {
                let subscription = zms
                    .subscribe(&format!("g{index}"))
                    .workers(2)
                    .handle(|_: Delivery| async { Outcome::Done })
                    .await
                    .unwrap();
                subscription.ready().await.unwrap();
                subscriptions.push(subscription);
            }
            for n in 0..100 {
                zms.send("orders", Message::new(format!("{n}")).key(format!("{n}"))).await.unwrap();
            }
            if down {
                sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
            }
            drop(subscriptions);
            drop(zms);
            tokio::time::sleep(Duration::from_millis(300)).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            sandbox.cluster("a").unwrap().all_brokers_up().unwrap();
        }
        stalls.assert_never_blocked().await;
    });
}
