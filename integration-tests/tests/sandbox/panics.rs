//! Callbacks and handlers whose panic payload panics again when it is dropped.

use std::{
    panic::panic_any,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::{Delivery, Message, testing::Sandbox};

/// Panics when it is dropped, unless the thread is already panicking.
struct PanicsOnDrop;

impl Drop for PanicsOnDrop {
    fn drop(&mut self) {
        assert!(std::thread::panicking(), "the payload's destructor panicked");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn callback_with_a_panicking_payload_does_not_affect_later_sends() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    sandbox.topic("orders", 1, "a").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    zms.send_with("orders", Message::new("first"), |_| panic_any(PanicsOnDrop)).await;
    for _ in 0..3 {
        let sent = tokio::time::timeout(TIMEOUT, zms.send("orders", Message::new("next"))).await;
        sent.expect("sends hang").unwrap();
    }
    assert_eq!(zms.status().sends.callback_panics, 1);
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_with_a_panicking_payload_is_retried() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    sandbox.topic("orders", 1, "a").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    for (group, blocking) in [("tasks", false), ("threads", true)] {
        sandbox.group(group, "orders").await.unwrap();
        let runs = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&runs);
        let handle = move || {
            if counted.fetch_add(1, SeqCst) == 0 {
                panic_any(PanicsOnDrop);
            }
        };
        let subscriber = zms.subscribe(group).workers(1);
        let _subscription = if blocking {
            subscriber.handle_blocking(move |_: Delivery| handle()).await.unwrap()
        } else {
            let handle = Arc::new(handle);
            let handler = move |_: Delivery| {
                let handle = Arc::clone(&handle);
                async move { handle() }
            };
            subscriber.handle(handler).await.unwrap()
        };
        zms.send("orders", Message::new("first")).await.unwrap();
        eventually(&format!("{group}: the lane continues"), || runs.load(SeqCst) >= 2).await;
    }
    zms.close(TIMEOUT).await.unwrap();
}
