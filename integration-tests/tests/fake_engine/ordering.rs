//! Ordering by partition and by key, and unordered handling.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Delivery, Outcome, RetryPolicy, Subscription, consumer::Ordering};

use crate::{
    fake::Event,
    fixture::{Fixture, counts, now, partition},
};

const NEVER: Duration = Duration::from_secs(3600);
const QUICK: RetryPolicy =
    RetryPolicy::new().attempts(9).backoff(Duration::from_millis(1), Duration::from_millis(3));

/// Offset `n` has the key `k<n % keys>`.
fn keys(keys: i64, count: i64) -> impl Iterator<Item = String> {
    (0..count).map(move |n| format!("k{}", n % keys))
}

fn subscribe(script: &Recorder, fixture: &Fixture, workers: usize, blocking: bool) -> Subscription {
    let subscriber = fixture.subscriber().workers(workers).ordering(Ordering::Key);
    if !blocking {
        return script.subscribe(subscriber);
    }
    now(script.attach_blocking(subscriber))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_keys_do_not_block_others_while_a_worker_is_free() {
    for blocking in [false, true] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, keys(40, 2000));
        let script = Recorder::new();
        (0..3).for_each(|offset| script.hold(0, offset));
        let sub = subscribe(&script, &fixture, 4, blocking);
        // Three of forty keys are stuck, each with fifty messages.
        eventually("all others are done", || counts(&sub).handled == 37 * 50).await;
        let has_started = |key| !script.started_for_key(key).is_empty();
        eventually("the stuck calls have started", || has_started("k0") && has_started("k2")).await;
        assert_eq!((script.started_for_key("k0"), script.started_for_key("k2")), (vec![0], vec![2]));
        assert_eq!(partition(&sub, 0).position, Some(0));
        (0..3).for_each(|offset| script.release(0, offset));
        eventually("all is done", || cluster.committed(0) == Some(2000)).await;
        for key in 0..40 {
            let offsets: Vec<i64> = (0..50).map(|n| n * 40 + key).collect();
            assert_eq!(script.started_for_key(&format!("k{key}")), offsets);
        }
        assert_eq!(script.key_overlaps(), 0);
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

/// Fails the first few attempts of each message, and records all calls.
#[derive(Default)]
struct FlakyHandler(Mutex<Vec<(i64, u32)>>);

impl FlakyHandler {
    fn call(&self, delivery: &Delivery) -> Outcome {
        self.0.lock().unwrap().push((delivery.offset(), delivery.attempt()));
        let failures = u32::try_from(delivery.offset() * 7 % 4).unwrap();
        if delivery.attempt() > failures { Outcome::Done } else { Outcome::Retry }
    }

    /// Asserts that each key's calls are exactly its messages' attempts, in order.
    fn check(&self, count: i64, key_of: impl Fn(i64) -> i64) {
        let mut next: BTreeMap<i64, Vec<(i64, u32)>> = BTreeMap::new();
        for &(offset, attempt) in self.0.lock().unwrap().iter() {
            next.entry(key_of(offset)).or_default().push((offset, attempt));
        }
        for (key, calls) in next {
            let messages = (0..count).filter(|offset| key_of(*offset) == key);
            let expected = messages.flat_map(|offset| {
                let failures = u32::try_from(offset * 7 % 4).unwrap();
                (1..=failures + 1).map(move |attempt| (offset, attempt))
            });
            assert_eq!(calls, expected.collect::<Vec<_>>(), "key {key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_holds_across_retries() {
    for (ordering, keys_kept) in [(Ordering::Key, 7), (Ordering::Partition, 1)] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, keys(7, 300));
        let flaky = Arc::new(FlakyHandler::default());
        let called = Arc::clone(&flaky);
        let subscriber = fixture.subscriber().workers(4).ordering(ordering).retry(QUICK);
        let sub = now(subscriber.handle_blocking(move |delivery: Delivery| called.call(&delivery))).unwrap();
        eventually("all is done", || cluster.committed(0) == Some(300)).await;
        flaky.check(300, |offset| offset % keys_kept);
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

/// Subscribes with a handler that always fails the offsets below `below` in partition 0.
async fn with_failures(fixture: &Fixture, ordering: Ordering, below: i64) -> Subscription {
    let handler = move |delivery: Delivery| async move {
        let fails = delivery.partition() == 0 && delivery.offset() < below;
        if fails { Outcome::RetryAfter(NEVER) } else { Outcome::Done }
    };
    fixture.subscriber().workers(1).ordering(ordering).handle(handler).await.unwrap()
}

#[tokio::test]
async fn partition_in_backoff_does_not_block_its_workers_other_partitions() {
    let (fixture, cluster) = Fixture::new(3);
    (0..3).for_each(|p| cluster.fill(p, 300));
    let sub = with_failures(&fixture, Ordering::Partition, 1).await;
    eventually("the others are done", || (1..3).all(|p| cluster.committed(p) == Some(300))).await;
    let view = partition(&sub, 0);
    assert_eq!((view.position, view.queued_messages), (Some(0), 300));
    let oldest = view.oldest.unwrap();
    assert_eq!((oldest.offset, oldest.attempt, oldest.worker), (0, Some(1), None));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn messages_that_wait_for_a_retry_hold_no_worker() {
    for ordering in [Ordering::Key, Ordering::Unordered] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, keys(500, 2000));
        let sub = with_failures(&fixture, ordering, 400).await;
        // With key ordering, later messages of the same keys wait too.
        let waiting = if ordering == Ordering::Key { 1600 } else { 400 };
        eventually("all others are done", || counts(&sub).handled == 2000 - waiting).await;
        assert_eq!((counts(&sub).failures, partition(&sub, 0).position), (400, Some(0)));
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn pending_retries_are_dropped_on_revocation() {
    for ordering in [Ordering::Partition, Ordering::Key, Ordering::Unordered] {
        let (fixture, cluster) = Fixture::new(2);
        let cluster = cluster.manual_assignment();
        cluster.fill_keys(0, keys(100, 200));
        let sub = with_failures(&fixture, ordering, 200).await;
        eventually("the member has joined", || !cluster.state().members.is_empty()).await;
        for round in 1..=3 {
            cluster.push_event(0, Event::Assign(vec![0]));
            let each = if ordering == Ordering::Partition { 1 } else { 100 };
            eventually("it waits", || counts(&sub).failures >= round * each).await;
            cluster.push_event(0, Event::Revoke(vec![0]));
            eventually("nothing of it is kept", || {
                counts(&sub).revocations == round && sub.inspect().buffered_messages == 0
            })
            .await;
        }
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn reassigned_key_waits_only_for_its_own_earlier_call() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    cluster.fill_keys(0, keys(10, 100));
    let script = Recorder::new();
    script.hold(0, 3);
    let subscriber = fixture.subscriber().workers(2).ordering(Ordering::Key);
    // Nothing is committed, so every message is redelivered.
    let sub = script.subscribe_blocking(subscriber.commit_interval(NEVER));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("one key is stuck, all others are done", || counts(&sub).handled == 90).await;
    cluster.push_event(0, Event::Lose(vec![0]));
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("all others are done again", || counts(&sub).handled == 180).await;
    assert_eq!(script.started_for_key("k3"), [3], "the second delivery waits for the first run");
    script.release(0, 3);
    eventually("all is done", || counts(&sub).handled == 190).await;
    let again: Vec<i64> = (0..10).map(|n| n * 10 + 3).collect();
    assert_eq!(script.started_for_key("k3"), [vec![3], again].concat());
    assert_eq!((script.key_overlaps(), counts(&sub).late_completions), (0, 1));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn unordered_messages_pass_a_stuck_one() {
    for ordering in [Ordering::Unordered, Ordering::Key] {
        let (fixture, cluster) = Fixture::new(1);
        // Without keys.
        cluster.fill(0, 1000);
        let script = Recorder::new();
        script.hold(0, 0);
        let sub = script.subscribe(fixture.subscriber().workers(2).ordering(ordering));
        eventually("all others are done", || counts(&sub).handled == 999).await;
        assert_eq!(cluster.committed(0), Some(0));
        script.release(0, 0);
        eventually("all is done", || cluster.committed(0) == Some(1000)).await;
        assert_eq!(script.count(), 1000);
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn inspection_shows_the_worker_of_the_oldest_message() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill_keys(0, keys(2, 4));
    let script = Recorder::new();
    script.hold(0, 0);
    let sub = script.subscribe(fixture.subscriber().workers(1).ordering(Ordering::Key));
    eventually("it runs", || script.count() == 1).await;
    let running = || partition(&sub, 0).oldest.filter(|oldest| oldest.worker.is_some());
    eventually("it is seen", || running().is_some()).await;
    let oldest = running().unwrap();
    assert_eq!((oldest.offset, oldest.attempt, oldest.worker), (0, Some(1), Some(0)));
    assert!(oldest.key_hash.is_some());
    script.release(0, 0);
    eventually("all is done", || cluster.committed(0) == Some(4)).await;
    assert_eq!(partition(&sub, 0).oldest, None);
    sub.shutdown(TIMEOUT).await.unwrap();
}
