//! Broadcast, standalone consumers, seeks and pauses.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{consumer::SeekTo, status::PauseReason};

use super::support::{Kafka, now, route, subscriber, until_committed};

const NEVER: Duration = Duration::from_secs(3600);

async fn until_handled(handler: &Recorder, cluster: &str, partitions: i32, end: i64) {
    let whole: Vec<i64> = (0..end).collect();
    eventually(&format!("each partition of {cluster} is handled up to {end}"), || {
        let seen = handler.offsets();
        (0..partitions).all(|p| seen.get(&(cluster.to_owned(), p)) == Some(&whole))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broadcast_instances_handle_everything_and_follow_a_switch() {
    let (a, b) = (Kafka::start("a", 3), Kafka::start("b", 3));
    let broadcast = |kafka: &Kafka| {
        let mut route = route(&kafka.spec);
        Arc::make_mut(&mut route).broadcast = true;
        route
    };
    let sender = watch::Sender::new(broadcast(&a));
    let logs = [Recorder::new(), Recorder::new()];
    (0..3).for_each(|p| a.fill(p, 20));
    let subs = logs.each_ref().map(|handler| handler.subscribe(subscriber(&sender).switch_limit(NEVER)));
    for (sub, handler) in subs.iter().zip(&logs) {
        sub.ready().await.unwrap();
        until_handled(handler, "a", 3, 20).await;
    }
    (0..3).for_each(|p| a.fill(p, 20));
    (0..3).for_each(|p| b.fill(p, 20));
    sender.send_replace(broadcast(&b));
    for (sub, handler) in subs.iter().zip(&logs) {
        until_handled(handler, "b", 3, 20).await;
        until_handled(handler, "a", 3, 40).await;
        let counts = sub.inspect().counts;
        assert_eq!((counts.switches, counts.forced_switches), (1, 0));
    }
    for sub in subs {
        sub.shutdown(TIMEOUT).await.unwrap();
    }
    assert!(a.committed().is_empty() && b.committed().is_empty(), "nothing is committed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn named_standalone_consumer_resumes_at_its_offsets() {
    let kafka = Kafka::start("a", 2);
    (0..2).for_each(|p| kafka.fill(p, 20));
    let handler = Recorder::new();
    // Commit under the group name that `Kafka::committed` reads.
    let reader = || kafka.subscriber().standalone().partitions([1]).positions_as("billing");
    let first = handler.subscribe(reader());
    eventually("all is committed", || kafka.committed().get(&1) == Some(&20)).await;
    first.shutdown(TIMEOUT).await.unwrap();
    (0..2).for_each(|p| kafka.fill(p, 20));
    let second = handler.subscribe(reader());
    eventually("the rest is committed", || kafka.committed().get(&1) == Some(&40)).await;
    assert_eq!(handler.offsets()[&("a".to_owned(), 1)], (0..40).collect::<Vec<_>>());
    assert_eq!(handler.offsets().len(), 1);
    second.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standalone_consumer_starts_and_seeks_at_given_offsets() {
    let kafka = Kafka::start("a", 1);
    kafka.fill(0, 100);
    let handler = Recorder::new();
    let sub = handler.subscribe(kafka.subscriber().standalone().start_at("a", [(0, 90)]));
    eventually("the end is handled", || handler.count() == 10).await;
    assert_eq!(sub.seek(0, SeekTo::Offset(95)).await, Ok(95));
    eventually("it is handled again from there", || handler.count() == 15).await;
    let expected: Vec<i64> = (90..100).chain(95..100).collect();
    assert_eq!(handler.offsets()[&("a".to_owned(), 0)], expected);
    sub.shutdown(TIMEOUT).await.unwrap();
    assert!(kafka.committed().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seek_under_load_delivers_everything_from_the_new_offset_in_order() {
    let kafka = Kafka::start("a", 1);
    kafka.fill(0, 3000);
    let handler = Recorder::new();
    handler.hold(0, 100);
    let sub = handler.subscribe(kafka.subscriber().max_buffered_messages(200));
    eventually("much is fetched, and one is stuck", || handler.count() == 101).await;
    assert_eq!(sub.seek(0, SeekTo::Offset(50)).await, Ok(50));
    handler.release_all();
    until_committed(&kafka, 1, 3000).await;
    let expected: Vec<i64> = (0..=100).chain(50..3000).collect();
    assert_eq!(handler.offsets()[&("a".to_owned(), 0)], expected);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_member_is_not_evicted() {
    let kafka = Kafka::start("a", 2);
    let subscriber = kafka.subscriber().drain_limit(Duration::from_secs(1));
    let subscriber = subscriber.property("max.poll.interval.ms", "4000");
    let sub = now(subscriber.handle_blocking(|_| ())).unwrap();
    sub.ready().await.unwrap();
    sub.pause();
    eventually("both are paused", || {
        let held = sub.inspect().partitions;
        held.len() == 2 && held.iter().all(|p| p.paused == Some(PauseReason::Requested))
    })
    .await;
    (0..2).for_each(|p| kafka.fill(p, 5));
    // Longer than `max.poll.interval.ms`.
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(sub.inspect().counts.handled, 0);
    sub.resume();
    until_committed(&kafka, 2, 5).await;
    eventually("all are counted", || sub.inspect().counts.handled >= 10).await;
    let counts = sub.inspect().counts;
    assert_eq!((counts.handled, counts.losses, counts.poll_errors), (10, 0, 0));
    sub.shutdown(TIMEOUT).await.unwrap();
}
