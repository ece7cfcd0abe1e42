//! Consumers on failing brokers.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use tokio::time::timeout;
use zms_integration_tests::{
    recorder::Recorder,
    stall_detector::StallDetector,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    status::{Health, PersistentFailureKind},
    testing::{Api, BrokerError},
};

use super::support::{Kafka, LONG_SESSION, until_committed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_commits_are_retried() {
    let errors = [
        BrokerError::IllegalGeneration,
        BrokerError::RebalanceInProgress,
        BrokerError::CoordinatorLoading,
        BrokerError::UnknownMember,
    ];
    for error in errors {
        let kafka = Kafka::start("a", 1);
        kafka.fill(0, 5);
        let handler = Recorder::new();
        let sub = handler.subscribe(kafka.subscriber());
        until_committed(&kafka, 1, 5).await;
        kafka.mock.fail_requests(Api::OffsetCommit, &[error]);
        kafka.fill(0, 15);
        until_committed(&kafka, 1, 20).await;
        assert_eq!(handler.distinct(), 20, "{error:?}");
        assert!(handler.count() <= 35, "{error:?}: what is handled again is bounded");
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_passes_without_a_restart() {
    let kafka = Kafka::start("a", 2);
    (0..2).for_each(|p| kafka.fill(p, 5));
    let handler = Recorder::new();
    let sub = handler.subscribe(kafka.subscriber());
    until_committed(&kafka, 2, 5).await;
    kafka.mock.all_brokers_down().unwrap();
    eventually("it is noticed", || matches!(sub.health(), Health::Degraded { .. })).await;
    kafka.mock.all_brokers_up().unwrap();
    (0..2).for_each(|p| kafka.fill(p, 5));
    until_committed(&kafka, 2, 10).await;
    assert_eq!(handler.distinct(), 20);
    eventually("it is well again", || sub.health() == Health::Healthy).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_appears_late_is_found() {
    let kafka = Kafka::start("a", 1);
    kafka.fill(0, 3);
    kafka.mock.hide_topic(super::support::TOPIC).unwrap();
    let handler = Recorder::new();
    let subscriber = kafka.subscriber().property("topic.metadata.refresh.interval.ms", "200");
    let sub = handler.subscribe(subscriber);
    eventually("its absence is shown", || sub.inspect().failure.is_some()).await;
    kafka.mock.show_topic(super::support::TOPIC).unwrap();
    eventually("it is handled", || handler.distinct() == 3).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_topic_is_reported_once_and_recovers() {
    let kafka = Kafka::start("a", 1);
    kafka.mock.deny_topic(super::support::TOPIC).unwrap();
    let handler = Recorder::new();
    let subscriber = kafka.subscriber().property("topic.metadata.refresh.interval.ms", "200");
    let sub = handler.subscribe(subscriber);
    let mut failures = sub.failures();
    let denied = timeout(TIMEOUT, failures.next()).await.unwrap().unwrap();
    assert_eq!(denied.kind, PersistentFailureKind::Denied, "{denied:?}");
    assert!(!sub.health().is_ready());
    kafka.mock.show_topic(super::support::TOPIC).unwrap();
    kafka.fill(0, 3);
    eventually("it is handled", || handler.distinct() == 3).await;
    eventually("it is well", || sub.health() == Health::Healthy).await;
    assert_eq!(failures.next().now_or_never(), None, "reported once");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_group_is_reported_once_and_recovers() {
    let kafka = Kafka::start("a", 1);
    kafka.mock.fail_requests(Api::JoinGroup, &[BrokerError::GroupDenied; 100]);
    kafka.fill(0, 3);
    let handler = Recorder::new();
    let sub = handler.subscribe(kafka.subscriber());
    let mut failures = sub.failures();
    let denied = timeout(TIMEOUT, failures.next()).await.unwrap().unwrap();
    assert_eq!(denied.kind, PersistentFailureKind::Denied, "{denied:?}");
    assert!(!sub.health().is_ready());
    kafka.mock.heal_requests(Api::JoinGroup);
    eventually("it is handled", || handler.distinct() == 3).await;
    eventually("it is well", || sub.health() == Health::Healthy).await;
    assert_eq!(failures.next().now_or_never(), None, "reported once");
    sub.shutdown(TIMEOUT).await.unwrap();
}

/// The runtime has one thread, so any blocking call stalls it.
#[tokio::test]
async fn with_the_broker_down_neither_drop_nor_shutdown_blocks_the_runtime() {
    let kafka = Kafka::start("a", 1);
    kafka.fill(0, 5);
    let handler = Recorder::new();
    let dropped = handler.subscribe(kafka.subscriber());
    let ended = Recorder::new().subscribe(kafka.subscriber());
    eventually("all is handled", || handler.distinct() == 5 || ended.inspect().counts.handled == 5).await;
    let stalls = StallDetector::start();
    kafka.mock.all_brokers_down().unwrap();
    drop(dropped);
    let before = Instant::now();
    let _ = ended.shutdown(Duration::from_secs(1)).await;
    assert!(before.elapsed() < TIMEOUT / 2);
    stalls.assert_never_blocked().await;
}

/// A subscription makes all broker requests on its own threads.
#[tokio::test]
#[ignore = "slow: ./dev test long"]
async fn slow_broker_does_not_block_the_runtime() {
    let kafka = Kafka::start("a", 2);
    (0..2).for_each(|p| kafka.fill(p, 5));
    kafka.mock.round_trip_time(Duration::from_secs(2)).unwrap();
    let stalls = StallDetector::start();
    let handler = Recorder::new();
    let sub = handler.subscribe(kafka.subscriber().property(LONG_SESSION.0, LONG_SESSION.1));
    timeout(TIMEOUT, sub.ready()).await.expect("the group answers").unwrap();
    eventually("all is handled", || handler.distinct() == 10).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    stalls.assert_never_blocked().await;
    kafka.mock.round_trip_time(Duration::ZERO).unwrap();
    until_committed(&kafka, 2, 5).await;
}

/// The partitions wait until the start offset lookup succeeds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_assigned_while_the_broker_is_slow_start_at_the_right_offset() {
    let kafka = Kafka::start("a", 2);
    kafka.mock.round_trip_time(Duration::from_millis(2500)).unwrap();
    let handler = Recorder::new();
    let sub = handler.subscribe(kafka.subscriber().property(LONG_SESSION.0, LONG_SESSION.1));
    eventually("the partitions are given", || sub.inspect().partitions.len() == 2).await;
    kafka.mock.round_trip_time(Duration::ZERO).unwrap();
    kafka.fill(0, 5);
    // Partition 1 has no message, so a wrong start offset would stay visible.
    eventually("both are committed", || kafka.committed() == BTreeMap::from([(0, 5), (1, 0)])).await;
    assert_eq!(handler.distinct(), 5);
    sub.shutdown(TIMEOUT).await.unwrap();
}

/// Messages sent before the lookup succeeds are not skipped.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_start_offset_lookup_skips_nothing() {
    let kafka = Kafka::start("a", 4);
    kafka.mock.fail_requests(Api::ListOffsets, &[BrokerError::NotLeader; 40]);
    let handler = Recorder::new();
    let sub = handler.subscribe(kafka.subscriber().property(LONG_SESSION.0, LONG_SESSION.1));
    eventually("the partitions are given", || sub.inspect().partitions.len() == 4).await;
    (0..4).for_each(|p| kafka.fill(p, 5));
    until_committed(&kafka, 4, 5).await;
    assert_eq!(handler.distinct(), 20);
    sub.shutdown(TIMEOUT).await.unwrap();
}
