//! No call and no retry begins while a partition is paused, although its messages are buffered.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually, within},
};
use zms_sdk::{
    Delivery, Outcome, RetryPolicy, Subscription,
    consumer::{Batch, Ordering, PendingDelivery},
    status::{Health, PauseReason},
};

use crate::{
    fake::FakeCluster,
    fixture::{Fixture, counts, partition},
};

const ORDERINGS: [Ordering; 3] = [Ordering::Partition, Ordering::Key, Ordering::Unordered];

/// Waits for a few polls, in which workers that ignored the pause would begin calls.
async fn some_polls(cluster: &FakeCluster) {
    let polls = cluster.state().members[0].polls;
    eventually("polling continues", || cluster.state().members[0].polls > polls + 3).await;
}

async fn await_buffered(sub: &Subscription, messages: usize) {
    eventually("the backlog is buffered", || sub.inspect().buffered_messages == messages).await;
}

#[tokio::test]
async fn a_pause_or_a_suspension_lets_the_running_call_finish_and_begins_no_other() {
    for (ordering, is_suspension) in ORDERINGS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, (0..100).map(|n| format!("k{}", n % 7)));
        let calls = Recorder::new();
        calls.hold_all();
        let sub = calls.subscribe(fixture.subscriber().ordering(ordering).workers(1));
        calls.at_least(1).await;
        await_buffered(&sub, 100).await;
        if is_suspension {
            fixture.change(|route| route.suspended = true);
            eventually("it is suspended", || partition(&sub, 0).paused == Some(PauseReason::Suspended)).await;
        } else {
            sub.pause();
        }
        calls.release_all();
        eventually("the running call is committed", || cluster.committed(0) == Some(1)).await;
        some_polls(&cluster).await;
        assert_eq!((calls.count(), sub.health()), (1, Health::Healthy), "{ordering:?}");

        fixture.change(|route| route.suspended = false);
        sub.resume();
        eventually("the rest is handled", || cluster.committed(0) == Some(100)).await;
        assert_eq!(calls.count(), 100);
        assert!(ordering == Ordering::Unordered || calls.started_for_key("k3").is_sorted(), "{ordering:?}");
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn the_worker_of_a_paused_partition_serves_its_other_partitions() {
    for ordering in ORDERINGS {
        let (fixture, cluster) = Fixture::new(2);
        cluster.fill_keys(0, (0..50).map(|n| format!("k{n}")));
        let calls = Recorder::new();
        calls.hold_all();
        let sub = calls.subscribe(fixture.subscriber().ordering(ordering).workers(1));
        calls.at_least(1).await;
        await_buffered(&sub, 50).await;
        sub.pause_partitions(&[0]);
        calls.release_all();
        cluster.fill(1, 200);
        eventually("the other partition is handled", || cluster.committed(1) == Some(200)).await;
        assert_eq!(calls.started(0), [0], "{ordering:?}");
        sub.resume_partitions(&[0]);
        eventually("it continues", || cluster.committed(0) == Some(50)).await;
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn a_paused_message_uses_no_attempt() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let calls = Recorder::new();
    calls.hold_all();
    let recorder = calls.clone();
    let policy = RetryPolicy::new().backoff(Duration::from_millis(1), Duration::from_millis(1));
    let sub = fixture.subscriber().retry(policy).handle_batch_blocking(10, move |batch: Batch| {
        let first: &Delivery = &batch.as_slice()[0];
        recorder.call_blocking(first);
        if first.attempt() == 1 { Outcome::Retry } else { Outcome::Done }
    });
    let sub = sub.await.unwrap();
    calls.at_least(1).await;
    sub.pause();
    calls.release_all();
    eventually("the call has failed", || counts(&sub).failures == 3).await;
    some_polls(&cluster).await;
    assert_eq!((calls.count(), counts(&sub).retries), (1, 0));
    sub.resume();
    eventually("the retry succeeds", || cluster.committed(0) == Some(3)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_paused_stream_yields_nothing() {
    for ordering in ORDERINGS {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, (0..10).map(|n| format!("k{n}")));
        let (sub, mut stream) = fixture.subscriber().ordering(ordering).stream().await.unwrap();
        await_buffered(&sub, 10).await;
        sub.pause();
        assert!(stream.next().now_or_never().is_none(), "{ordering:?}");
        sub.resume();
        for offset in 0..10 {
            let delivery = within("a message", stream.next()).await.unwrap();
            assert_eq!(delivery.offset(), offset);
            delivery.ack();
        }
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn a_chunk_that_began_before_a_pause_waits_for_its_end() {
    for ordering in ORDERINGS {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, (0..3).map(|n| format!("k{n}")));
        let (sub, stream) = fixture.subscriber().ordering(ordering).stream().await.unwrap();
        let mut chunks = stream.chunks(4);
        await_buffered(&sub, 3).await;
        assert!(chunks.next().now_or_never().is_none());
        sub.pause();
        tokio::time::pause();
        let waited = tokio::time::timeout(TIMEOUT, chunks.next()).await;
        tokio::time::resume();
        assert!(waited.is_err(), "{ordering:?}");

        sub.resume();
        let chunk = within("a chunk", chunks.next()).await.unwrap();
        let seen: Vec<_> = chunk.iter().map(|it| (it.offset(), it.attempt())).collect();
        assert_eq!(seen, [(0, 1), (1, 1), (2, 1)], "{ordering:?}");
        chunk.into_iter().for_each(PendingDelivery::ack);
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn a_paused_subscription_leaves_its_buffer_to_the_next_owner() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|p| cluster.fill(p, 20));
    let (paused, other) = (Recorder::new(), Recorder::new());
    paused.hold_all();
    let first = paused.subscribe(fixture.subscriber().ordering(Ordering::Unordered).workers(1));
    paused.at_least(1).await;
    await_buffered(&first, 40).await;
    first.pause();
    paused.release_all();
    let second = other.subscribe(fixture.subscriber());
    eventually("the new owner handles its partition", || cluster.committed(1) == Some(20)).await;
    eventually("its messages are freed", || first.inspect().buffered_messages <= 20).await;
    first.shutdown(TIMEOUT).await.unwrap();
    eventually("all is handled", || cluster.committed(0) == Some(20)).await;
    assert_eq!((paused.count(), other.count()), (1, 39));
    second.shutdown(TIMEOUT).await.unwrap();
}
