//! Subscriptions that hold messages back until they are old enough.

use std::time::{Duration, SystemTime};

use zms_integration_tests::{
    recorder::Recorder,
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Delivery, Message, status::Health};

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_arrive_in_order_and_never_early_through_a_migration() {
    let sandbox = orders_and_billing(2).await;
    let zms = sandbox.connect().await.unwrap();
    let (handled, early) = (Recorder::new(), Recorder::new());
    let recorders = (handled.clone(), early.clone());
    let subscriber = zms.subscribe("billing").delay(Duration::from_millis(700)).max_buffered_messages(40);
    let subscription = subscriber.handle_blocking(move |delivery: Delivery| {
        if now_ms() < delivery.timestamp_ms().unwrap() + 700 {
            recorders.1.record(&delivery);
        }
        recorders.0.record(&delivery);
    });
    let subscription = subscription.await.unwrap();
    subscription.ready().await.unwrap();
    for number in 0..200 {
        zms.send("orders", Message::new(number.to_string()).key((number % 5).to_string())).await.unwrap();
        if number == 100 {
            sandbox.migrate("orders", "b").await.unwrap();
        }
    }
    handled.at_least(200).await;
    handled.assert_once(0..200);
    handled.assert_ordered();
    assert_eq!(early.count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_messages_leave_the_health_and_the_shutdown_alone() {
    let sandbox = orders_and_billing(1).await;
    let zms = sandbox.connect().await.unwrap();
    zms.send("orders", Message::new("0").timestamp_ms(now_ms() - 7_200_000)).await.unwrap();
    zms.send("orders", Message::new("1")).await.unwrap();
    zms.send("orders", Message::new("2").timestamp_ms(i64::MAX)).await.unwrap();
    let handled = Recorder::new();
    let slow = handled.join(zms.subscribe("billing").delay(Duration::from_secs(3600))).await;
    eventually("two messages wait", || slow.inspect().partitions[0].queued_messages == 2).await;
    handled.at_least(1).await;
    assert!(matches!(slow.health(), Health::Healthy));
    slow.shutdown(TIMEOUT).await.unwrap();
    handled.assert_once(0..1);

    let _quick = handled.join(zms.subscribe("billing").delay(Duration::from_millis(50))).await;
    handled.at_least(3).await;
    handled.assert_once(0..3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_keeps_the_messages_that_become_due() {
    let sandbox = orders_and_billing(2).await;
    let zms = sandbox.connect().await.unwrap();
    let handled = Recorder::new();
    let subscription = handled.join(zms.subscribe("billing").workers(1).delay(Duration::from_secs(5))).await;
    zms.send("orders", Message::new("0").partition(0)).await.unwrap();
    eventually("the message waits", || subscription.inspect().buffered_messages == 1).await;
    subscription.pause_partitions(&[0]);
    zms.send("orders", Message::new("1").partition(1)).await.unwrap();
    handled.at_least(1).await;
    assert_eq!(handled.numbers(), [1]);
    subscription.resume_partitions(&[0]);
    handled.at_least(2).await;
}
