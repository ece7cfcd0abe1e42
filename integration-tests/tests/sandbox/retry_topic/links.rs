//! A member uses the retry topic and the dead-letter topic that its group's entry names.

use std::time::Duration;

use zms_integration_tests::{
    recorder::{Recorder, number_of},
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, Message, Outcome, RetryPolicy,
    admin::{GroupMeta, Safety},
    consumer::Exhausted,
    status::{Cause, Health},
    testing::Sandbox,
};

use super::{SOON, attempts_of, await_problem, await_stored, deployment, subscribe, waiting::store};

async fn link(sandbox: &Sandbox, dead_letters: &str) {
    let link = |group: &mut GroupMeta| {
        group.retry_topic = "retry.billing".parse().ok();
        group.dead_letter_topic = dead_letters.parse().ok();
    };
    sandbox.admin().set_group(&"billing".parse().unwrap(), Safety::Checked, link).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_option_ends_in_the_linked_dead_letter_topic_while_the_registry_is_down() {
    let (sandbox, sender) = deployment(18).await;
    sandbox.topic("lost", 1, "b").await.unwrap();
    link(&sandbox, "lost").await;
    let letters = Recorder::new();
    let _reader = letters.join(sender.standalone("lost")).await;
    let zms = sandbox.connect().await.unwrap();
    let calls = Recorder::new();
    let recorder = calls.clone();
    let subscriber = zms.subscribe("billing").retry(RetryPolicy::new().via_retry_topic());
    let billing = subscriber.handle_blocking(move |delivery: Delivery| {
        recorder.record(&delivery);
        if number_of(&delivery) == 10 { Outcome::RetryAfter(SOON) } else { Outcome::Done }
    });
    let billing = billing.await.unwrap();
    sandbox.registry_down();
    sender.send("orders", Message::new("10")).await.unwrap();
    letters.at_least(1).await;
    assert_eq!(attempts_of(&calls, 10), [1, 2, 3, 4, 5]);
    assert_eq!(billing.inspect().counts.stored_retries, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_the_option_runs_the_waiting_retries_and_stores_none() {
    let (sandbox, zms) = deployment(18).await;
    link(&sandbox, "dlq.billing").await;
    let calls = Recorder::new();
    let first = subscribe(&zms, &calls, |_, _| Outcome::RetryAfter(Duration::from_secs(5))).await;
    await_stored(&first, 10).await;
    first.shutdown(TIMEOUT).await.unwrap();

    let done = Recorder::new();
    let recorder = done.clone();
    let rolled_back = zms.subscribe("billing").handle_blocking(move |delivery: Delivery| {
        if delivery.attempt() < 3 {
            return Outcome::RetryAfter(SOON);
        }
        recorder.record(&delivery);
        Outcome::Done
    });
    let rolled_back = rolled_back.await.unwrap();
    done.at_least(10).await;
    done.assert_once(0..10);
    assert_eq!(rolled_back.inspect().counts.stored_retries, 0);
    eventually("the member is healthy", || rolled_back.health() == Health::Healthy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_retry_is_not_reported_as_a_partition_of_the_groups_topic() {
    let (sandbox, zms) = deployment(18).await;
    link(&sandbox, "dlq.billing").await;
    store(&zms, 10, 7, 0, 0).await;
    // The stored attempt has used up this policy already.
    let subscriber = zms.subscribe("billing").retry(RetryPolicy::new().attempts(1).then(Exhausted::Block));
    let handler = |it: Delivery| if number_of(&it) == 10 { Outcome::Retry } else { Outcome::Done };
    let billing = subscriber.handle_blocking(handler).await.unwrap();
    await_problem(&billing, "a retry is blocked in partition 7 of the group retry.billing").await;
    let Health::Degraded { causes } = billing.health() else { panic!("the retry is still blocked") };
    assert!(causes.contains(&Cause::Blocked { partitions: Vec::new() }), "{causes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_does_not_use_a_linked_topic_runs_and_says_so() {
    let (sandbox, zms) = deployment(18).await;
    sandbox.topic("lost", 1, "a").await.unwrap();
    let calls = Recorder::new();
    let earlier = calls.join(zms.subscribe("billing")).await;
    link(&sandbox, "lost").await;
    await_problem(&earlier, "does not read; restart the service").await;
    let Health::Degraded { causes } = earlier.health() else { panic!("the member has not restarted") };
    let names_change =
        |it: &Cause| matches!(it, Cause::DeadLetterTopic { reason } if reason.contains("to lost"));
    assert!(causes.iter().any(names_change), "{causes:?}");
    earlier.shutdown(TIMEOUT).await.unwrap();

    let with_callback = calls.join(zms.subscribe("billing").on_assignment(|_| async {})).await;
    await_problem(&with_callback, "assignment callback").await;
    with_callback.shutdown(TIMEOUT).await.unwrap();

    sandbox.admin().remove_group(&"retry.billing".parse().unwrap(), Safety::Forced).await.unwrap();
    let impatient = sandbox.builder().resolve_timeout(Duration::from_secs(2)).connect().await.unwrap();
    let without_reader = calls.join(impatient.subscribe("billing")).await;
    await_problem(&without_reader, "does not read").await;
}
