//! Closing a handle: twice, from a handler, with a dropped future, or after its runtime has gone.

use std::{thread, time::Duration};

use zms_integration_tests::{
    sandbox::orders_and_billing,
    wait::{TIMEOUT, await_that, eventually, eventually_async},
};
use zms_sdk::{Delivery, Message, Outcome, SendError, Zms, producer::ProducerOptions};

async fn subscribe(zms: &Zms) -> Result<zms_sdk::Subscription, zms_sdk::SubscribeError> {
    zms.subscribe("billing").workers(2).handle(|_: Delivery| async { Outcome::Done }).await
}

/// Runs `job` on a new thread, so that the test fails if it hangs.
fn on_new_thread<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
    let thread = thread::spawn(job);
    await_that("the thread ends", || thread.is_finished());
    thread.join().unwrap()
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn second_close_keeps_its_own_deadline() {
    let sandbox = orders_and_billing(4).await;
    // The first close waits for this message, for much longer than the test's timeout.
    let options = ProducerOptions::new().property("message.timeout.ms", "600000");
    let zms = sandbox.builder().producer(options).connect().await.unwrap();
    zms.send("orders", Message::new("first")).await.unwrap();
    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    let producer = zms.producer("orders").await.unwrap();
    producer.send_oneway(Message::new("stuck"));
    let long_close = tokio::spawn({
        let zms = zms.clone();
        async move { zms.close(Duration::from_secs(600)).await }
    });
    tokio::time::sleep(Duration::from_millis(300)).await;
    let short_close = tokio::time::timeout(TIMEOUT, zms.close(Duration::from_secs(1))).await;
    let _result = short_close.expect("the short close waited for the long one");
    sandbox.cluster("a").unwrap().all_brokers_up().unwrap();
    let _result = tokio::time::timeout(TIMEOUT, long_close).await.unwrap().unwrap();
}

async fn is_closed(zms: &Zms) {
    eventually_async("the handle is closed", async || {
        matches!(zms.send("orders", Message::new("late")).await, Err(SendError::Closed { .. }))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn close_continues_when_its_future_is_dropped() {
    let sandbox = orders_and_billing(4).await;
    let zms = sandbox.connect().await.unwrap();
    let busy = zms.subscribe("billing").handle(|_: Delivery| std::future::pending::<()>()).await.unwrap();
    busy.ready().await.unwrap();
    zms.send("orders", Message::new("first")).await.unwrap();
    let is_handling = || {
        busy.inspect().partitions.iter().any(|it| it.oldest.as_ref().is_some_and(|it| it.worker.is_some()))
    };
    eventually("the handler runs", is_handling).await;
    let short_close =
        tokio::time::timeout(Duration::from_millis(50), zms.close(Duration::from_secs(10))).await;
    assert!(short_close.is_err());
    is_closed(&zms).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_close_from_within_a_handler_closes_everything() {
    let sandbox = orders_and_billing(4).await;
    let zms = sandbox.connect().await.unwrap();
    let itself = zms.clone();
    let closing = move |_: Delivery| {
        let zms = itself.clone();
        async move { zms.close(Duration::from_secs(2)).await }
    };
    let subscription = zms.subscribe("billing").handle(closing).await.unwrap();
    subscription.ready().await.unwrap();
    zms.send("orders", Message::new("first")).await.unwrap();
    is_closed(&zms).await;
}

#[test]
fn a_close_after_the_runtime_has_gone_ends_within_its_deadline() {
    let outer = runtime();
    let sandbox = outer.block_on(orders_and_billing(4));
    let inner = runtime();
    let zms = inner.block_on(async {
        let zms = sandbox.connect().await.unwrap();
        zms.send("orders", Message::new("first")).await.unwrap();
        let subscription = subscribe(&zms).await.unwrap();
        subscription.ready().await.unwrap();
        zms
    });
    inner.shutdown_background();
    let closed = on_new_thread(move || outer.block_on(zms.close(TIMEOUT / 2)));
    assert!(closed.is_ok(), "{closed:?}");
}

#[test]
fn a_handle_follows_a_migration_although_its_runtime_has_ended_or_is_not_driven() {
    let outer = runtime();
    let sandbox = outer.block_on(zms_sdk::testing::Sandbox::start(["a", "b"])).unwrap();
    outer.block_on(sandbox.topic("orders", 1, "a")).unwrap();
    outer.block_on(sandbox.group("billing", "orders")).unwrap();
    let undriven = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let handles = [&runtime(), &undriven].map(|it| it.block_on(sandbox.connect()).unwrap());
    let subscription =
        runtime().block_on(handles[0].subscribe("billing").handle_blocking(|_: Delivery| ())).unwrap();
    let send_to = |cluster| {
        for zms in handles.clone() {
            let receipt = on_new_thread(move || zms.send_blocking("orders", Message::new("x")).unwrap());
            assert_eq!(receipt.cluster.as_str(), cluster);
        }
    };
    send_to("a");
    outer.block_on(sandbox.migrate("orders", "b")).unwrap();
    send_to("b");
    await_that("all are handled", || subscription.inspect().counts.handled == 4);
    for zms in handles {
        outer.block_on(zms.close(TIMEOUT)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_can_be_subscribed_to_again_as_soon_as_it_was_left() {
    let sandbox = orders_and_billing(4).await;
    let zms = sandbox.connect().await.unwrap();
    for round in 0..15 {
        let subscription = subscribe(&zms).await.unwrap_or_else(|error| panic!("round {round}: {error}"));
        if round % 2 == 0 {
            subscription.ready().await.unwrap();
        }
        subscription.shutdown(TIMEOUT).await.unwrap();
    }
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_show_in_no_debug_text() {
    const PASSWORD: &str = "hunter2-plain";
    let sandbox = orders_and_billing(4).await;
    let builder = sandbox.builder().producer(ProducerOptions::new().property("sasl.password", PASSWORD));
    let mut texts = vec![format!("{builder:?}")];
    let zms = builder.connect().await.unwrap();
    let subscriber = zms.subscribe("billing").property("sasl.password", PASSWORD);
    texts.push(format!("{subscriber:?}"));
    let producer = zms.producer("orders").await.unwrap();
    texts.push(format!("{zms:?} {producer:?} {:?}", zms.status()));
    for text in texts {
        assert!(!text.contains(PASSWORD), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn duration_max_is_a_valid_timeout() {
    const FOREVER: Duration = Duration::MAX;
    let sandbox = orders_and_billing(4).await;
    let options = ProducerOptions::new().buffer(64 << 10).property("message.max.bytes", "10000");
    let options =
        options.max_block(FOREVER).idle_timeout(FOREVER).switch_stall(FOREVER).switch_limit(FOREVER);
    let builder = sandbox.builder().producer(options).resolve_timeout(FOREVER).offline_grace(FOREVER);
    let zms = builder
        .reread_every(FOREVER)
        .metrics_every(FOREVER)
        .statistics_every(FOREVER)
        .connect()
        .await
        .unwrap();
    let billing =
        zms.subscribe("billing").commit_interval(FOREVER).switch_limit(FOREVER).unreachable_limit(FOREVER);
    let billing = billing.handle(|_: Delivery| async { Outcome::Done }).await.unwrap();
    billing.ready().await.unwrap();

    // More than the buffer holds, so most of them wait.
    let send = || zms.send("orders", Message::new(vec![7; 2_000]));
    let sends = || futures_util::future::join_all(std::iter::repeat_with(send).take(200));
    assert!(sends().await.iter().all(Result::is_ok));
    sandbox.switch_topic("orders", "b").await.unwrap();
    eventually_async("the topic changes its cluster", async || send().await.unwrap().cluster.as_str() == "b")
        .await;
    assert!(sends().await.iter().all(Result::is_ok));
    tokio::time::timeout(TIMEOUT, zms.close(FOREVER)).await.expect("the close did not end").unwrap();
}

#[test]
fn a_subscription_fails_when_the_runtime_of_its_async_handler_ends() {
    let outer = runtime();
    let sandbox = outer.block_on(orders_and_billing(4));
    let zms = outer.block_on(sandbox.connect()).unwrap();
    let subscription = runtime().block_on(subscribe(&zms)).unwrap();
    await_that("the handle reports it", || !zms.health().is_alive());
    assert!(format!("{:?}", subscription.health()).contains("runtime of its handler has ended"));
}
