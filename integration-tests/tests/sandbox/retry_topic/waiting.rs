//! A retry that is due runs, whatever else is in the retry topic, and the members share that work.

use std::time::{Duration, SystemTime};

use zms_integration_tests::{
    recorder::{Recorder, number_of},
    wait::{eventually, within},
};
use zms_sdk::{Delivery, Message, Outcome, Subscriber, Subscription, Zms, status::PauseReason};

use super::{HOUR, POLICY, SOON, attempts_of, await_stored, deployment, subscribe};

const MINUTE_MS: i64 = 60_000;

/// Writes a retry as version 0.1.2 does. Its timestamp and its due time are relative to now.
pub(super) async fn store(zms: &Zms, number: usize, partition: i32, written_ms: i64, due_ms: i64) {
    let now = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let due = (now + due_ms).to_string();
    let headers = [
        ("cluster", "a"),
        ("topic", "orders"),
        ("partition", "0"),
        ("offset", "0"),
        ("attempts", "1"),
        ("due", &due),
    ];
    let mut message = Message::new(number.to_string()).partition(partition).timestamp_ms(now + written_ms);
    for (name, value) in headers {
        message = message.header(format!("__zms.retry.{name}"), value.to_owned());
    }
    zms.send("retry.billing", message).await.unwrap();
}

/// Starts a member that fails each message once, with the delay for its number, and records the retries.
async fn retry_once(
    subscriber: Subscriber,
    retries: &Recorder,
    delay: fn(usize) -> Duration,
) -> Subscription {
    let retries = retries.clone();
    let subscription = subscriber.retry(POLICY).handle_blocking(move |delivery: Delivery| {
        if delivery.attempt() == 1 {
            return Outcome::RetryAfter(delay(number_of(&delivery)));
        }
        retries.record(&delivery);
        Outcome::Done
    });
    subscription.await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_not_due_is_stored_again_and_holds_up_no_other() {
    let (_sandbox, zms) = deployment(18).await;
    let calls = Recorder::new();
    let stored = Recorder::new();
    let _reader = stored.attach(zms.standalone("retry.billing")).await;
    // The first two come from a clock that is ahead, the third has waited for long enough, and the fourth is
    // where version 0.1.2 puts ten minutes.
    let waiting = [(0, 10, 10), (16, 10, 60), (17, -20, 1440), (13, 0, 10)];
    for (index, (partition, written, due)) in waiting.into_iter().enumerate() {
        store(&zms, 100 + index, partition, written * MINUTE_MS, due * MINUTE_MS).await;
        store(&zms, 200 + index, partition, -20 * MINUTE_MS, 0).await;
    }
    let billing = subscribe(&zms, &calls, |_, _| Outcome::Done).await;
    calls.at_least(14).await;
    for index in 0..waiting.len() {
        let copies = || stored.deliveries().into_iter().filter(move |it| number_of(it) == 100 + index);
        eventually("the retry is stored again", || copies().count() >= 2).await;
        let times: Vec<_> = copies().map(|it| it.header("__zms.retry.due").unwrap().to_vec()).collect();
        assert_eq!(times[0], times[1]);
        assert_eq!([100, 200].map(|first| attempts_of(&calls, first + index)), [vec![], vec![2]]);
    }
    assert_eq!(billing.inspect().counts.stored_retries, 0, "no handler call has failed");
}

#[tokio::test(flavor = "multi_thread")]
async fn long_retries_do_not_fill_the_buffer() {
    let (_sandbox, zms) = deployment(18).await;
    let retries = Recorder::new();
    let subscriber = zms.subscribe("billing").max_buffered_bytes(2 << 20);
    let delay = |number| match number {
        10..=14 => Duration::from_secs([480, 1500, 3000, 1500, 480][number - 10]),
        _ => SOON,
    };
    let billing = retry_once(subscriber, &retries, delay).await;
    for number in 10..=14 {
        let large = Message::new(number.to_string()).header("padding", vec![0; 800_000]);
        zms.send("orders", large).await.unwrap();
    }
    await_stored(&billing, 15).await;
    eventually("the long retries are left on the broker", || {
        let reader = billing.inspect().topics.remove(1);
        let waiting = reader.partitions.iter().filter(|it| it.paused == Some(PauseReason::NotDue));
        waiting.count() == 2 && reader.buffered_bytes == 0
    })
    .await;
    zms.send("orders", Message::new("15")).await.unwrap();
    retries.at_least(11).await;
    retries.assert_once((0..10).chain([15]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manual_switch_takes_the_waiting_retries_along() {
    let (sandbox, zms) = deployment(18).await;
    let retries = Recorder::new();
    let billing =
        retry_once(zms.subscribe("billing"), &retries, |number| if number == 0 { HOUR } else { SOON }).await;
    retries.at_least(9).await;
    let stored = Recorder::new();
    let _reader = stored.join(zms.standalone("retry.billing")).await;
    sandbox.switch_topic("retry.billing", "b").await.unwrap();
    eventually("the reader has switched", || billing.inspect().topics[1].cluster.as_str() == "b").await;
    zms.send("orders", Message::new("10")).await.unwrap();
    retries.at_least(10).await;
    let is_copy = |it: &Delivery| number_of(it) == 0 && it.cluster().as_str() == "b";
    eventually("the long retry is on the new cluster", || stored.count_where(is_copy) == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_under_a_rate_limit_does_not_keep_retries_waiting() {
    let (_sandbox, zms) = deployment(18).await;
    let backlog = (10..20_000).map(|number| Message::new(number.to_string())).collect();
    assert!(zms.send_batch("orders", backlog).await.iter().all(Result::is_ok));
    let retries = Recorder::new();
    let _billing =
        retry_once(zms.subscribe("billing").workers(1).rate_limit(50, 1), &retries, |_| SOON).await;
    // The backlog alone takes 400 s.
    retries.at_least(50).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn none_of_three_members_runs_more_than_half_of_the_retries() {
    const EACH: usize = 280;
    let (sandbox, zms) = deployment(18).await;
    let mut members = Vec::new();
    for _ in 0..3 {
        let handle = sandbox.connect().await.unwrap();
        let retries = Recorder::new();
        let delay = |number| if number % 2 == 0 { SOON } else { Duration::from_secs(5) };
        members.push((retry_once(handle.subscribe("billing"), &retries, delay).await, retries, handle));
    }
    let share = |member: &Subscription| member.inspect().topics[1].partitions.len();
    eventually("the members share the retry topic", || members.iter().all(|it| share(&it.0) == 6)).await;
    let messages = (10..10 + 2 * EACH).map(|number| Message::new(number.to_string())).collect();
    assert!(within("the sends", zms.send_batch("orders", messages)).await.iter().all(Result::is_ok));
    for parity in [0, 1] {
        let has_delay = |it: &Delivery| number_of(it) >= 10 && number_of(it) % 2 == parity;
        let counts = || members.iter().map(|it| it.1.count_where(has_delay)).collect::<Vec<_>>();
        eventually("all retries with one delay have run", || counts().iter().sum::<usize>() >= EACH).await;
        assert!(counts().iter().all(|count| count * 2 <= EACH), "{:?}", counts());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pause_of_a_partition_holds_its_stored_retries() {
    let (_sandbox, zms) = deployment(18).await;
    let calls = Recorder::new();
    calls.hold(0, 9);
    let recorder = calls.clone();
    let billing = zms.subscribe("billing").retry(POLICY).handle_blocking(move |delivery: Delivery| {
        recorder.call_blocking(&delivery);
        let fails = delivery.offset() == 9 && delivery.attempt() == 1;
        if fails { Outcome::RetryAfter(SOON) } else { Outcome::Done }
    });
    let billing = billing.await.unwrap();
    calls.at_least(10).await;
    billing.pause_partitions(&[0]);
    calls.release_all();
    eventually("the retry has been fetched and is overdue", || {
        let partitions = billing.inspect().partitions;
        let mut retries = partitions.iter().filter(|it| it.topic.as_str() == "retry.billing");
        retries.any(|it| it.oldest.as_ref().is_some_and(|oldest| oldest.age > SOON * 50))
    })
    .await;
    assert_eq!(attempts_of(&calls, 9), [1]);
    billing.resume_partitions(&[0]);
    eventually("the retry runs", || attempts_of(&calls, 9) == [1, 2]).await;
    within("the close", zms.close(HOUR)).await.unwrap();
}
