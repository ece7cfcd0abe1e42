//! A retry that its topic does not take runs from memory, and the health says why.

use std::time::Duration;

use zms_integration_tests::{
    captured_log::Log,
    isolation::is_isolated,
    recorder::{Recorder, number_of},
    wait::eventually,
};
use zms_sdk::{Delivery, Message, Outcome, admin::Safety, consumer::Exhausted, status::Health};

use super::{HOUR, POLICY, SOON, attempts_of, await_problem, await_stored, deployment, subscribe};

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_that_is_refused_runs_from_memory_and_ends_as_the_policy_says() {
    let (sandbox, zms) = deployment(18).await;
    sandbox.cluster("a").unwrap().deny_topic("retry.billing").unwrap();
    let calls = Recorder::new();
    let letters = Recorder::new();
    let billing = subscribe(&zms, &calls, |number, attempt| match (number, attempt) {
        (1, 1) | (2, _) => Outcome::RetryAfter(Duration::from_millis(300)),
        (5, _) => Outcome::RetryAfter(HOUR),
        _ => Outcome::Done,
    })
    .await;
    let _reader = letters.attach(zms.standalone("dlq.billing")).await;
    let letter = letters.at_least(1).await.remove(0);
    assert_eq!((number_of(&letter), letter.header("__zms.dlq.attempts")), (2, Some(&b"3"[..])));
    let position = || billing.inspect().partitions[0].position;
    eventually("only the waiting retry holds back the commit", || position() == Some(5)).await;
    assert_eq!([1, 2, 5].map(|number| attempts_of(&calls, number)), [vec![1, 2], vec![1, 2, 3], vec![1]]);
    await_problem(&billing, "retries wait in memory").await;
    assert!(zms.health().is_ready());

    sandbox.cluster("a").unwrap().show_topic("retry.billing").unwrap();
    eventually("the retry is stored after all", || position() == Some(10)).await;
    assert_eq!(attempts_of(&calls, 5), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_ready_and_retries_while_the_cluster_of_its_retry_topic_is_down() {
    let (sandbox, zms) = deployment(18).await;
    sandbox.topic("retry.audit", 18, "b").await.unwrap();
    sandbox.group("retry.audit", "retry.audit").await.unwrap();
    sandbox.group("audit", "orders").await.unwrap();
    // The sends must not end by themselves.
    let timeout = |topic: &mut zms_sdk::admin::TopicMeta| {
        topic.producer.insert("deliveryTimeout".to_owned(), "30m".to_owned());
    };
    sandbox.admin().set_topic(&"retry.audit".parse().unwrap(), Safety::Checked, timeout).await.unwrap();
    sandbox.cluster("b").unwrap().all_brokers_down().unwrap();
    let retries = Recorder::new();
    let recorder = retries.clone();
    let subscriber = zms.subscribe("audit").retry(POLICY.then(Exhausted::Skip));
    let audit = subscriber.handle_blocking(move |delivery: Delivery| {
        if delivery.attempt() == 1 {
            return Outcome::RetryAfter(SOON);
        }
        recorder.record(&delivery);
        Outcome::Done
    });
    let audit = audit.await.unwrap();
    retries.at_least(10).await;
    zms.send("orders", Message::new("10")).await.unwrap();
    retries.at_least(11).await;
    retries.assert_once(0..11);
    await_problem(&audit, "has not joined the group retry.audit").await;
    await_problem(&audit, "have not acknowledged a send").await;
    eventually("everything is committed", || audit.inspect().partitions[0].committed == Some(11)).await;

    sandbox.cluster("b").unwrap().all_brokers_up().unwrap();
    eventually("the retry topic works again", || audit.health() == Health::Healthy).await;
    zms.send("orders", Message::new("11")).await.unwrap();
    await_stored(&audit, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn too_few_partitions_are_reported_and_still_take_every_delay() {
    if !is_isolated("retry_topic::fallback::too_few_partitions") {
        return;
    }
    let log = Log::at(tracing::Level::WARN);
    let (_sandbox, zms) = deployment(3).await;
    let calls = Recorder::new();
    let billing = subscribe(&zms, &calls, |number, attempt| match (number, attempt) {
        (10, _) => Outcome::RetryAfter(HOUR),
        (11, 1) => Outcome::RetryAfter(SOON),
        _ => Outcome::Done,
    })
    .await;
    let remedy = "topic grow retry.billing --partitions 18";
    await_problem(&billing, remedy).await;
    eventually("the remedy is logged", || log.lines(remedy) == 1).await;
    for number in ["10", "11"] {
        zms.send("orders", Message::new(number)).await.unwrap();
    }
    await_stored(&billing, 2).await;
    eventually("the short retry has run", || attempts_of(&calls, 11) == [1, 2]).await;
}
