//! Batch handlers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::{
    Delivery, Outcome, RetryPolicy, SubscribeError,
    consumer::{Batch, DeadLetter, DeadLetterCallback, DeadLetterSink, Exhausted, Ordering},
};

use crate::fixture::{Fixture, counts, now, partition};

const QUICK: RetryPolicy =
    RetryPolicy::new().attempts(9).backoff(Duration::from_millis(1), Duration::from_millis(3));

/// Partition and offsets of each call.
type Calls = Arc<Mutex<Vec<(i32, Vec<i64>)>>>;

fn record_call(calls: &Calls, batch: &Batch) {
    let partition = batch.as_slice()[0].partition();
    assert!(batch.iter().all(|delivery| delivery.partition() == partition));
    calls.lock().unwrap().push((partition, batch.iter().map(Delivery::offset).collect()));
}

#[tokio::test]
async fn batches_are_bounded_ordered_and_from_one_partition() {
    for blocking in [false, true] {
        let (fixture, cluster) = Fixture::new(2);
        (0..2).for_each(|p| cluster.fill(p, 500));
        let calls = Calls::default();
        let seen = Arc::clone(&calls);
        let handler = move |batch: Batch| record_call(&seen, &batch);
        let sub = if blocking {
            now(fixture.subscriber().handle_batch_blocking(100, handler)).unwrap()
        } else {
            let handler = move |batch| {
                handler(batch);
                std::future::ready(())
            };
            now(fixture.subscriber().handle_batch(100, handler)).unwrap()
        };
        eventually("all is done", || (0..2).all(|p| cluster.committed(p) == Some(500))).await;
        let calls = calls.lock().unwrap().clone();
        for p in 0..2 {
            let matching = calls.iter().filter(|(of, _)| *of == p);
            assert_eq!(
                matching.flat_map(|(_, o)| o.clone()).collect::<Vec<_>>(),
                (0..500).collect::<Vec<_>>()
            );
        }
        assert!(calls.iter().all(|(_, offsets)| offsets.len() <= 100));
        assert!(calls.iter().any(|(_, offsets)| offsets.len() > 1));
        eventually("all are counted", || counts(&sub).handled >= 1000).await;
        assert_eq!(counts(&sub).handled, 1000);
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn key_ordering_gives_batches_of_one_key() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill_keys(0, (0..400).map(|n| format!("k{}", n % 4)));
    let calls = Calls::default();
    let seen = Arc::clone(&calls);
    let handler = move |batch: Batch| {
        assert!(batch.iter().all(|delivery| delivery.key() == batch.as_slice()[0].key()));
        record_call(&seen, &batch);
    };
    let sub = now(fixture.subscriber().ordering(Ordering::Key).handle_batch_blocking(10, handler)).unwrap();
    eventually("all is done", || cluster.committed(0) == Some(400)).await;
    assert_eq!(counts(&sub).failures, 0);
    let calls = calls.lock().unwrap().clone();
    for key in 0..4 {
        let matching = calls.iter().filter(|(_, offsets)| offsets[0] % 4 == key);
        let offsets: Vec<i64> = matching.flat_map(|(_, offsets)| offsets.clone()).collect();
        assert_eq!(offsets, (0..400).filter(|offset| offset % 4 == key).collect::<Vec<_>>());
    }
    assert!(calls.iter().any(|(_, offsets)| offsets.len() > 1));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn only_failed_messages_are_retried_and_they_are_not_overtaken() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 30);
    let calls = Calls::default();
    let seen = Arc::clone(&calls);
    // Odd offsets fail at first.
    let handler = move |batch: Batch| {
        record_call(&seen, &batch);
        let outcome = |delivery: &Delivery| {
            let fails = delivery.offset() % 2 == 1 && delivery.attempt() == 1;
            if fails { Outcome::Retry } else { Outcome::Done }
        };
        batch.iter().map(outcome).collect::<Vec<_>>()
    };
    let sub = now(fixture.subscriber().retry(QUICK).handle_batch_blocking(10, handler)).unwrap();
    eventually("all is done", || cluster.committed(0) == Some(30)).await;
    let expected: Vec<(i32, Vec<i64>)> = (0..3)
        .flat_map(|tens| {
            let all: Vec<i64> = (tens * 10..tens * 10 + 10).collect();
            let odd = all.iter().copied().filter(|offset| offset % 2 == 1).collect();
            [(0, all), (0, odd)]
        })
        .collect();
    assert_eq!(*calls.lock().unwrap(), expected);
    eventually("all are counted", || counts(&sub).handled >= 30).await;
    assert_eq!((counts(&sub).failures, counts(&sub).retries, counts(&sub).handled), (15, 15, 30));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_retry_is_not_the_last_write_of_its_key() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill_keys(0, ["order", "other", "order"].map(str::to_owned));
    let writes = Arc::new(Mutex::new(Vec::new()));
    let table = Arc::clone(&writes);
    let handler = move |batch: Batch| {
        let write = |delivery: &Delivery| {
            if delivery.offset() == 0 && delivery.attempt() == 1 {
                return Outcome::Retry;
            }
            table.lock().unwrap().push((delivery.offset(), delivery.attempt()));
            Outcome::Done
        };
        batch.iter().map(write).collect::<Vec<_>>()
    };
    let sub = now(fixture.subscriber().retry(QUICK).handle_batch_blocking(10, handler)).unwrap();
    eventually("all is done", || cluster.committed(0) == Some(3)).await;
    assert_eq!(*writes.lock().unwrap(), [(1, 1), (2, 1), (0, 2), (2, 1)]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn one_bad_message_does_not_take_its_batch_to_the_last_step() {
    let cases = [
        (Outcome::Retry, Exhausted::Skip),
        (Outcome::Retry, Exhausted::DeadLetter),
        (Outcome::dead_letter("a bad row"), Exhausted::DeadLetter),
    ];
    for (failure, last_step) in cases {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill(0, 10);
        let stored = Calls::default();
        let table = Arc::clone(&stored);
        let handler = move |batch: Batch| {
            if batch.iter().any(|delivery| delivery.offset() == 4) {
                return failure.clone();
            }
            record_call(&table, &batch);
            Outcome::Done
        };
        let subscriber = fixture.subscriber().retry(QUICK.then(last_step)).dead_letters(Arc::new(AcceptAll));
        let sub = now(subscriber.handle_batch_blocking(10, handler)).unwrap();
        eventually("all is done", || cluster.committed(0) == Some(10)).await;
        let stored: Vec<i64> =
            stored.lock().unwrap().iter().flat_map(|(_, offsets)| offsets.clone()).collect();
        assert_eq!(stored, [0, 1, 2, 3, 5, 6, 7, 8, 9], "{last_step:?}");
        assert_eq!(counts(&sub).skipped + counts(&sub).dead_lettered, 1);
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn messages_without_an_outcome_are_retried() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let calls = Calls::default();
    let seen = Arc::clone(&calls);
    let handler = move |batch: Batch| {
        record_call(&seen, &batch);
        let answers = if batch.as_slice()[0].attempt() == 1 { 4 } else { 100 };
        async move { Ok::<_, String>(vec![Outcome::Done; answers]) }
    };
    let sub = now(fixture.subscriber().retry(QUICK).handle_batch(10, handler)).unwrap();
    eventually("all is done", || cluster.committed(0) == Some(10)).await;
    assert_eq!(*calls.lock().unwrap(), [(0, (0..10).collect::<Vec<_>>()), (0, (4..10).collect())]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn completed_prefix_of_a_batch_is_committed() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let never = Outcome::RetryAfter(Duration::from_secs(3600));
    let handler = move |batch: Batch| {
        let outcome = |d: &Delivery| if d.offset() == 4 { never.clone() } else { Outcome::Done };
        batch.iter().map(outcome).collect::<Vec<_>>()
    };
    let sub = now(fixture.subscriber().handle_batch_blocking(10, handler)).unwrap();
    eventually("the earlier offsets are committed", || cluster.committed(0) == Some(4)).await;
    eventually("the rest is done", || counts(&sub).handled == 9).await;
    assert_eq!(partition(&sub, 0).trouble.map(|trouble| trouble.offset), Some(4));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_panic_fails_the_whole_batch() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let handler = |batch: Batch| assert!(batch.as_slice()[0].attempt() > 1, "boom");
    let sub = now(fixture.subscriber().retry(QUICK).handle_batch_blocking(5, handler)).unwrap();
    eventually("all is done", || cluster.committed(0) == Some(10)).await;
    assert_eq!((counts(&sub).panics, counts(&sub).failures), (2, 10));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn unordered_batches_run_concurrently() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 500);
    let calls = Calls::default();
    let (seen, blocked) = (Arc::clone(&calls), Arc::new(tokio::sync::Notify::new()));
    let gate = Arc::clone(&blocked);
    let handler = move |batch: Batch| {
        record_call(&seen, &batch);
        let waits = batch.as_slice()[0].offset() == 0;
        let gate = Arc::clone(&gate);
        async move {
            if waits {
                gate.notified().await;
            }
        }
    };
    let subscriber = fixture.subscriber().workers(2).ordering(Ordering::Unordered);
    let sub = now(subscriber.handle_batch(20, handler)).unwrap();
    eventually("all but one batch are done", || counts(&sub).handled == 480).await;
    blocked.notify_one();
    eventually("all is done", || cluster.committed(0) == Some(500)).await;
    let mut offsets: Vec<i64> = calls.lock().unwrap().iter().flat_map(|(_, o)| o.clone()).collect();
    offsets.sort_unstable();
    assert_eq!(offsets, (0..500).collect::<Vec<_>>());
    sub.shutdown(TIMEOUT).await.unwrap();
}

/// Acknowledges every dead letter.
struct AcceptAll;

impl DeadLetterSink for AcceptAll {
    fn bury(&self, _: DeadLetter, done: DeadLetterCallback) {
        done(Ok(()));
    }
}

#[tokio::test]
async fn messages_of_a_batch_are_dead_lettered_individually() {
    for ordering in [Ordering::Partition, Ordering::Unordered] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill(0, 10);
        let handler = |batch: Batch| {
            let outcome = |delivery: &Delivery| match delivery.offset() {
                2 | 5 => Outcome::dead_letter("no such order"),
                4 if delivery.attempt() < 3 => Outcome::Retry,
                _ => Outcome::Done,
            };
            batch.iter().map(outcome).collect::<Vec<_>>()
        };
        let policy = QUICK.then(Exhausted::DeadLetter);
        let subscriber =
            fixture.subscriber().ordering(ordering).retry(policy).dead_letters(Arc::new(AcceptAll));
        let sub = now(subscriber.handle_batch_blocking(10, handler)).unwrap();
        eventually("all is done", || cluster.committed(0) == Some(10)).await;
        eventually("all are counted", || counts(&sub).handled >= 10).await;
        let counts = counts(&sub);
        assert_eq!((counts.dead_lettered, counts.retries, counts.handled), (2, 2, 10));
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn batch_size_zero_is_rejected() {
    let (fixture, _) = Fixture::new(1);
    let none = now(fixture.subscriber().handle_batch_blocking(0, |_| ()));
    assert!(matches!(none, Err(SubscribeError::Option { reason, .. }) if reason.contains("batch")));
}
