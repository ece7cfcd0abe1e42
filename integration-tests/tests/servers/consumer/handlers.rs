//! Streams and JSON handlers on real brokers.

use futures_util::StreamExt;
use serde::Deserialize;
use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment};
use zms_integration_tests::wait::{TIMEOUT, within_limit};
use zms_sdk::{
    Message, RetryPolicy,
    consumer::{DeliveryStream, Exhausted, PendingDelivery},
};

#[derive(Debug, PartialEq, Deserialize)]
struct Order {
    id: u32,
}

async fn take(stream: &mut DeliveryStream, count: usize) -> Vec<PendingDelivery> {
    within_limit(2 * TIMEOUT, "the stream yields the messages", stream.take(count).collect()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undecodable_messages_reach_the_dead_letter_topic_with_their_cause() {
    let deployment = Deployment::shared().await;
    let (topic, dead_letters) = (deployment.add_topic("json", 1).await, deployment.add_topic("dlq", 1).await);
    let (group, zms) = (deployment.add_group(&topic).await, deployment.open("service").await);
    for message in [Message::new("{"), Message::tombstone("7"), Message::new(""), Message::new(r#"{"id":7}"#)]
    {
        zms.send(topic.as_str(), message).await.unwrap();
    }
    let policy = RetryPolicy::new().then(Exhausted::DeadLetter).dead_letter_topic(dead_letters.as_str());
    let (orders, mut handled) = tokio::sync::mpsc::channel(4);
    let subscriber = zms.subscribe(group.as_str()).retry(policy);
    let _billing = subscriber
        .handle_json::<Order>(move |order, _| std::future::ready(orders.try_send(order)))
        .await
        .unwrap();

    let (_reader, mut letters) = zms.standalone(dead_letters.as_str()).stream().await.unwrap();
    let causes =
        [("the payload", "EOF while parsing"), ("a tombstone", "null"), ("an empty payload", "null")];
    let letters = take(&mut letters, 3).await;
    assert_eq!(letters.len(), 3);
    assert_eq!(letters[1].json::<Option<Order>>().unwrap(), None);
    for (letter, (what, why)) in letters.into_iter().zip(causes) {
        let error = str::from_utf8(letter.header("__zms.dlq.error").unwrap()).unwrap();
        assert!(error.starts_with(&format!("cannot decode {what} as ")) && error.contains(why), "{error}");
        assert_eq!(letter.header("__zms.dlq.attempts"), Some(&b"1"[..]));
        letter.ack();
    }
    assert_eq!(handled.recv().await, Some(Order { id: 7 }));
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_member_gets_exactly_the_deliveries_that_a_stream_did_not_acknowledge() {
    let deployment = Deployment::shared().await;
    let topic = deployment.add_topic("stream", 1).await;
    let (group, zms) = (deployment.add_group(&topic).await, deployment.open("service").await);
    let sends = (0..201).map(|id| zms.send(topic.as_str(), Message::new(id.to_string())));
    futures_util::future::try_join_all(sends).await.unwrap();

    let (subscription, mut stream) = zms.subscribe(group.as_str()).stream().await.unwrap();
    let held = take(&mut stream, 200).await;
    assert!(held.iter().map(|delivery| delivery.offset()).eq(0..200));
    held.into_iter()
        .filter(|delivery| ![50, 150].contains(&delivery.offset()))
        .for_each(PendingDelivery::ack);
    let retried = take(&mut stream, 1).await.remove(0);
    assert_eq!((retried.offset(), retried.attempt()), (50, 2));
    retried.ack();
    subscription.shutdown(CLOSE_TIMEOUT).await.unwrap();
    assert!(stream.next().await.is_none());

    let (_subscription, mut stream) = zms.subscribe(group.as_str()).stream().await.unwrap();
    let left: Vec<_> = take(&mut stream, 2).await.iter().map(|delivery| delivery.offset()).collect();
    assert_eq!(left, [150, 200]);
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}
