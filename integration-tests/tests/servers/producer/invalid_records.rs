//! The broker rejects a whole batch because of one record in it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment};
use zms_integration_tests::services::Shared;
use zms_sdk::admin::Format;
use zms_sdk::producer::{ProducerOptions, SendOutcome};
use zms_sdk::{Message, Producer, TopicName, Zms};

/// A producer for a compacted topic that accepts batches of up to 5,000 bytes.
async fn strict_topic() -> (Zms, Producer) {
    let deployment = Deployment::shared().await;
    let (home, cluster) = &deployment.clusters()[0];
    let topic = TopicName::new(Shared::unique("strict")).unwrap();
    let settings = [("cleanup.policy", "compact"), ("max.message.bytes", "5000")];
    tokio::task::block_in_place(|| cluster.create_topic_with(topic.as_str(), 1, &settings)).unwrap();
    deployment.admin().add_topic(&topic, Format::Json, home, |_| ()).await.unwrap();
    let options = ProducerOptions::new().property("linger.ms", "200");
    let zms = deployment.builder("producer").producer(options).connect().await.unwrap();
    let producer = zms.producer(topic.as_str()).await.unwrap();
    (zms, producer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn valid_records_in_a_rejected_batch_are_retryable() {
    let (zms, producer) = strict_topic().await;
    let valid = Message::new("valid").key("k");
    let mut next_offset = 0;
    for (case, invalid, places) in [
        ("no key", Message::new("x"), &[4][..]),
        ("two without a key", Message::new("x"), &[0, 7]),
        ("timestamp in 2100", valid.clone().timestamp_ms(4_102_444_800_000), &[9]),
        ("too large", Message::new(vec![7; 6_000]).key("k"), &[2]),
    ] {
        let batch = (0..10).map(|place| if places.contains(&place) { &invalid } else { &valid }.clone());
        let mut retries = Vec::new();
        for (place, result) in producer.send_batch(batch.collect()).await.into_iter().enumerate() {
            let is_valid = !places.contains(&place);
            let Err(error) = result else {
                assert!(is_valid, "{case}");
                next_offset += 1;
                continue;
            };
            let found = (error.outcome(), error.is_retryable());
            assert_eq!(found, (SendOutcome::NotSent, is_valid), "{case}, record {place}: {error}");
            retries.extend(is_valid.then(|| valid.clone()));
        }
        for result in producer.send_batch(retries).await {
            assert_eq!(result.unwrap().offset, Some(next_offset), "{case}");
            next_offset += 1;
        }
    }
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flush_and_close_return_after_the_callbacks_of_failed_sends() {
    let (zms, producer) = strict_topic().await;
    let finished = Arc::new(AtomicUsize::new(0));
    let send_five = async |message: &Message| {
        for _ in 0..5 {
            let finished = Arc::clone(&finished);
            let slow_callback = move |_| {
                tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(60)));
                finished.fetch_add(1, Ordering::SeqCst);
            };
            producer.send_with(message.clone(), slow_callback).await;
        }
    };
    // The first fails on the delivery report thread, the second from the hold queue.
    for message in [Message::new("no key"), Message::new(vec![7; 7_000]).key("k")] {
        send_five(&message).await;
        producer.flush().await;
        assert_eq!(finished.swap(0, Ordering::SeqCst), 5);
    }
    send_five(&Message::new(vec![7; 6_000]).key("k")).await;
    // Some of them may have failed before the close.
    let undelivered = zms.close(CLOSE_TIMEOUT).await.err().map_or(0, |error| error.undelivered);
    assert!(undelivered <= 5);
    assert_eq!(finished.load(Ordering::SeqCst), 5);
}
