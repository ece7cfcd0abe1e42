//! Sending by topic name and consuming by group name.

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, Workload};
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::recorder::Recorder;
use zms_integration_tests::wait::eventually;
use zms_sdk::{Delivery, Header, Message};

use crate::timestamps::YESTERDAY_MS;

#[tokio::test(flavor = "multi_thread")]
async fn message_arrives_unchanged_at_the_offset_in_its_receipt() {
    let deployment = Deployment::shared().await;
    let topic = deployment.add_topic("parts", 8).await;
    let group = deployment.add_group(&topic).await;
    let zms = deployment.open("service").await;
    let handled = Recorder::new();
    let _subscription = handled.join(zms.subscribe(group.as_str())).await;

    let whole = Message::new(vec![0, 255, 128]).key("k").timestamp_ms(*YESTERDAY_MS);
    let whole = whole.header("repeated", "1").null_header("null").header("repeated", "2").header("empty", "");
    let messages = [
        whole.partition(5),
        Message::tombstone("gone").partition(1),
        Message::new("").key("hollow").partition(2),
        Message::new("no key").partition(7),
        Message::new("empty key").key("").partition(0),
    ];
    let mut receipts = Vec::new();
    for message in &messages {
        receipts.push(zms.send(topic.as_str(), message.clone()).await.unwrap());
    }
    let seen = handled.at_least(messages.len()).await;
    assert_eq!(seen.len(), messages.len());

    for (message, receipt) in messages.iter().zip(&receipts) {
        assert_eq!((receipt.cluster.as_str(), &receipt.topic), ("a", &topic));
        let is_it = |d: &&Delivery| (d.partition(), Some(d.offset())) == (receipt.partition, receipt.offset);
        let delivery = seen.iter().find(is_it).unwrap_or_else(|| panic!("none at {receipt:?}"));
        assert_eq!((delivery.cluster(), delivery.topic()), (&receipt.cluster, &receipt.topic));
        assert_eq!(delivery.key_bytes().as_ref(), message.key_bytes(), "{message:?}");
        assert_eq!(delivery.payload_bytes().as_ref(), message.payload(), "{message:?}");
        assert_eq!(delivery.headers().iter().map(Header::from).collect::<Vec<_>>(), message.headers());
        assert!(delivery.timestamp_ms().is_some() && delivery.timestamp_ms() == receipt.timestamp_ms);
    }
    assert_eq!(receipts.iter().map(|r| r.partition).collect::<Vec<_>>(), [5, 1, 2, 7, 0]);
    assert_eq!(receipts[0].timestamp_ms, Some(*YESTERDAY_MS));
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_causes_no_loss_or_redelivery() {
    let deployment = Deployment::shared().await;
    let workload = Workload::start(&deployment, 8, Check::CLEAN).await;
    let sending = deployment.open("producer").await;
    let producer = workload.producer("steady", &sending).await;

    let first = [deployment.open("member-1").await, deployment.open("member-2").await];
    let mut subscriptions = Vec::new();
    for zms in &first {
        subscriptions.push(workload.member(zms).await);
    }
    eventually("both members handle messages", || {
        subscriptions.iter().all(|member| member.inspect().counts.handled > 50)
    })
    .await;
    for zms in &first {
        zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
    let before = workload.handled().count();
    eventually("messages are sent while the group is stopped", || {
        producer.sent().acknowledged() > before + 100
    })
    .await;

    let second = [deployment.open("member-1").await, deployment.open("member-2").await];
    for zms in &second {
        subscriptions.push(workload.member(zms).await);
    }
    let target = producer.sent().acknowledged() + 200;
    eventually("the new members catch up", || workload.handled().count() > target).await;
    let sent = producer.finish().await;
    workload.until_all_handled().await;
    assert_eq!(sent.failed, Vec::<String>::new());
    for zms in second.iter().chain([&sending]) {
        zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
    assert_eq!(workload.handled().count(), sent.acknowledged());
    workload.assert_holds();
}
