//! The other options of a subscription keep their meaning beside a retry topic.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use zms_integration_tests::{
    recorder::{Recorder, number_of},
    wait::{TIMEOUT, eventually, within},
};
use zms_sdk::{
    Delivery, Message, Outcome, Subscriber,
    consumer::{Exhausted, Ordering, SeekTo},
};

use super::{POLICY, SOON, attempts_of, await_problem, await_stored, deployment, subscribe, waiting::store};

#[tokio::test(flavor = "multi_thread")]
async fn retries_and_first_attempts_share_the_workers() {
    let configurations: [fn(Subscriber) -> Subscriber; 4] = [
        |it| it.workers(2).work_stealing(true),
        |it| it.workers(2).ordering(Ordering::Key),
        |it| it.workers(2).ordering(Ordering::Unordered),
        |it| it.adaptive(1..=2).ordering(Ordering::Key),
    ];
    let runs = configurations.map(async |configure| {
        let (_sandbox, zms) = deployment(18).await;
        let messages = (10..200).map(|number| Message::new(number.to_string()).key(number.to_string()));
        assert!(zms.send_batch("orders", messages.collect()).await.iter().all(Result::is_ok));
        let retries = Recorder::new();
        let recorder = retries.clone();
        let running = Arc::new(AtomicUsize::new(0));
        let most = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&most);
        let subscriber = configure(zms.subscribe("billing").retry(POLICY));
        let billing = subscriber.handle_blocking(move |delivery: Delivery| {
            counted.fetch_max(running.fetch_add(1, SeqCst) + 1, SeqCst);
            // This is the handler's work, which gives other calls the time to overlap.
            std::thread::sleep(Duration::from_millis(10));
            running.fetch_sub(1, SeqCst);
            if delivery.attempt() == 1 {
                return Outcome::RetryAfter(SOON);
            }
            recorder.record(&delivery);
            Outcome::Done
        });
        let _billing = billing.await.unwrap();
        retries.at_least(200).await;
        retries.assert_once(0..200);
        assert!(most.load(SeqCst) <= 2);
    });
    futures_util::future::join_all(runs).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_holds_retries_back_and_a_seek_does_not_touch_them() {
    let (_sandbox, zms) = deployment(18).await;
    let calls = Recorder::new();
    let billing = subscribe(&zms, &calls, |_, _| Outcome::Done).await;
    calls.at_least(10).await;
    billing.resize(1).unwrap();
    billing.pause();
    eventually("both topics are paused", || {
        let partitions = billing.inspect().partitions;
        partitions.len() == 19 && partitions.iter().all(|it| it.paused.is_some())
    })
    .await;
    store(&zms, 10, 0, 0, 0).await;
    assert_eq!(billing.seek(0, SeekTo::Offset(9)).await.unwrap(), 9);
    assert_eq!(calls.count(), 10);
    billing.resume();
    calls.at_least(12).await;
    assert_eq!([9, 10].map(|number| attempts_of(&calls, number)), [vec![1, 1], vec![2]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_stores_a_retry_for_each_of_several_delayed_topics() {
    let (sandbox, zms) = deployment(18).await;
    sandbox.topic("payments", 1, "a").await.unwrap();
    sandbox.group("ledger", "orders,payments").await.unwrap();
    sandbox.topic("retry.ledger", 18, "a").await.unwrap();
    sandbox.group("retry.ledger", "retry.ledger").await.unwrap();
    zms.send("payments", Message::new("10").key("k")).await.unwrap();
    let retries = Recorder::new();
    let recorder = retries.clone();
    let subscriber = zms.subscribe("ledger").retry(POLICY.attempts(20).then(Exhausted::Skip));
    let subscriber = subscriber.delay(Duration::from_secs(1)).timeout(Duration::from_millis(100));
    let ledger = subscriber.handle(move |delivery: Delivery| {
        let recorder = recorder.clone();
        async move {
            if delivery.attempt() == 1 {
                std::future::pending::<()>().await;
            }
            recorder.record(&delivery);
        }
    });
    let ledger = ledger.await.unwrap();
    for retry in retries.at_least(11).await {
        assert_eq!(retry.topic().as_str(), if number_of(&retry) == 10 { "payments" } else { "orders" });
    }
    await_stored(&ledger, 11).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_retry_holds_up_neither_other_keys_nor_the_shutdown() {
    let (_sandbox, zms) = deployment(18).await;
    let calls = Recorder::new();
    let subscriber =
        zms.subscribe("billing").retry(POLICY).workers(2).stuck_after(Duration::from_millis(200));
    let billing = calls.attach(subscriber).await;
    eventually("the first messages are handled", || calls.finished().len() == 10).await;
    // The stored retry has this origin.
    calls.hold(0, 0);
    store(&zms, 10, 3, 0, 0).await;
    await_problem(&billing, "stuck on a retry in partition 3 of the group retry.billing").await;
    zms.send("orders", Message::new("11").key("k")).await.unwrap();
    eventually("a later message is handled", || calls.finished().len() == 11).await;
    let stopped = within("the shutdown", billing.shutdown(Duration::from_secs(2))).await;
    assert!(stopped.is_err(), "the handler has not returned");
    within("the end", billing.ended()).await.unwrap();

    calls.release_all();
    let next = Recorder::new();
    let _successor = next.attach(zms.subscribe("billing").retry(POLICY)).await;
    eventually("the retry runs again", || attempts_of(&next, 10) == [2]).await;
    zms.close(TIMEOUT).await.unwrap();
}
