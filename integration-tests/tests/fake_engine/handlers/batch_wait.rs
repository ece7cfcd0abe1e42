//! Batches that wait for more messages.

use std::time::Duration;

use zms_core::migration::CutoverOffsets;
use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::{
    Subscriber, Subscription,
    consumer::{Batch, Ordering},
};

use super::{NEVER, Seen};
use crate::{
    fake::Event,
    fixture::{Fixture, counts},
};

/// Records the size of each batch.
async fn subscribe(subscriber: Subscriber, max: usize) -> (Subscription, Seen<usize>) {
    let (sizes, calls) = Seen::pair();
    (subscriber.handle_batch_blocking(max, move |batch: Batch| calls.push(batch.len())).await.unwrap(), sizes)
}

async fn until_buffered(sub: &Subscription, messages: usize) {
    eventually("the messages are fetched", || sub.inspect().buffered_messages == messages).await;
}

#[tokio::test]
async fn messages_that_arrive_one_by_one_fill_whole_batches() {
    for ordering in [Ordering::Partition, Ordering::Unordered] {
        let (fixture, cluster) = Fixture::new(1);
        let (sub, sizes) = subscribe(fixture.subscriber().ordering(ordering).batch_wait(NEVER), 500).await;
        for _ in 0..1_007 {
            cluster.fill(0, 1);
            tokio::time::sleep(Duration::from_micros(100)).await;
        }
        eventually("two batches are done", || cluster.committed(0) == Some(1_000)).await;
        sub.shutdown(TIMEOUT).await.unwrap();
        assert_eq!((sizes.all(), cluster.committed(0)), (vec![500, 500], Some(1_000)), "{ordering:?}");
    }
}

#[tokio::test]
async fn a_partial_batch_is_handled_when_its_wait_ends() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 7);
    let (sub, sizes) = subscribe(fixture.subscriber().batch_wait(Duration::from_millis(50)), 500).await;
    eventually("all are done", || cluster.committed(0) == Some(7)).await;
    assert_eq!(sizes.all().iter().sum::<usize>(), 7);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_waiting_batch_delays_neither_its_worker_nor_a_revocation() {
    let (fixture, cluster) = Fixture::new(2);
    let cluster = cluster.manual_assignment();
    cluster.fill(0, 3);
    let (sub, sizes) = subscribe(fixture.subscriber().workers(1).batch_wait(NEVER), 10).await;
    eventually("the consumer is open", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0, 1]));
    until_buffered(&sub, 3).await;
    cluster.fill(1, 10);
    eventually("the other partition is handled", || cluster.committed(1) == Some(10)).await;
    cluster.push_event(0, Event::Revoke(vec![0]));
    eventually("the waiting messages are dropped", || counts(&sub).dropped == 3).await;
    until_buffered(&sub, 0).await;
    assert_eq!((sizes.all(), cluster.committed(0), counts(&sub).drain_timeouts), (vec![10], Some(0), 0));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_buffer_smaller_than_the_batch_does_not_stall() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 300);
    let (sub, _) = subscribe(fixture.subscriber().max_buffered_messages(30).batch_wait(NEVER), 500).await;
    eventually("all but the last share are done", || cluster.committed(0) > Some(270)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_migration_ends_the_wait() {
    let (fixture, source) = Fixture::new(1);
    fixture.engine.cluster("b", 1);
    source.fill(0, 7);
    let (sub, sizes) = subscribe(fixture.subscriber().batch_wait(NEVER), 500).await;
    until_buffered(&sub, 7).await;
    let cutover = CutoverOffsets {
        id: "m1".to_owned(),
        drain_to: vec![7],
        base_start: vec![0],
        ..CutoverOffsets::default()
    };
    fixture.set_migration("drain", &cutover);
    eventually("the source is drained", || source.committed(0) == Some(7)).await;
    assert_eq!(sizes.all(), [7]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_wait_without_a_batch_handler_is_rejected() {
    let (fixture, _) = Fixture::new(1);
    let error = fixture.subscriber().batch_wait(NEVER).handle(|_| async {}).await.unwrap_err();
    assert!(error.to_string().contains("batch_wait needs a batch handler"), "{error}");
}
