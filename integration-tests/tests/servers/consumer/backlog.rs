//! Consumers with default settings work off backlogs that exceed their buffers.

use std::{cell::Cell, time::Duration};

use zms_integration_tests::{
    backlog_group::{BacklogGroup, MemberProgram},
    deployment::{CLOSE_TIMEOUT, Deployment},
    kafka::{Backlog, PlainRecord, write_records},
    migration::in_process::{cluster, migrator, run_to_end},
    proxy::ApiKey,
    recorder::Recorder,
    resources::HEAVY,
    services::{KafkaCluster, Shared},
    shape::{Compression, Shape},
    wait::{await_that, block_on, eventually, eventually_drained},
};
use zms_sdk::{
    GroupName, Message, TopicName,
    migration::{MigrationOptions, MigrationOutcome},
};

const WIDE: Shape = Shape {
    round_trip: Duration::from_millis(20),
    partitions: 200,
    replicas: 1,
    compression: Compression::Zstd,
    handler_time: Duration::from_millis(1),
};

/// The default of `max_buffered_bytes`.
const BUFFER_BYTES: u64 = 64 << 20;

/// A topic with a backlog on the cluster `a`, and a group.
struct Site {
    source: KafkaCluster,
    deployment: Deployment,
    topic: TopicName,
    group: GroupName,
    stored_bytes: u64,
}

impl Site {
    fn new(clusters: &[(&str, &KafkaCluster)], backlog: &Backlog) -> Self {
        let source = clusters[0].1.clone();
        let deployment = block_on(Deployment::on(Shared::get().zookeeper(), clusters));
        let topic = block_on(deployment.add_topic("backlog", backlog.partitions));
        let group = block_on(deployment.add_group(&topic));
        let stored_bytes = backlog.fill(&source, topic.as_str());
        Self { source, deployment, topic, group, stored_bytes }
    }

    fn start(&self, program: &MemberProgram, shape: &Shape) -> BacklogGroup {
        program.start(self.deployment.connect_string(), self.group.as_str(), shape.handler_time)
    }

    /// `revoked` is the most that revocations can have discarded, in bytes.
    fn assert_fetched_once(&self, revoked: u64) {
        let fetched = self.source.traffic().of(ApiKey::FETCH).response_bytes;
        println!("{fetched} bytes were fetched for a backlog of {}", self.stored_bytes);
        assert!(fetched <= self.stored_bytes / 5 * 6 + revoked);
    }
}

#[test]
fn a_wide_backlog_is_handled_once_while_members_join_and_the_topic_migrates() {
    let program = MemberProgram::of_this_test();
    let _heavy = HEAVY.blocking_lock();
    let shape = Shape { compression: Compression::None, ..WIDE };
    let backlog = Backlog::new(&shape, 3000);
    let site = Site::new(&[("a", &shape.cluster().start().unwrap()), ("b", Shared::get().b())], &backlog);
    let mut members = site.start(&program, &shape);
    let total = block_on(async {
        members.await_handled(20_000).await;
        (0..3).for_each(|_| members.add_member());
        let zms = site.deployment.open("producer").await;
        let next = Cell::new(backlog.messages_each);
        let send_to_each = async || {
            let payload = Backlog::numbered(next.replace(next.get() + 1), 0);
            let messages = (0..shape.partitions).map(|it| Message::new(payload.clone()).partition(it));
            assert!(zms.send_batch(site.topic.as_str(), messages.collect()).await.iter().all(Result::is_ok));
        };
        send_to_each().await;
        let migration = migrator(&site.deployment).start(&site.topic, MigrationOptions::to(cluster("b")));
        let migration = tokio::spawn(run_to_end(migration));
        for tenths in 1..=10 {
            members.await_handled(backlog.messages() / 10 * tenths).await;
            send_to_each().await;
        }
        assert_eq!(migration.await.unwrap().ending, MigrationOutcome::Moved(cluster("b")));
        send_to_each().await;
        zms.close(CLOSE_TIMEOUT).await.unwrap();
        Backlog { messages_each: next.get(), ..backlog }.messages()
    });
    block_on(members.await_handled(total));
    assert_eq!(members.finish(), total);
    // The members may join in one rebalance or in three. Each takes its share of the others' full buffers.
    site.assert_fetched_once((1..=3).map(|others| others * BUFFER_BYTES / (others + 1)).sum());
}

#[test]
#[ignore = "slow: ./dev test long"]
fn compressed_backlogs_of_up_to_200_partitions_are_fetched_once_and_in_turns() {
    /// The messages in the longest turn. A reader is kept up to twice the planned twelve batches.
    const TURN: u64 = 24 * 64;
    let program = MemberProgram::of_this_test();
    let _heavy = HEAVY.blocking_lock();
    for (partitions, messages_each) in [(20, 12_000), (200, 2200)] {
        let shape = Shape { partitions, ..WIDE };
        let backlog = Backlog::new(&shape, messages_each);
        let site = Site::new(&[("a", &shape.cluster().start().unwrap())], &backlog);
        let mut members = site.start(&program, &shape);
        block_on(members.await_handled(TURN * u64::from(partitions.unsigned_abs())));
        assert_eq!(members.partitions_served(), usize::try_from(partitions).unwrap());
        block_on(members.await_handled(backlog.messages()));
        site.assert_fetched_once(0);
        assert_eq!(members.finish(), backlog.messages());
    }
}

/// Each partition has less than one turn, and the empty fetch responses outweigh so small a backlog. The test
/// can therefore show neither the turns nor the fetched bytes.
#[test]
#[ignore = "slow: ./dev test long"]
fn a_compressed_backlog_of_2000_partitions_stays_in_order_and_within_its_memory() {
    let program = MemberProgram::of_this_test();
    let _heavy = HEAVY.blocking_lock();
    let shape = Shape { partitions: 2000, ..WIDE };
    let backlog = Backlog::new(&shape, 150);
    let site = Site::new(&[("a", &shape.cluster().start().unwrap())], &backlog);
    let mut members = site.start(&program, &shape);
    block_on(members.await_handled(backlog.messages()));
    assert_eq!(members.finish(), backlog.messages());
}

#[test]
#[ignore = "slow: ./dev test long"]
fn a_backlog_continues_on_other_replicas_when_a_broker_stops() {
    let program = MemberProgram::of_this_test();
    let _heavy = HEAVY.blocking_lock();
    let shape = Shape { partitions: 60, replicas: 3, ..WIDE };
    let backlog = Backlog::new(&shape, 4000);
    let site = Site::new(&[("a", &shape.cluster().start().unwrap())], &backlog);
    let mut members = site.start(&program, &shape);
    block_on(members.await_handled(20_000));
    site.source.broker(2).kill();
    block_on(members.await_handled(backlog.messages()));
    assert_eq!(members.finish(), backlog.messages());
}

#[test]
fn stuck_partitions_give_up_their_large_batches_to_the_others_and_lose_nothing() {
    const STUCK: i32 = 6;
    let backlog = Backlog { batch_size: 900_000, ..Backlog::new(&Shape { partitions: 8, ..WIDE }, 2000) };
    let site = Site::new(&[("a", Shared::get().a())], &backlog);
    block_on(async {
        let zms = site.deployment.open("service").await;
        let handled = Recorder::new();
        (0..STUCK).for_each(|partition| handled.hold(partition, 0));
        let subscriber = zms.subscribe(site.group.as_str()).workers(8).max_buffered_bytes(4 << 20);
        let _subscription = handled.attach(subscriber).await;
        eventually("the others finish", || (STUCK..8).all(|it| handled.started(it).len() == 2000)).await;
        handled.release_all();
        eventually_drained("all finish", || backlog.messages().saturating_sub(handled.count() as u64)).await;
        zms.close(CLOSE_TIMEOUT).await.unwrap();
        assert!((0..8).all(|partition| handled.started(partition).into_iter().eq(0..2000)));
    });
}

#[test]
fn a_batch_that_expands_too_far_names_the_setting_that_admits_it() {
    const SETTING: &str = "receive.message.max.bytes";
    let backlog = Backlog { batch_size: 4_000_000, ..Backlog::new(&Shape { partitions: 1, ..WIDE }, 3000) };
    let site = Site::new(&[("a", Shared::get().a())], &backlog);
    block_on(async {
        let zms = site.deployment.open("service").await;
        let handled = Recorder::new();
        let subscribe = |limit| handled.attach(zms.subscribe(site.group.as_str()).property(SETTING, limit));
        let limited = subscribe("1100000").await;
        eventually("the health names the setting", || format!("{:?}", limited.health()).contains(SETTING))
            .await;
        limited.shutdown(CLOSE_TIMEOUT).await.unwrap();
        let _raised = subscribe("10000000").await;
        handled.at_least(3000).await;
        zms.close(CLOSE_TIMEOUT).await.unwrap();
    });
}

#[test]
fn a_live_partition_goes_on_beside_a_stuck_one_whose_batches_exceed_the_budget() {
    const STUCK: i32 = 0;
    const LIVE: i32 = 1;
    const BURST: usize = 5000;
    // One batch expands to over twice the half of the buffer that is for prefetched records.
    let shape = Shape { partitions: 1, ..WIDE };
    let backlog = Backlog { batch_size: 5_000_000, ..Backlog::new(&shape, 12_000) };
    let source = Shared::get().a();
    let deployment = block_on(Deployment::on(Shared::get().zookeeper(), &[("a", source)]));
    let topic = block_on(deployment.add_topic("backlog", 2));
    let group = block_on(deployment.add_group(&topic));
    let padded = |count| vec![PlainRecord::text("key", &"x".repeat(1000)); count];
    backlog.fill(source, topic.as_str());
    let zms = block_on(deployment.open("service"));
    let handled = Recorder::new();
    handled.hold(STUCK, 0);
    let _subscription =
        block_on(handled.attach(zms.subscribe(group.as_str()).workers(2).max_buffered_bytes(4 << 20)));
    await_that("the backlog has been fetched", || handled.started(STUCK) == [0]);
    let mut sent = 0;
    for count in [1, BURST, 1] {
        write_records(source, topic.as_str(), LIVE, &padded(count));
        sent += count;
        await_that("the live partition has caught up", || handled.started(LIVE).len() == sent);
    }
    handled.release_all();
    await_that("the backlog is handled", || handled.started(STUCK).len() >= 12_000);
    block_on(zms.close(CLOSE_TIMEOUT)).unwrap();
    assert!(handled.started(STUCK).into_iter().eq(0..12_000));
}
