//! Members of one group on one cluster.

use std::time::Duration;

use tokio::{sync::watch, time::timeout};
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Message, Subscription,
    testing::{FAST_CONSUMER_PROTOCOL_PROPERTIES, FAST_GROUP_PROPERTIES},
};

use super::support::{Kafka, LONG_SESSION, STEADY_SESSION, now, route, until_committed, with_properties};

fn protocols() -> [(&'static str, Vec<(&'static str, &'static str)>); 3] {
    let mut eager = FAST_GROUP_PROPERTIES.to_vec();
    eager.push(("partition.assignment.strategy", "range"));
    [
        ("cooperative", FAST_GROUP_PROPERTIES.to_vec()),
        ("eager", eager),
        ("consumer", FAST_CONSUMER_PROTOCOL_PROPERTIES.to_vec()),
    ]
}

fn held(sub: &Subscription) -> usize {
    sub.inspect().partitions.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_reaches_its_handler_unchanged_and_only_once() {
    let kafka = Kafka::start("a", 1);
    let full = Message::new("paid").key("k").header("h", "1").header("h", "2").null_header("n");
    kafka.send([
        full.timestamp_ms(77).partition(0),
        Message::tombstone("k").partition(0),
        Message::new("").partition(0),
    ]);
    let handler = Recorder::new();
    let subscriber = || kafka.subscriber().property(LONG_SESSION.0, LONG_SESSION.1);
    let sub = handler.subscribe(subscriber());
    sub.ready().await.unwrap();
    until_committed(&kafka, 1, 3).await;
    let calls = handler.deliveries();
    assert_eq!(calls[0].payload().unwrap(), b"paid");
    assert_eq!(calls[0].key().unwrap(), b"k");
    assert_eq!(calls[0].timestamp_ms(), Some(77));
    assert_eq!(calls[0].headers().len(), 3);
    assert_eq!(calls[0].header("h").unwrap(), b"2");
    assert_eq!(calls[0].header("n"), None);
    assert_eq!(calls[1].payload(), None);
    assert_eq!(calls[2].payload().unwrap(), b"");
    sub.shutdown(TIMEOUT).await.unwrap();

    let again = handler.subscribe(subscriber());
    again.ready().await.unwrap();
    kafka.fill(0, 1);
    until_committed(&kafka, 1, 4).await;
    assert_eq!(handler.offsets()[&("a".to_owned(), 0)], [0, 1, 2, 3]);
    again.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn repeated_rebalances_lose_nothing() {
    for (protocol, properties) in protocols() {
        let kafka = Kafka::start("a", 4);
        let route = watch::Sender::new(route(&kafka.spec));
        let handler = Recorder::new();
        let steady = handler.subscribe(with_properties(&route, &properties));
        steady.ready().await.unwrap();
        for round in 1..=3 {
            let transient = handler.subscribe(with_properties(&route, &properties));
            (0..4).for_each(|p| kafka.fill(p, 50));
            eventually(&format!("{protocol}: both have partitions"), || {
                held(&transient) == 2 && held(&steady) == 2
            })
            .await;
            (0..4).for_each(|p| kafka.fill(p, 50));
            until_committed(&kafka, 4, 100 * round).await;
            transient.shutdown(TIMEOUT).await.unwrap();
            eventually(&format!("{protocol}: one has them all"), || held(&steady) == 4).await;
        }
        assert_eq!(handler.distinct(), 1200, "{protocol}");
        steady.shutdown(TIMEOUT).await.unwrap();
    }
}

/// Handlers and the test share one thread, and a rebalance must not need it.
#[tokio::test]
async fn rebalances_do_not_wait_for_a_current_thread_runtime() {
    let kafka = Kafka::start("a", 2);
    let route = watch::Sender::new(route(&kafka.spec));
    let handler = Recorder::new();
    let steady = handler.subscribe(with_properties(&route, &FAST_GROUP_PROPERTIES));
    steady.ready().await.unwrap();
    for round in 1..=3 {
        let transient = handler.subscribe(with_properties(&route, &FAST_GROUP_PROPERTIES));
        (0..2).for_each(|p| kafka.fill(p, 50));
        timeout(TIMEOUT, transient.ready()).await.expect("the group answers").unwrap();
        transient.shutdown(TIMEOUT).await.unwrap();
        eventually("one has them all", || held(&steady) == 2).await;
        until_committed(&kafka, 2, 50 * round).await;
    }
    assert_eq!(steady.inspect().counts.drain_timeouts, 0);
    assert_eq!(handler.distinct(), 300);
    steady.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_without_partitions_becomes_ready() {
    // Under the consumer protocol, a member without partitions gets no assignment callback.
    for (protocol, properties) in protocols().into_iter().filter(|(protocol, _)| *protocol != "consumer") {
        let kafka = Kafka::start("a", 1);
        let route = watch::Sender::new(route(&kafka.spec));
        let handler = Recorder::new();
        let first = handler.subscribe(with_properties(&route, &properties));
        first.ready().await.unwrap();
        let second = handler.subscribe(with_properties(&route, &properties));
        timeout(TIMEOUT, second.ready()).await.expect(protocol).unwrap();
        eventually("one of them has the partition", || held(&first) + held(&second) == 1).await;
        first.shutdown(TIMEOUT).await.unwrap();
        second.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_handler_delays_a_rebalance_only_until_the_drain_timeout() {
    let kafka = Kafka::start("a", 2);
    (0..2).for_each(|p| kafka.fill(p, 10));
    let stuck = Recorder::new();
    (0..2).for_each(|p| stuck.hold(p, 4));
    let subscriber = || kafka.subscriber().property(STEADY_SESSION.0, STEADY_SESSION.1);
    let first = stuck.subscribe_blocking(subscriber().drain_limit(Duration::from_millis(300)));
    eventually("both are stuck", || stuck.count() == 10).await;
    // Unlike a broker, the mock cluster rejects commits during a rebalance.
    until_committed(&kafka, 2, 4).await;
    let handler = Recorder::new();
    let second = handler.subscribe(subscriber());
    eventually("the other member handles the partition that it got", || handler.count() == 6).await;
    let taken = handler.deliveries()[0].partition();
    eventually("its committed offset advances", || kafka.committed()[&taken] == 10).await;
    stuck.release_all();
    eventually("the late completion is discarded", || first.inspect().counts.late_completions == 1).await;
    until_committed(&kafka, 2, 10).await;
    assert_eq!(handler.offsets()[&("a".to_owned(), taken)], (4..10).collect::<Vec<_>>());
    first.shutdown(TIMEOUT).await.unwrap();
    second.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_partitions_resume_after_reassignment() {
    for (protocol, properties) in protocols() {
        let kafka = Kafka::start("a", 2);
        let route = watch::Sender::new(route(&kafka.spec));
        (0..2).for_each(|p| kafka.fill(p, 200));
        let handler = Recorder::new();
        (0..2).for_each(|p| handler.hold(p, 0));
        let subscriber = with_properties(&route, &properties).max_buffered_messages(20);
        let first = handler.subscribe(subscriber.drain_limit(Duration::from_millis(100)));
        let paused = || first.inspect().partitions.iter().filter(|p| p.paused.is_some()).count();
        eventually(&format!("{protocol}: both are paused"), || paused() == 2).await;
        let second = handler.subscribe(with_properties(&route, &properties));
        eventually(&format!("{protocol}: they are shared"), || held(&first) == 1 && held(&second) == 1).await;
        handler.release_all();
        second.shutdown(TIMEOUT).await.unwrap();
        eventually(&format!("{protocol}: they are back"), || held(&first) == 2).await;
        (0..2).for_each(|p| kafka.fill(p, 1));
        until_committed(&kafka, 2, 201).await;
        first.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_handlers_behind_a_full_buffer_cause_no_eviction() {
    let kafka = Kafka::start("a", 1);
    kafka.fill(0, 40);
    let subscriber = kafka.subscriber().max_buffered_messages(6).drain_limit(Duration::from_secs(1));
    let subscriber =
        subscriber.property("session.timeout.ms", "5000").property("max.poll.interval.ms", "5000");
    let sub = now(subscriber.handle_blocking(|_| std::thread::sleep(Duration::from_millis(300)))).unwrap();
    until_committed(&kafka, 1, 40).await;
    eventually("all are counted", || sub.inspect().counts.handled >= 40).await;
    let counts = sub.inspect().counts;
    assert_eq!((counts.handled, counts.poll_errors, counts.losses, counts.assignments), (40, 0, 0, 1));
    assert_eq!(counts.rewinds, 0, "pausing and resuming delivers nothing twice");
    sub.shutdown(TIMEOUT).await.unwrap();
}
