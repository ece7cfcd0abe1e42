//! Dead letters of messages near the size limit, with the default limits of the SDK and the broker.

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment};
use zms_integration_tests::wait::eventually;
use zms_sdk::producer::ProducerOptions;
use zms_sdk::{Delivery, Message, Outcome, RetryPolicy, SendError};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letter_of_a_maximum_size_message_fits_with_its_headers() {
    let deployment = Deployment::shared().await;
    let (topic, dead_letters) =
        (deployment.add_topic("large", 1).await, deployment.add_topic("dlq", 1).await);
    let group = deployment.add_group(&topic).await;
    let zms = deployment.open("service").await;
    // librdkafka reserves 36 of the 1,000,000 bytes for a record's framing.
    for size in [999_800, 999_964] {
        zms.send(topic.as_str(), Message::new(vec![7; size])).await.unwrap();
    }
    let error = zms.send(topic.as_str(), Message::new(vec![7; 999_965])).await.unwrap_err();
    assert!(matches!(error, SendError::TooLarge { limit: 1_000_000, .. }), "{error}");
    // The default limit of Java's producer.
    let options = ProducerOptions::new().property("message.max.bytes", "1048576");
    let upstream = deployment.builder("upstream").producer(options).connect().await.unwrap();
    upstream.send(topic.as_str(), Message::new(vec![7; 1_030_000])).await.unwrap();

    let subscriber =
        zms.subscribe(group.as_str()).retry(RetryPolicy::default().dead_letter_topic(dead_letters.as_str()));
    let reject = |_: Delivery| Outcome::DeadLetter("a long cause: ".repeat(10_000));
    let subscription = subscriber.handle_blocking(reject).await.unwrap();
    let counts = || subscription.inspect().counts;
    eventually("all have a result", || counts().dead_lettered + counts().dead_letter_failures >= 3).await;
    assert_eq!((counts().dead_lettered, counts().dead_letter_failures), (3, 0));
    upstream.close(CLOSE_TIMEOUT).await.unwrap();
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}
