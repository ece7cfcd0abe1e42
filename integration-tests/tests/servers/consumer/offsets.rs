//! Start offsets, commits and lag when the topic or the group's offsets change outside the consumer.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rdkafka::{Offset, TopicPartitionList};
use tokio::task::block_in_place;
use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment};
use zms_integration_tests::kafka::client;
use zms_integration_tests::recorder::Recorder;
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::{GroupName, Subscription, TopicName, Zms};
use zms_sdk::{Subscriber, consumer::ConsumeFrom};

/// A topic with one group. Records are numbers, produced by plain librdkafka clients.
struct Fixture {
    deployment: Deployment,
    kafka: KafkaCluster,
    topic: TopicName,
    group: GroupName,
    zms: Zms,
    handled: Recorder,
    /// The number of calls that `expect` has checked.
    checked: AtomicUsize,
}

impl Fixture {
    async fn shared(partitions: i32) -> Self {
        Self::on(Deployment::shared().await, partitions).await
    }

    async fn on(deployment: Deployment, partitions: i32) -> Self {
        let topic = deployment.add_topic("offsets", partitions).await;
        let group = deployment.add_group(&topic).await;
        let (kafka, zms) = (deployment.clusters()[0].1.clone(), deployment.open("service").await);
        Self { deployment, kafka, topic, group, zms, handled: Recorder::new(), checked: AtomicUsize::new(0) }
    }

    fn subscriber(&self, from: ConsumeFrom) -> Subscriber {
        self.zms.subscribe(self.group.as_str()).consume_from(from)
    }

    async fn start(&self, subscriber: Subscriber) -> Subscription {
        let sub = self.handled.join(subscriber.commit_interval(Duration::from_millis(100))).await;
        eventually("the start offsets are committed", || {
            sub.inspect().partitions.iter().all(|partition| partition.committed.is_some())
        })
        .await;
        sub
    }

    /// Asserts that exactly these records were handled since the last call, in order.
    async fn expect(&self, numbers: Range<usize>) {
        let last = numbers.end - 1;
        let unchecked = || self.handled.numbers().split_off(self.checked.load(SeqCst));
        eventually("the last record is handled", || unchecked().contains(&last)).await;
        assert_eq!(unchecked(), numbers.clone().collect::<Vec<_>>());
        self.checked.fetch_add(numbers.len(), SeqCst);
    }

    fn produce(&self, partition: i32, numbers: Range<u32>) {
        self.produce_with(&client(&self.kafka).create().unwrap(), partition, numbers);
    }

    fn produce_with(&self, producer: &BaseProducer, partition: i32, numbers: Range<u32>) {
        for number in numbers {
            let payload = number.to_string();
            let record = BaseRecord::<(), _>::to(self.topic.as_str()).partition(partition);
            producer.send(record.payload(&payload)).unwrap();
        }
        block_in_place(|| producer.flush(TIMEOUT)).unwrap();
    }

    fn recreate_topic(&self) {
        block_in_place(|| {
            self.kafka.delete_topic(self.topic.as_str()).unwrap();
            self.kafka.create_topic(self.topic.as_str(), 1).unwrap();
        });
    }

    async fn delete_records(&self, below: i64) {
        self.admin().delete_records(&self.partition_zero(below), &AdminOptions::new()).await.unwrap();
    }

    fn admin(&self) -> AdminClient<DefaultClientContext> {
        client(&self.kafka).create().unwrap()
    }

    fn client(&self, group: &str) -> BaseConsumer {
        client(&self.kafka).set("group.id", group).create().unwrap()
    }

    fn partition_zero(&self, offset: i64) -> TopicPartitionList {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(self.topic.as_str(), 0, Offset::Offset(offset)).unwrap();
        list
    }

    async fn commit(&self, group: &str, offsets: &TopicPartitionList) {
        let client = self.client(group);
        eventually("the coordinator accepts the commit", || {
            block_in_place(|| client.commit(offsets, CommitMode::Sync)).is_ok()
        })
        .await;
    }

    fn committed(&self, group: &str) -> TopicPartitionList {
        block_in_place(|| self.client(group).committed_offsets(self.partition_zero(0), TIMEOUT)).unwrap()
    }

    fn committed_offset(&self, group: &str) -> Offset {
        self.committed(group).elements()[0].offset()
    }

    async fn close(self) {
        self.zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_added_while_the_group_is_stopped_starts_at_its_beginning() {
    let test = Fixture::shared(1).await;
    test.produce(0, 100..103);
    let sub = test.start(test.subscriber(ConsumeFrom::Latest)).await;
    assert_eq!(sub.inspect().counts.passed_over_at_start, 3);
    sub.shutdown(TIMEOUT).await.unwrap();
    let (admin, two) = (test.admin(), NewPartitions::new(test.topic.as_str(), 2));
    admin.create_partitions([&two], &AdminOptions::new()).await.unwrap().remove(0).unwrap();
    eventually("the new partition has a leader", || {
        test.admin().inner().fetch_watermarks(test.topic.as_str(), 1, Duration::from_secs(1)).is_ok()
    })
    .await;
    test.produce(1, 0..5);

    let _sub = test.start(test.subscriber(ConsumeFrom::Latest)).await;
    test.produce(1, 5..6);
    test.expect(0..6).await;
    test.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test long"]
async fn the_offsets_of_an_idle_broadcast_instance_do_not_expire() {
    let kafka = KafkaCluster::builder()
        .property("offsets.retention.minutes", "1")
        .property("offsets.retention.check.interval.ms", "1000");
    let (shared, kafka) = block_in_place(|| (Shared::get(), kafka.start().unwrap()));
    let test = Fixture::on(Deployment::on(shared.zookeeper(), &[("a", &kafka)]).await, 1).await;
    let instance = || test.subscriber(ConsumeFrom::Latest).broadcast().instance_id("one");
    let sub = test.start(instance()).await;
    // Committed after the instance's offset, so it expires later unless that is committed again.
    test.commit("control", &test.partition_zero(0)).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    eventually("an offset expires", || test.committed_offset("control") == Offset::Invalid).await;
    assert_eq!(test.committed_offset(&format!("{}.one", test.group)), Offset::Offset(0));
    sub.shutdown(TIMEOUT).await.unwrap();

    test.produce(0, 0..5);
    let _sub = test.start(instance()).await;
    test.expect(0..5).await;
    test.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_committed_offset_beyond_the_log_end_is_reset_to_the_log_start() {
    let test = Fixture::shared(1).await;
    test.produce(0, 0..10);
    test.commit(test.group.as_str(), &test.partition_zero(1000)).await;
    let sub = test.start(test.subscriber(ConsumeFrom::Earliest)).await;
    test.produce(0, 10..11);
    test.expect(0..11).await;
    assert_eq!(sub.inspect().counts.offset_resets, 1);
    test.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_recreated_under_a_running_consumer_is_read_from_its_beginning() {
    let test = Fixture::shared(1).await;
    let sub = test.start(test.subscriber(ConsumeFrom::Latest)).await;
    test.produce(0, 100..105);
    test.expect(100..105).await;
    test.recreate_topic();
    test.produce(0, 0..11);
    test.expect(0..11).await;
    assert_eq!(sub.inspect().counts.offset_resets, 1);
    test.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_recreated_under_a_paused_broadcast_instance_is_read_from_its_beginning() {
    let test = Fixture::shared(1).await;
    let sub = test.start(test.subscriber(ConsumeFrom::Latest).broadcast()).await;
    test.produce(0, 100..105);
    test.expect(100..105).await;
    sub.pause();
    eventually("the partition is paused", || sub.inspect().partitions[0].paused.is_some()).await;
    test.produce(0, 105..107);
    eventually("two records wait", || sub.inspect().partitions[0].lag() == Some(2)).await;
    // The client stops fetching a partition that has been paused for two seconds. That cannot be observed.
    tokio::time::sleep(Duration::from_secs(3)).await;
    test.recreate_topic();
    test.produce(0, 0..11);
    sub.resume();
    test.expect(0..11).await;
    assert_eq!(sub.inspect().counts.passed_over_truncated, 2);
    test.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_recreated_while_the_group_is_stopped_is_read_from_its_beginning() {
    let test = Fixture::shared(1).await;
    let group = test.group.as_str();
    test.produce(0, 100..105);
    let sub = test.start(test.subscriber(ConsumeFrom::Earliest)).await;
    test.expect(100..105).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    let stale = test.committed(group);
    test.recreate_topic();
    test.produce(0, 0..11);
    eventually("Kafka deletes the offsets", || test.committed_offset(group) == Offset::Invalid).await;
    let sub = test.start(test.subscriber(ConsumeFrom::Earliest)).await;
    test.expect(0..11).await;
    sub.shutdown(TIMEOUT).await.unwrap();

    // A member's last commit can reach the broker after the topic was recreated.
    test.commit(group, &stale).await;
    let sub = test.start(test.subscriber(ConsumeFrom::Latest)).await;
    test.expect(0..11).await;
    assert_eq!(sub.inspect().counts.offset_resets, 1);
    test.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_deleted_above_the_committed_offset_are_counted() {
    let test = Fixture::shared(1).await;
    test.produce(0, 0..10);
    test.commit(test.group.as_str(), &test.partition_zero(2)).await;
    test.delete_records(6).await;
    let sub = test.start(test.subscriber(ConsumeFrom::Latest)).await;
    test.expect(6..10).await;
    assert_eq!(sub.inspect().counts.passed_over_retention, 4);
    test.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_reaches_zero_behind_transaction_markers_and_aborted_records() {
    let test = Fixture::shared(1).await;
    let sub = test.start(test.subscriber(ConsumeFrom::Earliest)).await;
    let producer: BaseProducer =
        client(&test.kafka).set("transactional.id", test.topic.as_str()).create().unwrap();
    block_in_place(|| {
        producer.init_transactions(TIMEOUT).unwrap();
        producer.begin_transaction().unwrap();
        test.produce_with(&producer, 0, 0..3);
        producer.commit_transaction(TIMEOUT).unwrap();
        producer.begin_transaction().unwrap();
        test.produce_with(&producer, 0, 100..110);
    });
    let is_at = |committed, lag| {
        let partition = sub.inspect().partitions.remove(0);
        (partition.committed, partition.lag()) == (Some(committed), Some(lag))
    };
    eventually("the offset stops at the open transaction", || is_at(4, 10)).await;
    block_in_place(|| producer.abort_transaction(TIMEOUT)).unwrap();
    eventually("the lag is 0", || is_at(15, 0)).await;
    assert_eq!(test.committed_offset(test.group.as_str()), Offset::Offset(15));
    test.produce(0, 3..4);
    test.expect(0..4).await;
    assert_eq!(sub.inspect().counts.offset_resets, 0);
    test.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reverted_manual_switch_drains_the_other_cluster() {
    let test = Fixture::shared(1).await;
    let sub = test.start(test.subscriber(ConsumeFrom::Latest)).await;
    test.produce_with(&client(&test.deployment.clusters()[1].1).create().unwrap(), 0, 0..5);
    test.deployment.set_group_cluster(&test.group, "b").await;
    eventually("the member has the route", || sub.inspect().route.as_str() == "b").await;
    test.deployment.set_group_cluster(&test.group, "a").await;
    test.expect(0..5).await;
    test.produce(0, 5..8);
    test.expect(5..8).await;
    assert_eq!(sub.inspect().counts.forced_switches, 0);
    test.close().await;
}
