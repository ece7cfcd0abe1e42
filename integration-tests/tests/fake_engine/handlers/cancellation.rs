//! The signal for a shutdown or a revocation.

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, await_that, eventually},
};
use zms_sdk::{Delivery, Outcome, consumer::Batch};

use super::{Seen, with_dead_letters};
use crate::{
    fake::Event,
    fixture::{Fixture, counts},
};

#[tokio::test]
async fn a_handler_that_stops_at_shutdown_leaves_its_message_whatever_it_returns() {
    for outcome in [Outcome::Done, Outcome::Retry, Outcome::dead_letter("interrupted")] {
        for kind in ["async", "batch", "blocking"] {
            let (fixture, cluster) = Fixture::new(1);
            cluster.fill(0, 3);
            let ((subscriber, letters), (seen, calls)) = (with_dead_letters(&fixture, 1), Seen::pair());
            let called = {
                let outcome = outcome.clone();
                move || {
                    calls.push(());
                    outcome.clone()
                }
            };
            let single = |delivery: Delivery, outcome| async move {
                delivery.cancelled().await;
                outcome
            };
            let batch = |batch: Batch, outcome| async move {
                batch.cancelled().await;
                outcome
            };
            let blocking = |delivery: Delivery, outcome| {
                await_that("the call is cancelled", || delivery.is_cancelled());
                outcome
            };
            let sub = match kind {
                "async" => subscriber.handle(move |it| single(it, called())).await,
                "batch" => subscriber.handle_batch(3, move |it| batch(it, called())).await,
                _ => subscriber.handle_blocking(move |it| blocking(it, called())).await,
            };
            let sub = sub.unwrap();
            eventually("the handler runs", || !seen.all().is_empty()).await;
            sub.shutdown(TIMEOUT).await.unwrap();
            let found = (cluster.committed(0), letters.all(), counts(&sub).failures, seen.all().len());
            assert_eq!(found, (Some(0), vec![], 0, 1), "{kind} {outcome:?}");
        }
    }
}

#[tokio::test]
async fn a_revocation_cancels_only_its_partition_and_the_message_returns_as_attempt_1() {
    let (fixture, cluster) = Fixture::new(2);
    let cluster = cluster.manual_assignment();
    (0..2).for_each(|partition| cluster.fill(partition, 1));
    let (subscriber, letters) = with_dead_letters(&fixture, 1);
    let seen = Recorder::new();
    let calls = seen.clone();
    let sub = subscriber.handle(move |delivery: Delivery| {
        calls.record(&delivery);
        async move {
            delivery.cancelled().await;
            Err::<(), _>("interrupted")
        }
    });
    let sub = sub.await.unwrap();
    eventually("the consumer is open", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0, 1]));
    eventually("both run", || seen.count() == 2).await;
    cluster.push_event(0, Event::Revoke(vec![0]));
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("the message returns", || seen.count() == 3).await;
    let mut found: Vec<_> = seen
        .deliveries()
        .iter()
        .map(|it| (it.partition(), it.offset(), it.attempt(), it.is_cancelled()))
        .collect();
    found.sort_unstable();
    assert_eq!(found, [(0, 0, 1, false), (0, 0, 1, true), (1, 0, 1, false)]);
    assert_eq!((counts(&sub).drain_timeouts, letters.all()), (0, vec![]));
    sub.shutdown(TIMEOUT).await.unwrap();
}
