//! Work stealing and stuck handlers, for every kind of handler.

use std::time::Duration;

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, Outcome, Subscriber, Subscription,
    consumer::Batch,
    status::{Cause, Health},
};

use crate::fixture::{Fixture, counts, now, partition};

#[derive(Debug, Clone, Copy)]
enum HandlerKind {
    Async,
    Blocking,
    AsyncBatch,
    BlockingBatch,
}

const KINDS: [HandlerKind; 4] =
    [HandlerKind::Async, HandlerKind::Blocking, HandlerKind::AsyncBatch, HandlerKind::BlockingBatch];

/// Decides the outcome of a handler call from its first message.
type Decide = fn(&Delivery) -> Outcome;

/// Subscribes with a handler that passes the messages of successful calls to `script`.
fn subscribe(kind: HandlerKind, subscriber: Subscriber, script: &Recorder, decide: Decide) -> Subscription {
    let script = script.clone();
    let call = move |messages: Vec<Delivery>| {
        let script = script.clone();
        async move {
            let outcome = decide(&messages[0]);
            if outcome == Outcome::Done {
                for message in &messages {
                    script.call(message).await;
                }
            }
            tokio::task::yield_now().await;
            outcome
        }
    };
    let runtime = tokio::runtime::Handle::current();
    let all = |batch: Batch| batch.into_iter().collect();
    match kind {
        HandlerKind::Async => now(subscriber.handle(move |one| call(vec![one]))),
        HandlerKind::Blocking => {
            now(subscriber.handle_blocking(move |one| runtime.block_on(call(vec![one]))))
        }
        HandlerKind::AsyncBatch => now(subscriber.handle_batch(7, move |batch| call(all(batch)))),
        HandlerKind::BlockingBatch => {
            now(subscriber.handle_batch_blocking(7, move |batch| runtime.block_on(call(all(batch)))))
        }
    }
    .unwrap()
}

#[tokio::test]
async fn a_hung_handler_blocks_the_other_partitions_of_its_worker_only_without_stealing() {
    for (kind, stealing) in KINDS.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let (fixture, cluster) = Fixture::new(3);
        let script = Recorder::new();
        script.hold(0, 0);
        cluster.fill(0, 100);
        let sub = subscribe(kind, fixture.subscriber().work_stealing(stealing), &script, |_| Outcome::Done);
        eventually("the handler hangs", || script.started(0) == [0]).await;
        cluster.fill(2, 100);
        if stealing {
            eventually("partition 2 is handled", || cluster.committed(2) == Some(100)).await;
        } else {
            eventually("partition 2 is queued", || partition(&sub, 2).queued_messages == 100).await;
            cluster.fill(1, 100);
            eventually("partition 1 is handled", || cluster.committed(1) == Some(100)).await;
            assert!(script.started(2).is_empty(), "{kind:?}");
        }
        assert_eq!(script.started(0), [0], "{kind:?}");
        script.release(0, 0);
        eventually("all is handled", || [0, 2].iter().all(|p| cluster.committed(*p) == Some(100))).await;
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stealing_keeps_order_across_retries_and_resizes() {
    const COUNT: i64 = 500;
    for kind in KINDS {
        let (fixture, cluster) = Fixture::new(6);
        (0..6).for_each(|p| cluster.fill(p, COUNT));
        let script = Recorder::new();
        let sub = subscribe(kind, fixture.subscriber().work_stealing(true), &script, |first| {
            let fails = first.offset() % 10 == 0 && first.attempt() == 1;
            if fails { Outcome::RetryAfter(Duration::from_millis(1)) } else { Outcome::Done }
        });
        let mut sizes = [1, 5, 2, 8, 3].into_iter().cycle();
        eventually("all is handled", || {
            sub.resize(sizes.next().unwrap()).unwrap();
            (0..6).all(|p| cluster.committed(p) == Some(COUNT))
        })
        .await;
        (0..6).for_each(|p| assert_eq!(script.started(p), (0..COUNT).collect::<Vec<_>>(), "{kind:?}"));
        assert_eq!(script.overlaps(), 0, "{kind:?}");
        assert!(counts(&sub).retries >= 6, "{kind:?}");
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn a_stuck_handler_degrades_health_until_it_returns() {
    const THRESHOLD: Duration = Duration::from_millis(200);
    for kind in KINDS {
        let (fixture, cluster) = Fixture::new(4);
        let script = Recorder::new();
        // Partition 0 waits for a retry and partition 3 for its worker. Neither is in a handler call.
        let sub = subscribe(kind, fixture.subscriber().stuck_after(THRESHOLD), &script, |first| {
            if first.partition() == 0 { Outcome::RetryAfter(TIMEOUT * 10) } else { Outcome::Done }
        });
        cluster.fill(0, 1);
        eventually("a retry is pending", || {
            counts(&sub).failures == 1
                && partition(&sub, 0).oldest.is_some_and(|oldest| oldest.worker.is_none())
                && sub.health() == Health::Healthy
        })
        .await;
        script.hold(1, 0);
        cluster.fill(1, 1);
        eventually("the handler hangs", || script.started(1) == [0]).await;
        cluster.fill(3, 1);
        eventually("health is degraded", || sub.health() != Health::Healthy).await;

        let health = sub.health();
        let Health::Degraded { causes } = &health else { panic!("{health:?}") };
        let [Cause::StuckHandler { partitions, .. }] = &causes[..] else { panic!("{causes:?}") };
        assert_eq!(partitions, &[1], "{kind:?}");
        assert!(health.is_ready() && health.is_alive());
        assert_eq!(serde_json::to_value(&health).unwrap()["causes"][0]["cause"], "stuckHandler");
        script.release(1, 0);
        eventually("health recovers", || sub.health() == Health::Healthy).await;
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}
