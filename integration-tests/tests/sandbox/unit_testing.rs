//! The sandbox's support for a service's own tests.

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Delivery, Message, Outcome, RetryPolicy, testing::Sandbox};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_call_sets_up_retries_and_dead_letters() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    sandbox.topic("orders", 1, "a").await.unwrap();
    sandbox.group("billing", "orders").await.unwrap();
    sandbox.failure_topics("billing").await.unwrap();
    let (zms, letters) = (sandbox.connect().await.unwrap(), Recorder::new());
    let policy = RetryPolicy::new().attempts(2).via_retry_topic();
    let _billing =
        zms.subscribe("billing").retry(policy).handle_blocking(|_: Delivery| Outcome::Retry).await.unwrap();
    let _reader = letters.attach(zms.standalone("dlq.billing")).await;
    zms.send("orders", Message::new("7")).await.unwrap();
    eventually("the dead letter arrives", || letters.numbers() == [7]).await;
    assert_eq!(letters.deliveries()[0].header("__zms.dlq.attempts"), Some(&b"2"[..]));
    zms.close(TIMEOUT).await.unwrap();
}
