//! The limit for one attempt.

use std::{future::pending, time::Duration};

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery,
    consumer::Batch,
    status::{Cause, Health},
};

use super::with_dead_letters;
use crate::fixture::{Fixture, counts};

const LIMIT: Duration = Duration::from_millis(20);

async fn hang_at_offset_1(offset: i64) {
    if offset == 1 {
        pending::<()>().await;
    }
}

#[tokio::test]
async fn an_async_call_that_times_out_is_a_failed_attempt() {
    for is_batch in [false, true] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill(0, 3);
        let (subscriber, letters) = with_dead_letters(&fixture, 2);
        let subscriber = subscriber.timeout(LIMIT);
        let sub = if is_batch {
            subscriber.handle_batch(1, |batch: Batch| hang_at_offset_1(batch.as_slice()[0].offset())).await
        } else {
            subscriber.handle(|delivery: Delivery| hang_at_offset_1(delivery.offset())).await
        };
        let sub = sub.unwrap();
        eventually("all are done", || cluster.committed(0) == Some(3)).await;
        assert_eq!(letters.all(), [(1, 2, "the handler timed out after 20ms".to_owned())]);
        assert_eq!((counts(&sub).timeouts, counts(&sub).failures), (2, 2));
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn a_blocking_call_that_overruns_is_reported_and_not_overlapped() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let script = Recorder::new();
    script.hold(0, 0);
    let (subscriber, letters) = with_dead_letters(&fixture, 1);
    let calls = script.clone();
    let subscriber = subscriber.timeout(LIMIT).work_stealing(true);
    let sub = subscriber.handle_blocking(move |delivery| calls.call_blocking(&delivery)).await.unwrap();
    eventually("it is reported", || {
        matches!(sub.health(), Health::Degraded { causes } if matches!(causes[..], [Cause::StuckHandler { .. }]))
    })
    .await;
    eventually("the call has started", || script.count() > 0).await;
    // The report counts from when a worker took the message, which can be well before the call.
    let started = std::time::Instant::now();
    eventually("the call has overrun", || started.elapsed() > LIMIT).await;
    assert_eq!(script.started(0), [0]);
    script.release(0, 0);
    eventually("all are done", || cluster.committed(0) == Some(3)).await;
    assert_eq!((script.started(0), script.overlaps()), (vec![0, 1, 2], 0));
    assert!(counts(&sub).timeouts >= 1);
    assert_eq!((counts(&sub).failures, letters.all()), (0, vec![]));
    sub.shutdown(TIMEOUT).await.unwrap();
}
