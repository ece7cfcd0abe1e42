//! Logs with offset gaps from transactions, recreated topics and retention.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    recorder::Recorder,
    wait::{eventually, within},
};
use zms_sdk::{Delivery, GroupName, Message, Subscription, TopicName, Zms};
use zms_sdk::{consumer::Ordering, status::State};

const TRANSACTION_SIZE: i64 = 10;

async fn subscribe(seen: &Recorder, zms: &Zms, group: &GroupName) -> Subscription {
    let subscriber = zms.subscribe(group.as_str()).workers(8).ordering(Ordering::Key);
    seen.join(subscriber.commit_interval(Duration::from_millis(100))).await
}

/// Returns how often a call for each payload has returned.
fn times(seen: &Recorder) -> BTreeMap<String, usize> {
    let mut times = BTreeMap::new();
    for delivery in seen.finished() {
        *times.entry(String::from_utf8(delivery.payload().unwrap().to_vec()).unwrap()).or_default() += 1;
    }
    times
}

fn committed(sub: &Subscription) -> Option<i64> {
    sub.inspect().partitions.first()?.committed
}

async fn setup() -> (Deployment, TopicName, GroupName, Zms) {
    let deployment = Deployment::shared().await;
    let topic = deployment.add_topic("log", 1).await;
    let group = deployment.add_group(&topic).await;
    let zms = deployment.open("service").await;
    (deployment, topic, group, zms)
}

async fn send(zms: &Zms, topic: &TopicName, prefix: &str, count: usize) {
    for number in 0..count {
        let message = Message::new(format!("{prefix}-{number}")).key(format!("key-{}", number % 4));
        zms.send(topic.as_str(), message).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_catches_up_with_a_log_that_ends_in_an_aborted_transaction() {
    let (deployment, topic, group, zms) = setup().await;
    let (bootstrap, to) = (deployment.clusters()[0].1.bootstrap(), topic.clone());
    tokio::task::spawn_blocking(move || transactions(&bootstrap, to.as_str(), &[true, false])).await.unwrap();
    let seen = Recorder::new();
    within("the member has caught up", subscribe(&seen, &zms, &group).await.caught_up()).await.unwrap();
    assert_eq!(seen.finished().len(), usize::try_from(TRANSACTION_SIZE).unwrap());
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_passes_transaction_gaps_but_not_unfinished_messages() {
    let (deployment, topic, group, zms) = setup().await;
    let bootstrap = deployment.clusters()[0].1.bootstrap();
    let (to, commits) = (topic.clone(), [true, false, true, false, false, true]);
    tokio::task::spawn_blocking(move || transactions(&bootstrap, to.as_str(), &commits)).await.unwrap();

    let seen = Recorder::new();
    // The second message of the second committed transaction. Each transaction's marker takes one offset.
    let stuck = 2 * (TRANSACTION_SIZE + 1) + 1;
    seen.hold(0, stuck);
    let sub = subscribe(&seen, &zms, &group).await;
    // Later messages with the same key wait too.
    let waiting = (0..3 * TRANSACTION_SIZE)
        .filter(|n| *n > TRANSACTION_SIZE && n % 4 == (TRANSACTION_SIZE + 1) % 4)
        .count();
    let valid = usize::try_from(3 * TRANSACTION_SIZE).unwrap();
    eventually("all but one key is handled", || seen.finished().len() == valid - waiting).await;
    let behind = stuck - 1;
    eventually("the commit passes gaps and stops at the stuck message", || {
        committed(&sub).is_some_and(|offset| offset > behind)
    })
    .await;
    sub.shutdown(Duration::from_secs(10)).await.unwrap_err();
    // The shutdown may complete after its deadline, and until then the stuck handler could still finish.
    eventually("the subscription is closed", || sub.inspect().state == State::Closed).await;

    seen.release_all();
    let sub = subscribe(&seen, &zms, &group).await;
    eventually("the rest is handled", || times(&seen).len() == valid).await;
    let last = 5 * (TRANSACTION_SIZE + 1) + TRANSACTION_SIZE - 1;
    eventually("the commit passes the last message", || committed(&sub) >= Some(last + 1)).await;
    send(&zms, &topic, "plain", 5).await;
    eventually("messages after a gap are handled", || times(&seen).len() == valid + 5).await;
    let offset = last + 2 + 5;
    eventually("the messages are committed", || committed(&sub) == Some(offset)).await;
    let twice: Vec<_> = times(&seen).into_iter().filter(|(_, times)| *times > 1).collect();
    assert!(twice.is_empty(), "no message completed twice: {twice:?}");
    assert_eq!(sub.inspect().counts.rewinds, 0);
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

/// Produces one transaction per element of `commits`, and aborts it if that is `false`. Committed messages are
/// numbered.
fn transactions(bootstrap: &str, topic: &str, commits: &[bool]) {
    let timeout = Duration::from_secs(60);
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("transactional.id", topic).set("log_level", "0");
    let producer: BaseProducer = config.create().unwrap();
    producer.init_transactions(timeout).unwrap();
    let mut number = 0;
    for valid in commits {
        producer.begin_transaction().unwrap();
        for index in 0..TRANSACTION_SIZE {
            let (payload, key) = if *valid {
                (format!("valid-{number}"), format!("key-{}", number % 4))
            } else {
                (format!("aborted-{index}"), format!("key-{}", index % 4))
            };
            producer
                .send(BaseRecord::to(topic).key(&key).payload(&payload))
                .map_err(|(error, _)| error)
                .unwrap();
            number += i64::from(*valid);
        }
        producer.flush(timeout).unwrap();
        if *valid {
            producer.commit_transaction(timeout).unwrap();
        } else {
            producer.abort_transaction(timeout).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recreated_topic_is_consumed_from_its_start() {
    let (deployment, topic, group, zms) = setup().await;
    let seen = Recorder::new();
    let sub = subscribe(&seen, &zms, &group).await;
    // Each new log ends below the previous committed offset.
    for (round, count) in [100, 50, 10].into_iter().enumerate() {
        if round > 0 {
            let (cluster, name) = (deployment.clusters()[0].1.clone(), topic.to_string());
            tokio::task::spawn_blocking(move || {
                cluster.delete_topic(&name).unwrap();
                cluster.create_topic(&name, 1).unwrap();
            })
            .await
            .unwrap();
        }
        let before = times(&seen).len();
        send(&zms, &topic, &format!("round-{round}"), count).await;
        eventually("all of the log is handled", || times(&seen).len() == before + count).await;
        let end = i64::try_from(count).unwrap();
        eventually("the messages are committed", || committed(&sub) == Some(end)).await;
    }
    println!("{} calls for 160 messages; {:?}", seen.count(), sub.inspect().counts);
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn consumer_overtaken_by_retention_continues_at_the_log_start() {
    let (deployment, topic, group, zms) = setup().await;
    // Far more than the client prefetches, so that the end of the log is not in memory when its start is deleted.
    let padding = "x".repeat(256 << 10);
    for number in 0..MESSAGES {
        let message = Message::new(format!("large-{number}-{padding}")).key("key");
        zms.send(topic.as_str(), message).await.unwrap();
    }
    let seen = Recorder::new();
    seen.hold(0, 0);
    let sub = subscribe(&seen, &zms, &group).await;
    eventually("the first message is being handled", || queued(&sub) > 0).await;
    let (bootstrap, name) = (deployment.clusters()[0].1.bootstrap(), topic.to_string());
    tokio::task::spawn_blocking(move || truncate(&bootstrap, &name, LOG_START)).await.unwrap();

    seen.release_all();
    let last = || seen.finished().last().map(Delivery::offset);
    eventually("the end is handled", || last() == Some(MESSAGES - 1)).await;
    let offsets: Vec<i64> = seen.finished().iter().map(Delivery::offset).collect();
    println!("{} of {MESSAGES} were in memory", offsets.iter().filter(|offset| **offset < LOG_START).count());
    let left: Vec<i64> = offsets.into_iter().filter(|offset| *offset >= LOG_START).collect();
    assert_eq!(left, (LOG_START..MESSAGES).collect::<Vec<_>>());
    eventually("all is committed", || committed(&sub) == Some(MESSAGES)).await;
    let counted = || {
        let counts = sub.inspect().counts;
        counts.handled + counts.passed_over_retention
    };
    eventually("all are counted", || counted() >= MESSAGES.unsigned_abs()).await;
    assert_eq!(counted(), MESSAGES.unsigned_abs());
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

const MESSAGES: i64 = 120;
/// The first offset that retention leaves.
const LOG_START: i64 = 110;

fn queued(sub: &Subscription) -> usize {
    sub.inspect().partitions.iter().map(|partition| partition.queued_messages).sum()
}

/// Deletes the records below `offset`, as retention does.
fn truncate(bootstrap: &str, topic: &str, offset: i64) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("log_level", "0");
    let admin: AdminClient<DefaultClientContext> = config.create().unwrap();
    let mut to = TopicPartitionList::new();
    to.add_partition_offset(topic, 0, Offset::Offset(offset)).unwrap();
    let options = AdminOptions::new().operation_timeout(Some(Duration::from_secs(60)));
    tokio::runtime::Handle::current().block_on(admin.delete_records(&to, &options)).unwrap();
}
