//! The lag and the health of partitions that do not advance.

use std::time::Duration;

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    kafka::{PlainRecord, client, write_records},
    recorder::Recorder,
    services::{KafkaCluster, Quota, Shared},
    wait::{TIMEOUT, await_some, await_that, block_on},
};
use zms_sdk::{
    RetryPolicy, Subscriber, Subscription, Zms,
    status::{Cause, Health, PartitionView},
};

struct Site {
    cluster: &'static KafkaCluster,
    topic: String,
    group: String,
    zms: Zms,
}

impl Site {
    fn new(partitions: i32) -> Self {
        let cluster = Shared::get().a();
        let deployment = block_on(Deployment::on(Shared::get().zookeeper(), &[("a", cluster)]));
        let topic = block_on(deployment.add_topic("standstill", partitions));
        let group = block_on(deployment.add_group(&topic)).to_string();
        let zms = block_on(deployment.open(topic.as_str()));
        Self { cluster, topic: topic.to_string(), group, zms }
    }

    fn subscriber(&self) -> Subscriber {
        self.zms
            .subscribe(&self.group)
            .workers(4)
            .max_buffered_bytes(2 << 20)
            .stuck_after(Duration::from_secs(5))
    }

    fn write(&self, partition: i32, count: usize) {
        write_records(
            self.cluster,
            &self.topic,
            partition,
            &vec![PlainRecord::text("k", &"x".repeat(1000)); count],
        );
    }
}

/// Returns the partitions that the health names for a reason with these words.
pub(super) fn standing_still(subscription: &Subscription, words: &str) -> Vec<i32> {
    let Health::Degraded { causes } = subscription.health() else { return Vec::new() };
    let named = |cause| match cause {
        Cause::NoProgress { partitions, reason, .. } if reason.contains(words) => partitions,
        _ => Vec::new(),
    };
    causes.into_iter().flat_map(named).collect()
}

#[test]
fn the_lag_of_blocked_and_paused_partitions_follows_their_logs() {
    let site = Site::new(2);
    let failing =
        site.subscriber().retry(RetryPolicy::new().attempts(1)).handle_blocking(|_| Err::<(), _>("bad"));
    let subscription = block_on(async { failing.await.unwrap() });
    block_on(subscription.ready()).unwrap();
    subscription.pause_partitions(&[1]);
    for round in 1..=2 {
        (0..2).for_each(|partition| site.write(partition, 4000));
        let lags = || subscription.inspect().partitions.iter().map(PartitionView::lag).collect::<Vec<_>>();
        await_that("the lag is current", || lags() == [Some(round * 4000); 2]);
    }
    let prefetched = subscription.inspect().prefetched_bytes;
    assert!((1..=1 << 20).contains(&prefetched), "{prefetched}");
    block_on(site.zms.close(CLOSE_TIMEOUT)).unwrap();
}

#[test]
fn the_health_says_why_a_partition_with_records_stands_still() {
    const RETRIED: i32 = 0;
    const IN_TRANSACTION: i32 = 1;
    const PAUSED: i32 = 2;
    const EMPTY: i32 = 3;
    let site = Site::new(EMPTY + 1);
    let producer: BaseProducer = client(site.cluster).set("transactional.id", &site.topic).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    producer.send(BaseRecord::to(&site.topic).partition(IN_TRANSACTION).key("k").payload("v")).unwrap();
    producer.flush(TIMEOUT).unwrap();
    let (repaired, is_repaired) = tokio::sync::watch::channel(false);
    let patient =
        RetryPolicy::new().attempts(1000).backoff(Duration::from_millis(200), Duration::from_millis(200));
    let subscription = block_on(site.subscriber().retry(patient).handle_blocking(move |delivery| {
        let fails = delivery.partition() == RETRIED && !*is_repaired.borrow();
        if fails { Err("the database is down") } else { Ok(()) }
    }))
    .unwrap();
    block_on(subscription.ready()).unwrap();
    subscription.pause_partitions(&[PAUSED]);
    site.write(PAUSED, 1);
    site.write(RETRIED, 1);

    let retried = || standing_still(&subscription, "offset 0 is being retried");
    await_that("the retry is reported", || retried() == [RETRIED]);
    await_that("the transaction is reported", || {
        standing_still(&subscription, "transaction") == [IN_TRANSACTION]
    });
    assert_eq!(standing_still(&subscription, "").len(), 2, "{:?}", subscription.health());

    repaired.send_replace(true);
    producer.abort_transaction(TIMEOUT).unwrap();
    await_that("the subscription has recovered", || subscription.health() == Health::Healthy);
    block_on(site.zms.close(CLOSE_TIMEOUT)).unwrap();
}

#[test]
#[ignore = "slow: ./dev test long"]
fn a_quota_that_stops_a_partition_is_called_a_quota() {
    let site = Site::new(1);
    site.cluster.set_quota(&site.topic, Quota::ConsumerByteRate(5000)).unwrap();
    site.write(0, 2000);
    let subscription = block_on(Recorder::new().attach(site.subscriber()));
    let health = await_some("the partition stands still", || {
        (standing_still(&subscription, "") == [0]).then(|| subscription.health())
    });
    assert_eq!(standing_still(&subscription, "quota"), [0], "{health:?}");
}

#[test]
#[ignore = "slow: ./dev test long"]
fn an_idle_partition_whose_leader_is_silent_or_missing_is_not_healthy() {
    let cluster = KafkaCluster::builder().brokers(2).proxied().start().unwrap();
    cluster.create_topic_on("__consumer_offsets", &[&[1][..]; 4], &[("min.insync.replicas", "1")]).unwrap();
    cluster.create_topic_on("orders", &[&[1], &[2]], &[("min.insync.replicas", "1")]).unwrap();
    let deployment = block_on(Deployment::on(Shared::get().zookeeper(), &[("a", &cluster)]));
    let (topic, home) = ("orders".parse().unwrap(), "a".parse().unwrap());
    block_on(deployment.admin().add_topic(&topic, zms_sdk::admin::Format::Json, &home, |_| ())).unwrap();
    let (group, zms) = (block_on(deployment.add_group(&topic)), block_on(deployment.open("service")));
    let subscriber = zms.subscribe(group.as_str()).stuck_after(Duration::from_secs(5));
    let subscription = block_on(Recorder::new().join(subscriber));

    let leader = cluster.broker(1);
    leader.proxy().unwrap().hang().unwrap();
    await_that("the silence is reported", || standing_still(&subscription, "does not respond") == [1]);
    leader.proxy().unwrap().restore().unwrap();
    leader.stop().unwrap();
    await_that("the missing leader is reported", || standing_still(&subscription, "no leader") == [1]);
    leader.restart().unwrap();
    await_that("the subscription has recovered", || subscription.health() == Health::Healthy);
    block_on(zms.close(CLOSE_TIMEOUT)).unwrap();
}
