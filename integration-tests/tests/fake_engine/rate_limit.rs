//! Rate limits and adaptive concurrency.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, SubscribeError,
    consumer::{Batch, Ordering, ResizeError},
};

use crate::fixture::{Fixture, counts, now};

#[tokio::test]
async fn handling_does_not_exceed_the_rate_limit() {
    for ordering in [Ordering::Partition, Ordering::Key, Ordering::Unordered] {
        let (fixture, cluster) = Fixture::new(2);
        (0..2).for_each(|p| cluster.fill_keys(p, (0..20).map(|n| n.to_string())));
        let subscriber = fixture.subscriber().workers(3).ordering(ordering).rate_limit(30, 10);
        let began = Instant::now();
        let sub = now(subscriber.handle_blocking(|_: Delivery| ())).unwrap();
        eventually("all is done", || (0..2).all(|p| cluster.committed(p) == Some(20))).await;
        // Ten at once, and thirty more in a second.
        assert!(began.elapsed() >= Duration::from_millis(990), "{:?}", began.elapsed());
        eventually("all are counted", || counts(&sub).handled >= 40).await;
        assert_eq!(counts(&sub).handled, 40);
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn each_message_of_a_batch_counts() {
    for ordering in [Ordering::Partition, Ordering::Unordered] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill(0, 40);
        let subscriber = fixture.subscriber().ordering(ordering).rate_limit(30, 10);
        let began = Instant::now();
        let handler = |batch: Batch| async move { assert!(batch.len() <= 10) };
        let sub = now(subscriber.handle_batch(25, handler)).unwrap();
        eventually("all is done", || cluster.committed(0) == Some(40)).await;
        assert!(began.elapsed() >= Duration::from_millis(990), "{:?}", began.elapsed());
        assert_eq!((counts(&sub).handled, counts(&sub).failures), (40, 0));
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn rate_limited_workers_do_not_delay_shutdown() {
    for blocking in [false, true] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill(0, 1000);
        let subscriber = fixture.subscriber().rate_limit(1, 1).drain_limit(Duration::from_secs(100));
        let sub = if blocking {
            now(subscriber.handle_blocking(|_: Delivery| ())).unwrap()
        } else {
            now(subscriber.handle(|_: Delivery| std::future::ready(()))).unwrap()
        };
        eventually("one is done", || counts(&sub).handled > 0).await;
        sub.shutdown(TIMEOUT).await.unwrap();
        assert!(counts(&sub).handled < 1000);
    }
}

#[tokio::test]
async fn adaptive_concurrency_grows_while_latency_is_flat() {
    let (fixture, cluster) = Fixture::new(1);
    let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (inside, highest) = (Arc::clone(&running), Arc::clone(&most));
    let handler = move |_: Delivery| {
        let (inside, highest) = (Arc::clone(&inside), Arc::clone(&highest));
        async move {
            highest.fetch_max(inside.fetch_add(1, SeqCst) + 1, SeqCst);
            tokio::time::sleep(Duration::from_millis(2)).await;
            inside.fetch_sub(1, SeqCst);
        }
    };
    let subscriber = fixture.subscriber().ordering(Ordering::Unordered).adaptive(1..=3);
    let sub = now(subscriber.handle(handler)).unwrap();
    let mut filled = 0;
    eventually("it has grown", || {
        if counts(&sub).handled + 500 > filled {
            cluster.fill(0, 1000);
            filled += 1000;
        }
        most.load(SeqCst) >= 2
    })
    .await;
    assert!(matches!(sub.resize(2), Err(ResizeError::Adaptive { .. })));
    sub.shutdown(TIMEOUT).await.unwrap();
    assert!(most.load(SeqCst) <= 3);
}

#[tokio::test]
async fn adaptive_concurrency_carries_over_to_the_next_cluster() {
    let (fixture, cluster) = Fixture::new(1);
    let next = fixture.engine.cluster("b", 1);
    // `started` counts the messages started on the next cluster until four run concurrently there.
    let (running, most, begun) = (AtomicUsize::new(0), AtomicUsize::new(0), AtomicUsize::new(0));
    let seen = Arc::new((running, most, begun));
    let of_handler = Arc::clone(&seen);
    let handler = move |delivery: Delivery| {
        let seen = Arc::clone(&of_handler);
        let is_next = delivery.cluster().as_str() == "b";
        async move {
            let (running, most, begun) = &*seen;
            let now = running.fetch_add(1, SeqCst) + 1;
            if is_next && begun.load(SeqCst) < 1_000_000 {
                begun.fetch_add(if now >= 4 { 1_000_000 } else { 1 }, SeqCst);
            } else {
                most.fetch_max(now, SeqCst);
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
            running.fetch_sub(1, SeqCst);
        }
    };
    let subscriber = fixture.subscriber().ordering(Ordering::Unordered).adaptive(1..=16);
    let sub = now(subscriber.handle(handler)).unwrap();
    let mut filled = 0;
    eventually("eight run at a time", || {
        if counts(&sub).handled + 500 > filled {
            cluster.fill(0, 1000);
            filled += 1000;
        }
        seen.1.load(SeqCst) >= 8
    })
    .await;
    // Handle single messages, so that the latest samples say nothing about the possible concurrency.
    eventually("all is done", || cluster.committed(0) == Some(filled.try_into().unwrap())).await;
    for one in counts(&sub).handled + 1..=filled + 100 {
        cluster.fill(0, 1);
        eventually("one more is done", || counts(&sub).handled == one).await;
    }
    next.fill(0, 20_000);
    fixture.switch_to("b");
    eventually("four run at a time there", || seen.2.load(SeqCst) >= 1_000_000).await;
    let alone = seen.2.load(SeqCst) - 1_000_000;
    assert!(alone < 50, "{alone} messages were handled by fewer");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn invalid_limits_are_rejected() {
    let (fixture, _) = Fixture::new(1);
    for subscriber in [fixture.subscriber().rate_limit(0, 1), fixture.subscriber().adaptive(0..=4)] {
        let refused = now(subscriber.handle_blocking(|_: Delivery| ()));
        assert!(matches!(refused, Err(SubscribeError::Option { .. })), "{refused:?}");
    }
}

#[tokio::test]
async fn the_workers_share_the_permits() {
    const PARTITIONS: i32 = 4;
    for is_blocking in [true, false] {
        let (fixture, cluster) = Fixture::new(PARTITIONS);
        (0..PARTITIONS).for_each(|partition| cluster.fill(partition, 1000));
        let (handled, subscriber) = (Recorder::new(), fixture.subscriber().workers(4).rate_limit(200, 1));
        let sub = if is_blocking {
            handled.attach_blocking(subscriber).await
        } else {
            handled.attach(subscriber).await
        };
        handled.at_least(200).await;
        sub.shutdown(TIMEOUT).await.unwrap();
        let calls: Vec<usize> = (0..PARTITIONS).map(|partition| handled.started(partition).len()).collect();
        assert!(calls.iter().all(|calls| *calls >= 10), "{calls:?}, blocking: {is_blocking}");
    }
}
