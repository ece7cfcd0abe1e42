//! The broker rejects a request while the next one for its partition is in flight.

use std::time::Duration;

use tokio::task::block_in_place;
use zms_integration_tests::{
    cli::Operator,
    deployment::{CLOSE_TIMEOUT, Deployment},
    kafka::read_records,
    services::{KafkaCluster, ZooKeeperServer},
    wait::eventually,
};
use zms_sdk::{
    Delivery, Message, Outcome, RetryPolicy, TopicName, Zms,
    producer::{ProducerOptions, SendOutcome},
};

struct Fixture {
    zms: Zms,
    deployment: Deployment,
    cluster: KafkaCluster,
    _zookeeper: ZooKeeperServer,
}

impl Fixture {
    /// Each message has a request of its own, and two of them are sent within a round trip.
    async fn start() -> Self {
        Self::with_expiration("86400000").await
    }

    async fn with_expiration(ms: &str) -> Self {
        let builder = KafkaCluster::builder()
            .round_trip(Duration::from_millis(500))
            .property("producer.id.expiration.check.interval.ms", "10")
            .property("producer.id.expiration.ms", ms)
            .property("log.retention.ms", "-1");
        let cluster = block_in_place(|| builder.start()).unwrap();
        let zookeeper = block_in_place(ZooKeeperServer::start).unwrap();
        let deployment = Deployment::on(&zookeeper, &[("a", &cluster)]).await;
        let options = ProducerOptions::new().property("batch.num.messages", "1");
        let zms = deployment.builder("service").producer(options).connect().await.unwrap();
        Self { zms, deployment, cluster, _zookeeper: zookeeper }
    }

    fn stored(&self, topic: &TopicName) -> Vec<String> {
        let records = block_in_place(|| read_records(&self.cluster, topic.as_str(), 0));
        records.into_iter().map(|record| String::from_utf8(record.payload.unwrap()).unwrap()).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn a_send_succeeds_only_if_the_broker_has_stored_it() {
    let fixture = Fixture::start().await;
    let unknown = Some(SendOutcome::Unknown);
    // A broker expires a producer by the timestamp of its last record.
    for (producer, earlier, failure, stored) in [
        ("known", Some(Message::new("0")), None, &["0", "1", "2"][..]),
        ("unseen", None, unknown, &["2"]),
        ("expired", Some(Message::new("0").timestamp_ms(1)), unknown, &["0", "2"]),
    ] {
        let topic = fixture.deployment.add_topic(producer, 1).await;
        assert!(fixture.stored(&topic).is_empty());
        if let Some(message) = earlier {
            fixture.zms.send(topic.as_str(), message).await.unwrap();
        }
        fixture.cluster.broker(0).reject_next_write(topic.as_str());
        let results = fixture.zms.send_batch(topic.as_str(), ["1", "2"].map(Message::new).to_vec()).await;
        let failures: Vec<_> = results.into_iter().map(|it| it.err().map(|error| error.outcome())).collect();
        assert_eq!(fixture.stored(&topic), stored, "{producer}");
        assert_eq!(failures, [failure, None], "{producer}");
    }
    fixture.zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn a_stored_message_of_a_known_producer_succeeds_although_its_request_has_failed() {
    let fixture = Fixture::start().await;
    let topic = fixture.deployment.add_topic("orders", 1).await;
    fixture.zms.send(topic.as_str(), Message::new("0")).await.unwrap();
    fixture.cluster.broker(0).store_and_fail_next_write(topic.as_str());
    let results = fixture.zms.send_batch(topic.as_str(), ["1", "2"].map(Message::new).to_vec()).await;
    let offsets: Vec<_> = results.into_iter().map(|result| result.unwrap().offset).collect();
    assert_eq!(offsets, [None, Some(2)]);
    assert_eq!(fixture.stored(&topic), ["0", "1", "2"]);
    fixture.zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn a_dead_letter_that_the_broker_has_skipped_is_sent_again() {
    let fixture = Fixture::start().await;
    let topic = fixture.deployment.add_topic("orders", 2).await;
    let dead_letters = fixture.deployment.add_topic("dlq", 1).await;
    let group = fixture.deployment.add_group(&topic).await;
    for partition in 0..2 {
        let message = Message::new(partition.to_string()).partition(partition);
        fixture.zms.send(topic.as_str(), message).await.unwrap();
    }
    fixture.cluster.broker(0).reject_next_write(dead_letters.as_str());
    let both = std::sync::Barrier::new(2);
    let reject = move |_: Delivery| {
        both.wait();
        Outcome::DeadLetter("invalid".to_owned())
    };
    let policy = RetryPolicy::default().dead_letter_topic(dead_letters.as_str());
    let subscriber = fixture.zms.subscribe(group.as_str()).workers(2).retry(policy);
    let subscription = subscriber.handle_blocking(reject).await.unwrap();
    eventually("both are dead letters", || subscription.inspect().counts.dead_lettered == 2).await;
    let mut stored = fixture.stored(&dead_letters);
    stored.sort();
    assert_eq!(stored, ["0", "1"]);
    assert_eq!(subscription.inspect().counts.dead_letter_failures, 1);
    fixture.zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn nothing_is_inferred_beyond_the_expiration_that_zmsctl_has_recorded() {
    let fixture = Fixture::with_expiration("60000").await;
    let operator = Operator { registry: fixture.deployment.connect_string().to_owned() };
    block_in_place(|| {
        let remedy = format!("cluster set a --bootstrap {}", fixture.cluster.bootstrap());
        assert!(operator.run_line("doctor").stdout.contains("forgets idle producers after 60s"));
        operator.run_line(&remedy).expect(0);
        assert!(!operator.run_line("doctor").stdout.contains("forgets idle producers"));
    });
    let topic = fixture.deployment.add_topic("orders", 1).await;
    let now_ms = rdkafka::util::current_time_millis();
    fixture.zms.send(topic.as_str(), Message::new("0").timestamp_ms(now_ms - 120_000)).await.unwrap();
    let other = fixture.deployment.open("other").await;
    other.send(topic.as_str(), Message::new("x")).await.unwrap();
    fixture.cluster.broker(0).reject_next_write(topic.as_str());
    let results = fixture.zms.send_batch(topic.as_str(), ["1", "2"].map(Message::new).to_vec()).await;
    assert_eq!(fixture.stored(&topic), ["0", "x", "2"]);
    assert_eq!(results[0].as_ref().unwrap_err().outcome(), SendOutcome::Unknown);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn nothing_is_inferred_for_a_dead_letter_or_a_retry() {
    let fixture = Fixture::start().await;
    let topic = fixture.deployment.add_topic("orders", 1).await;
    fixture.zms.send(topic.as_str(), Message::new("0")).await.unwrap();
    for header in ["__zms.dlq.error", "__zms.retry.due"] {
        fixture.cluster.broker(0).store_and_fail_next_write(topic.as_str());
        let results =
            fixture.zms.send_batch(topic.as_str(), vec![Message::new("x").header(header, "1"); 2]).await;
        assert_eq!(results[0].as_ref().unwrap_err().outcome(), SendOutcome::Unknown);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn a_stored_message_whose_retry_comes_too_late_is_unknown() {
    let fixture = Fixture::start().await;
    let topic = fixture.deployment.add_topic("orders", 1).await;
    let options = ProducerOptions::new()
        .property("retry.backoff.ms", "300000")
        .property("retry.backoff.max.ms", "300000");
    let zms = fixture.deployment.builder("patient").producer(options).connect().await.unwrap();
    zms.send(topic.as_str(), Message::new("0")).await.unwrap();
    fixture.cluster.broker(0).store_and_fail_next_write(topic.as_str());
    let error = zms.send(topic.as_str(), Message::new("1")).await.unwrap_err();
    assert_eq!(fixture.stored(&topic), ["0", "1"]);
    assert_eq!(error.outcome(), SendOutcome::Unknown);
}
