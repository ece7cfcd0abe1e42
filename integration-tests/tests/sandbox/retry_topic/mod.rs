//! Retries through a group's retry topic.

mod fallback;
mod keys;
mod links;
mod migration;
mod options;
mod waiting;

use std::time::{Duration, Instant};

use futures_util::StreamExt;
use zms_integration_tests::{
    recorder::{Recorder, number_of},
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually, eventually_async, within},
};
use zms_sdk::{
    Delivery, Message, Outcome, RetryPolicy, Subscriber, Subscription, Zms,
    admin::Safety,
    consumer::{Batch, Exhausted},
    status::{Cause, Health},
    testing::Sandbox,
};

const POLICY: RetryPolicy = RetryPolicy::new().attempts(3).then(Exhausted::DeadLetter).via_retry_topic();
const SOON: Duration = Duration::from_millis(10);
const HOUR: Duration = Duration::from_secs(3600);

/// Returns a sandbox whose only partition of `orders` has the numbers 0 to 9, all with one key.
async fn deployment(retry_partitions: i32) -> (Sandbox, Zms) {
    let sandbox = orders_and_billing(1).await;
    sandbox.topic("dlq.billing", 1, "a").await.unwrap();
    sandbox.topic("retry.billing", retry_partitions, "a").await.unwrap();
    sandbox.group("retry.billing", "retry.billing").await.unwrap();
    let zms = sandbox.builder().resolve_timeout(TIMEOUT).connect().await.unwrap();
    for number in 0..10 {
        let message = Message::json(&number).unwrap().key("k").id("replaced").id(format!("order-{number}"));
        zms.send("orders", message).await.unwrap();
    }
    (sandbox, zms)
}

async fn subscribe(zms: &Zms, calls: &Recorder, decide: fn(usize, u32) -> Outcome) -> Subscription {
    let calls = calls.clone();
    let subscription = zms.subscribe("billing").retry(POLICY).handle_blocking(move |delivery: Delivery| {
        calls.record(&delivery);
        decide(number_of(&delivery), delivery.attempt())
    });
    subscription.await.unwrap()
}

/// Returns whether the entry or a member of a group of `orders` names a retry topic.
async fn has_confirmed_retries(sandbox: &Sandbox) -> bool {
    let groups = sandbox.migrator().inner().failure_topics(&"orders".parse().unwrap()).await.unwrap();
    groups.into_values().filter_map(|links| links.retries).any(|link| link.is_confirmed)
}

async fn await_stored(subscription: &Subscription, count: u64) {
    eventually("the retries are stored", || subscription.inspect().counts.stored_retries >= count).await;
}

/// Waits until the subscription is degraded for its retry topic, with this text in the reason.
async fn await_problem(subscription: &Subscription, text: &str) {
    eventually(&format!("the health says: {text}"), || {
        let Health::Degraded { causes } = subscription.health() else { return false };
        causes.iter().any(|cause| matches!(cause, Cause::RetryTopic { reason } if reason.contains(text)))
    })
    .await;
}

fn attempts_of(calls: &Recorder, number: usize) -> Vec<u32> {
    calls.deliveries().iter().filter(|it| number_of(it) == number).map(Delivery::attempt).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_message_blocks_nothing_and_keeps_its_origin_up_to_its_dead_letter() {
    let (_sandbox, zms) = deployment(18).await;
    let (calls, letters) = (Recorder::new(), Recorder::new());
    let billing = subscribe(&zms, &calls, |number, _| match number {
        0 => Outcome::RetryAfter(HOUR),
        3 => Outcome::RetryAfter(SOON),
        _ => Outcome::Done,
    })
    .await;
    let _reader = letters.attach(zms.standalone("dlq.billing")).await;
    let letter = letters.at_least(1).await.remove(0);
    calls.at_least(12).await;
    assert_eq!([0, 3, 9].map(|number| attempts_of(&calls, number)), [vec![1], vec![1, 2, 3], vec![1]]);

    let origin = |it: &Delivery| {
        let place =
            format!("{} {}/{}/{}@{}", it.group(), it.cluster(), it.topic(), it.partition(), it.offset());
        (place, it.timestamp_ms(), it.id().map(str::to_owned), Message::from(it))
    };
    let origins: Vec<_> = calls.deliveries().iter().filter(|it| number_of(it) == 3).map(origin).collect();
    assert_eq!(origins[0].0, "billing a/orders/0@3");
    assert!(origins.iter().all(|it| *it == origins[0]), "{origins:?}");
    let added =
        ["group", "topic", "offset", "attempts"].map(|it| letter.header(&format!("__zms.dlq.{it}")).unwrap());
    assert_eq!(added, ["billing", "orders", "3", "3"].map(str::as_bytes));
    assert_eq!((letter.id(), letter.header("__zms.retry.due")), (Some("order-3"), None));
    eventually("a waiting retry is healthy", || matches!(billing.health(), Health::Healthy)).await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_delay_and_the_attempt_survive_a_restart() {
    const DELAY: Duration = Duration::from_secs(8);
    let (_sandbox, zms) = deployment(18).await;
    let calls = Recorder::new();
    let first = subscribe(
        &zms,
        &calls,
        |number, _| if number == 0 { Outcome::RetryAfter(DELAY) } else { Outcome::Done },
    );
    let before = Instant::now();
    let first = first.await;
    await_stored(&first, 1).await;
    calls.at_least(10).await;
    first.shutdown(TIMEOUT).await.unwrap();

    let _second = subscribe(&zms, &calls, |_, _| Outcome::Done).await;
    calls.at_least(11).await;
    assert!(before.elapsed() >= DELAY);
    assert_eq!(attempts_of(&calls, 0), [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_takes_the_waiting_retries_along() {
    let (sandbox, zms) = deployment(18).await;
    let (calls, stored) = (Recorder::new(), Recorder::new());
    let billing = subscribe(&zms, &calls, |_, _| Outcome::RetryAfter(HOUR)).await;
    let _reader = stored.attach(zms.standalone("retry.billing")).await;
    await_stored(&billing, 10).await;
    stored.at_least(10).await;
    within("the migration ends", sandbox.migrate("retry.billing", "b")).await.unwrap();

    let records = stored.at_least(20).await;
    let on = |cluster: &str| {
        let records = records.iter().filter(|it| it.cluster().as_str() == cluster);
        let header = |it: &Delivery, name| it.header(name).unwrap().to_vec();
        let mut found: Vec<_> = records
            .map(|it| {
                (
                    number_of(it),
                    it.partition(),
                    header(it, "__zms.retry.due"),
                    header(it, "__zms.retry.attempts"),
                )
            })
            .collect();
        found.sort();
        found
    };
    assert_eq!(on("a"), on("b"));
    assert_eq!((on("b")[0].1, calls.count()), (17, 10));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_group_runs_no_retry() {
    let (sandbox, zms) = deployment(18).await;
    let calls = Recorder::new();
    let billing = subscribe(&zms, &calls, |_, _| Outcome::Done).await;
    calls.at_least(10).await;
    let group = "billing".parse().unwrap();
    let suspend =
        async |value| sandbox.admin().set_group(&group, Safety::Checked, |it| it.suspend = value).await;
    suspend(true).await.unwrap();
    eventually("the group is suspended", || billing.inspect().topics[0].partitions[0].paused.is_some()).await;

    // A record without the SDK's headers is due at once.
    zms.send("retry.billing", Message::new("10")).await.unwrap();
    eventually("the retry waits", || billing.inspect().topics[1].buffered_messages == 1).await;
    assert_eq!(calls.count(), 10);
    suspend(false).await.unwrap();
    calls.at_least(11).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_handlers_and_streams_get_their_retries() {
    let (_sandbox, zms) = deployment(18).await;
    let done = Recorder::new();
    let recorder = done.clone();
    let batches = zms.subscribe("billing").retry(POLICY).handle_batch_blocking(4, move |batch: Batch| {
        let decide = |it: &Delivery| {
            if number_of(it) % 2 == 1 && it.attempt() < 3 {
                return Outcome::RetryAfter(SOON);
            }
            recorder.record(it);
            Outcome::Done
        };
        batch.iter().map(decide).collect::<Vec<_>>()
    });
    let batches = batches.await.unwrap();
    done.at_least(10).await;
    batches.shutdown(TIMEOUT).await.unwrap();
    done.assert_once(0..10);

    let (subscription, mut stream) = zms.subscribe("billing").retry(POLICY).stream().await.unwrap();
    zms.send("orders", Message::new("10")).await.unwrap();
    drop(within("the first attempt", stream.next()).await);
    let retry = within("the second attempt", stream.next()).await.unwrap();
    assert_eq!((retry.offset(), retry.attempt(), retry.topic().as_str()), (10, 2, "orders"));
    retry.ack();
    subscription.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_that_cannot_use_a_retry_topic_is_refused() {
    let refusal =
        async |subscriber: Subscriber| subscriber.handle_blocking(drop).await.unwrap_err().to_string();
    let (_sandbox, zms) = deployment(18).await;
    let billing = || zms.subscribe("billing").retry(POLICY);
    for (subscriber, reason) in [
        (billing().retry(POLICY.then(Exhausted::Block)), "needs a last step"),
        (billing().on_assignment(|_| async {}), "exclude each other"),
        (billing().broadcast(), "without broadcast"),
        (zms.standalone("orders").retry(POLICY), "needs a subscription with a group"),
    ] {
        let error = refusal(subscriber).await;
        assert!(error.contains(reason), "{error}");
    }

    let sandbox = orders_and_billing(1).await;
    let zms = sandbox.builder().resolve_timeout(Duration::from_secs(2)).connect().await.unwrap();
    let error = refusal(zms.subscribe("billing").retry(POLICY)).await;
    assert!(error.contains("zmsctl group set billing --retries --dead-letters"), "{error}");
    sandbox.group("retry.billing", "orders").await.unwrap();
    let error = refusal(zms.subscribe("billing").retry(POLICY)).await;
    assert!(error.contains("must read the retry topic"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_running_members_make_a_topic_a_retry_topic() {
    let (sandbox, zms) = deployment(18).await;
    let plain = Recorder::new().attach(zms.subscribe("billing")).await;
    plain.ready().await.unwrap();
    assert!(!has_confirmed_retries(&sandbox).await);
    plain.shutdown(TIMEOUT).await.unwrap();

    let _billing = subscribe(&zms, &Recorder::new(), |_, _| Outcome::Done).await;
    eventually_async("it is named", async || has_confirmed_retries(&sandbox).await).await;
}
