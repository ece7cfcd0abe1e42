//! JSON handlers and permanent errors. The payload of a fake message is its offset.

use anyhow::Context;
use zms_integration_tests::{
    captured_log::Log,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery,
    consumer::{Batch, Exhausted, Ordering, PermanentError},
    status::{Cause, Health},
};

use super::{NEVER, Seen, quick, with_dead_letters};
use crate::fixture::{Fixture, counts, partition};

#[tokio::test]
async fn an_undecodable_message_is_dead_lettered_at_once_with_its_cause() {
    let log = Log::at(tracing::Level::WARN);
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 257);
    let ((subscriber, letters), (seen, calls)) = (with_dead_letters(&fixture, 5), Seen::pair());
    let sub = subscriber.handle_json::<u8>(move |number, delivery| {
        calls.push((i64::from(number), delivery.offset()));
        async {}
    });
    let sub = sub.await.unwrap();
    eventually("all are done", || cluster.committed(0) == Some(257)).await;
    assert_eq!(seen.all(), (0..256).map(|offset| (offset, offset)).collect::<Vec<_>>());
    let cause = "cannot decode the payload as u8: invalid value: integer, expected u8 at line 1 column 3";
    assert_eq!(letters.all(), [(256, 1, cause.to_owned())]);
    assert_eq!(log.lines(cause), 1);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_permanent_error_with_context_is_skipped_without_a_retry() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let subscriber = fixture.subscriber().retry(quick(5).then(Exhausted::Skip));
    let decode = |delivery: Delivery| delivery.json::<bool>().context("reading the flag").map(drop);
    let sub = subscriber.handle_blocking(decode).await.unwrap();
    eventually("all are done", || cluster.committed(0) == Some(3)).await;
    assert_eq!((counts(&sub).skipped, counts(&sub).retries), (3, 0));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_permanent_error_blocks_at_once_and_is_counted_once() {
    for backoff in [NEVER, std::time::Duration::from_millis(1)] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill(0, 2);
        let subscriber = fixture.subscriber().retry(quick(5).backoff(backoff, backoff));
        let sub = subscriber.handle_json::<bool>(|_, _| async {}).await.unwrap();
        let blocked = Health::Degraded { causes: vec![Cause::Blocked { partitions: vec![0] }] };
        eventually("it blocks", || sub.health() == blocked && partition(&sub, 0).trouble.is_some()).await;
        eventually("it is still retried", || backoff == NEVER || counts(&sub).retries > 6).await;
        assert!(partition(&sub, 0).trouble.unwrap().reason.contains("expected a boolean"));
        assert_eq!((counts(&sub).blocked, counts(&sub).handled), (1, 0));
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn a_permanent_error_of_a_batch_dead_letters_only_the_message_that_causes_it() {
    for ordering in [Ordering::Partition, Ordering::Key, Ordering::Unordered] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill_keys(0, (0..10).map(|_| "key".to_owned()));
        let ((subscriber, letters), (seen, stored)) = (with_dead_letters(&fixture, 1), Seen::pair());
        let subscriber = subscriber.ordering(ordering).batch_wait(NEVER);
        let sub = subscriber.handle_batch_blocking(10, move |batch: Batch| {
            if batch.iter().any(|delivery| delivery.offset() == 4) {
                return Err(PermanentError::new("a bad row"));
            }
            for delivery in batch {
                stored.push(delivery.offset());
            }
            Ok(())
        });
        let sub = sub.await.unwrap();
        eventually("all are done", || cluster.committed(0) == Some(10)).await;
        assert_eq!(letters.all(), [(4, 1, "a bad row".to_owned())], "{ordering:?}");
        let mut stored = seen.all();
        if ordering == Ordering::Unordered {
            stored.sort_unstable();
        }
        assert_eq!(stored, [0, 1, 2, 3, 5, 6, 7, 8, 9], "{ordering:?}");
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[derive(Debug, thiserror::Error)]
#[error("bad order")]
struct BadOrder(#[from] PermanentError);

#[tokio::test]
async fn the_source_of_a_handlers_own_error_makes_it_permanent() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 1);
    let (subscriber, letters) = with_dead_letters(&fixture, u32::MAX);
    let sub =
        subscriber.handle_blocking(|_| Err::<(), _>(BadOrder(PermanentError::new("no id")))).await.unwrap();
    eventually("it is done", || cluster.committed(0) == Some(1)).await;
    assert_eq!(letters.all(), [(0, 1, "bad order: no id".to_owned())]);
    sub.shutdown(TIMEOUT).await.unwrap();
}
