//! Subscriptions as streams.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{FutureExt, Stream, StreamExt};
use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::{
    Outcome,
    consumer::{DeliveryStream, Ordering, PendingDelivery, PermanentError},
    status::{Cause, Health, PauseReason},
};

use super::{NEVER, quick, with_dead_letters};
use crate::{
    fake::Event,
    fixture::{Fixture, counts, partition},
};

const ORDERINGS: [Ordering; 3] = [Ordering::Partition, Ordering::Key, Ordering::Unordered];

async fn next<S: Stream + Unpin>(stream: &mut S) -> S::Item {
    tokio::time::timeout(TIMEOUT, stream.next())
        .await
        .expect("an item arrives")
        .expect("the stream continues")
}

/// Takes the deliveries that are available now.
fn available(stream: &mut DeliveryStream) -> Vec<PendingDelivery> {
    std::iter::from_fn(|| tokio::task::unconstrained(stream.next()).now_or_never().flatten()).collect()
}

fn offsets(deliveries: &[PendingDelivery]) -> Vec<i64> {
    deliveries.iter().map(|delivery| delivery.offset()).collect()
}

#[tokio::test]
async fn chunks_of_unacknowledged_deliveries_arrive_in_order() {
    for ordering in ORDERINGS {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, (0..1_000).map(|key| key.to_string()));
        let (sub, stream) = fixture.subscriber().ordering(ordering).stream().await.unwrap();
        let (mut chunks, mut seen) = (StreamExt::chunks(stream, 100), Vec::new());
        for _ in 0..10 {
            let chunk = next(&mut chunks).await;
            seen.extend(offsets(&chunk));
            chunk.into_iter().rev().for_each(PendingDelivery::ack);
        }
        if ordering != Ordering::Partition {
            seen.sort_unstable();
        }
        assert_eq!(seen, (0..1_000).collect::<Vec<_>>(), "{ordering:?}");
        eventually("all are committed", || cluster.committed(0) == Some(1_000)).await;
        sub.shutdown(TIMEOUT).await.unwrap();
        assert!(chunks.next().await.is_none());
    }
}

#[tokio::test]
async fn a_chunk_that_cannot_fill_is_yielded_anyway() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill_keys(0, ["a", "b", "c", "d", "a"].map(str::to_owned));
    let (sub, stream) = fixture.subscriber().ordering(Ordering::Key).stream().await.unwrap();
    eventually("all are fetched", || sub.inspect().buffered_messages == 5).await;
    let mut chunks = stream.chunks(3);
    let (full, partial) = (next(&mut chunks).await, next(&mut chunks).await);
    assert_eq!((offsets(&full), offsets(&partial)), (vec![0, 1, 2], vec![3]));
    full.into_iter().chain(partial).for_each(PendingDelivery::ack);
    next(&mut chunks).await.into_iter().for_each(PendingDelivery::ack);
    sub.shutdown(TIMEOUT).await.unwrap();
    assert!(chunks.next().await.is_none());
    assert_eq!(cluster.committed(0), Some(5));
}

#[tokio::test]
async fn an_unacknowledged_delivery_holds_back_the_commit_and_is_reported() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let (sub, mut stream) =
        fixture.subscriber().stuck_after(Duration::from_millis(20)).stream().await.unwrap();
    next(&mut stream).await.ack();
    let held = next(&mut stream).await;
    next(&mut stream).await.ack();
    eventually("the first is committed", || cluster.committed(0) == Some(1)).await;
    eventually("the second is reported", || {
        matches!(sub.health(), Health::Degraded { causes } if matches!(causes[..], [Cause::StuckHandler { .. }]))
    })
    .await;
    assert_eq!(partition(&sub, 0).position, Some(1));
    std::thread::spawn(|| held.ack()).join().unwrap();
    eventually("all are committed", || cluster.committed(0) == Some(3)).await;
    assert_eq!(sub.health(), Health::Healthy);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn held_deliveries_count_against_the_buffer() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 1_000);
    let (sub, mut stream) = fixture.subscriber().max_buffered_messages(60).stream().await.unwrap();
    let mut held = vec![next(&mut stream).await];
    eventually("fetching pauses", || {
        held.extend(available(&mut stream));
        let paused = partition(&sub, 0).paused;
        matches!(paused, Some(PauseReason::ShareFull | PauseReason::BufferFull))
            && held.len() == sub.inspect().buffered_messages
    })
    .await;
    assert!((40..=60).contains(&held.len()), "{}", held.len());
    let left = 1_000 - held.len();
    held.into_iter().for_each(PendingDelivery::ack);
    for _ in 0..left {
        next(&mut stream).await.ack();
    }
    eventually("all are committed", || cluster.committed(0) == Some(1_000)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn dropped_and_failed_deliveries_are_retried_in_order_and_then_dead_lettered() {
    for ordering in [Ordering::Partition, Ordering::Key] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, (0..4).map(|_| "key".to_owned()));
        let (subscriber, letters) = with_dead_letters(&fixture, 2);
        let (sub, mut stream) = subscriber.ordering(ordering).stream().await.unwrap();
        for expected in [(0, 1), (0, 2), (1, 1), (1, 2), (2, 1), (3, 1)] {
            let delivery = next(&mut stream).await;
            assert_eq!((delivery.offset(), delivery.attempt()), expected, "{ordering:?}");
            match expected {
                (0, 1) => drop(delivery),
                (1, _) => delivery.fail("no stock"),
                (2, _) => delivery.fail(PermanentError::new("no such customer")),
                _ => delivery.ack(),
            }
        }
        eventually("all are committed", || cluster.committed(0) == Some(4)).await;
        assert_eq!(letters.all(), [(1, 2, "no stock".to_owned()), (2, 1, "no such customer".to_owned())]);
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn several_failures_of_a_partition_return_in_offset_order_before_later_messages() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 8);
    let (sub, mut stream) = fixture.subscriber().retry(quick(5)).stream().await.unwrap();
    let mut held: BTreeMap<_, _> = BTreeMap::new();
    for offset in 0..5 {
        held.insert(offset, next(&mut stream).await);
    }
    for offset in [3, 0, 4, 1] {
        held.remove(&offset).unwrap().fail("no stock");
    }
    held.into_values().for_each(PendingDelivery::ack);
    let rest = next(&mut stream.by_ref().chunks(7)).await;
    assert_eq!(offsets(&rest), [0, 1, 3, 4, 5, 6, 7]);
    rest.into_iter().for_each(PendingDelivery::ack);
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(cluster.committed(0), Some(8));
}

#[tokio::test]
async fn a_retry_delay_holds_back_only_the_messages_ordered_after_it() {
    for (ordering, expected) in ORDERINGS.into_iter().zip([vec![], vec![1], vec![1, 2, 3]]) {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, ["a", "b", "a", "b"].map(str::to_owned));
        let (sub, mut stream) = fixture.subscriber().ordering(ordering).stream().await.unwrap();
        eventually("all are fetched", || sub.inspect().buffered_messages == 4).await;
        next(&mut stream).await.settle(Outcome::RetryAfter(NEVER));
        assert_eq!(offsets(&available(&mut stream)), expected, "{ordering:?}");
        sub.shutdown(TIMEOUT).await.unwrap();
        assert_eq!(cluster.committed(0), Some(0));
    }
}

#[tokio::test]
async fn a_delivery_that_times_out_is_a_failed_attempt_and_its_late_acknowledgement_is_ignored() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 1);
    let (subscriber, letters) = with_dead_letters(&fixture, 2);
    let (sub, mut stream) = subscriber.timeout(Duration::from_millis(20)).stream().await.unwrap();
    let first = next(&mut stream).await;
    let second = next(&mut stream).await;
    assert_eq!((second.offset(), second.attempt()), (0, 2));
    first.ack();
    assert_eq!(counts(&sub).handled, 0);
    eventually("it is dead-lettered without a poll", || cluster.committed(0) == Some(1)).await;
    assert_eq!(letters.all(), [(0, 2, "the handler timed out after 20ms".to_owned())]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn the_rate_limit_applies() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 100);
    let (sub, mut stream) = fixture.subscriber().rate_limit(5, 2).stream().await.unwrap();
    eventually("all are fetched", || sub.inspect().buffered_messages == 100).await;
    let mut held = vec![next(&mut stream).await];
    held.extend(available(&mut stream));
    assert!(held.len() < 100);
    held.push(next(&mut stream).await);
    assert!(offsets(&held).into_iter().eq(0..i64::try_from(held.len()).unwrap()));
    drop(held);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_shutdown_ends_the_stream_and_commits_its_last_chunk() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 7);
    let (sub, stream) = fixture.subscriber().stream().await.unwrap();
    let (yielded, mut count) = tokio::sync::watch::channel(0);
    let chunks = stream.inspect(move |_| yielded.send_modify(|count| *count += 1)).chunks(100);
    let task = tokio::spawn(chunks.for_each(async |chunk| chunk.into_iter().for_each(PendingDelivery::ack)));
    count.wait_for(|count| *count == 7).await.unwrap();
    sub.shutdown(TIMEOUT).await.unwrap();
    task.await.unwrap();
    assert_eq!(cluster.committed(0), Some(7));
}

#[tokio::test]
async fn dropping_the_stream_ends_the_subscription_without_using_attempts() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 100);
    let (subscriber, letters) = with_dead_letters(&fixture, 1);
    let (sub, mut stream) = subscriber.stream().await.unwrap();
    let (first, before, after) = (next(&mut stream).await, next(&mut stream).await, next(&mut stream).await);
    drop(before);
    drop(stream);
    after.cancelled().await;
    drop(after);
    first.ack();
    tokio::time::timeout(TIMEOUT, sub.ended()).await.unwrap().unwrap_err();
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!((cluster.committed(0), counts(&sub).failures, letters.all()), (Some(1), 0, vec![]));
}

#[tokio::test]
async fn a_revocation_waits_for_held_deliveries_and_counts_only_their_acknowledgements() {
    for ordering in ORDERINGS {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, ["a", "b", "c"].map(str::to_owned));
        let (subscriber, letters) = with_dead_letters(&fixture, 1);
        let (sub, mut stream) = subscriber.ordering(ordering).stream().await.unwrap();
        let (done, failed, dropped) =
            (next(&mut stream).await, next(&mut stream).await, next(&mut stream).await);
        cluster.push_event(0, Event::Revoke(vec![0]));
        cluster.push_event(0, Event::Assign(vec![0]));
        dropped.cancelled().await;
        done.ack();
        failed.fail("interrupted");
        drop(dropped);
        let again = [next(&mut stream).await, next(&mut stream).await];
        let mut found = again.each_ref().map(|delivery| (delivery.offset(), delivery.attempt()));
        found.sort_unstable();
        assert_eq!(found, [(1, 1), (2, 1)], "{ordering:?}");
        assert_eq!((counts(&sub).drain_timeouts, letters.all()), (0, vec![]));
        drop(again);
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn an_acknowledgement_is_ignored_once_the_cancellation_was_seen() {
    for ordering in ORDERINGS {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill(0, 1);
        let (sub, mut stream) = fixture.subscriber().ordering(ordering).stream().await.unwrap();
        let order = next(&mut stream).await;
        let interrupted = async {
            order.cancelled().await;
            order.ack();
        };
        tokio::join!(sub.shutdown(TIMEOUT), interrupted).0.unwrap();
        assert_eq!((cluster.committed(0), counts(&sub).handled), (Some(0), 0), "{ordering:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_processing_with_failures_keeps_each_keys_order() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|partition| cluster.fill_keys(partition, (0..2_000).map(|n| (n % 50).to_string())));
    let (sub, stream) = fixture.subscriber().ordering(Ordering::Key).retry(quick(5)).stream().await.unwrap();
    let (seen, done) = super::Seen::pair();
    let done = std::sync::Arc::new(done);
    tokio::spawn(stream.for_each(move |delivery| {
        let done = std::sync::Arc::clone(&done);
        tokio::spawn(async move {
            if delivery.offset() % 7 != 0 || delivery.attempt() > 1 {
                done.push((delivery.partition(), delivery.offset()));
                delivery.ack();
            }
        });
        async {}
    }));
    eventually("all are committed", || (0..2).all(|partition| cluster.committed(partition) == Some(2_000)))
        .await;
    let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (partition, offset) in seen.all() {
        by_key.entry((partition, offset % 50)).or_default().push(offset);
    }
    assert_eq!(by_key.len(), 100);
    assert!(by_key.iter().all(|((_, key), offsets)| offsets.iter().copied().eq((*key..2_000).step_by(50))));
    sub.shutdown(TIMEOUT).await.unwrap();
}
