//! Resizing the worker pool under load.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, Subscription,
    consumer::{Ordering, ResizeError},
};

use crate::fixture::{Fixture, counts, now};

/// Subscribes with either kind of handler.
fn subscribe(script: &Recorder, fixture: &Fixture, ordering: Ordering, blocking: bool) -> Subscription {
    let subscriber = fixture.subscriber().ordering(ordering);
    if !blocking {
        return script.subscribe(subscriber);
    }
    now(script.attach_blocking(subscriber))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_holds_while_the_number_of_workers_changes() {
    const COUNT: i64 = 1000;
    for (ordering, blocking) in
        [(Ordering::Partition, false), (Ordering::Partition, true), (Ordering::Key, false)]
    {
        let (fixture, cluster) = Fixture::new(3);
        for p in 0..3 {
            cluster.fill_keys(p, (0..COUNT).map(|n| format!("p{p}k{}", n % 20)));
        }
        let script = Recorder::new();
        let sub = subscribe(&script, &fixture, ordering, blocking);
        let mut sizes = [1, 5, 2, 8, 3].into_iter().cycle();
        eventually("all is done", || {
            sub.resize(sizes.next().unwrap()).unwrap();
            (0..3).all(|p| cluster.committed(p) == Some(COUNT))
        })
        .await;
        assert_eq!(script.key_overlaps(), 0);
        if ordering == Ordering::Partition {
            assert_eq!(script.overlaps(), 0);
            (0..3).for_each(|p| assert_eq!(script.started(p), (0..COUNT).collect::<Vec<_>>()));
        }
        for (p, key) in (0..3).flat_map(|p| (0..20).map(move |key| (p, key))) {
            let offsets: Vec<i64> = (0..COUNT).filter(|offset| offset % 20 == key).collect();
            assert_eq!(script.started_for_key(&format!("p{p}k{key}")), offsets);
        }
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn added_workers_unblock_a_stuck_pool() {
    for blocking in [false, true] {
        for ordering in [Ordering::Partition, Ordering::Key, Ordering::Unordered] {
            let (fixture, cluster) = Fixture::new(2);
            (0..2).for_each(|p| cluster.fill_keys(p, (0..300).map(|n| format!("{n}"))));
            let script = Recorder::new();
            script.hold(0, 0);
            let sub = subscribe(&script, &fixture, ordering, blocking);
            sub.resize(1).unwrap();
            eventually("one is stuck", || script.started(0).contains(&0)).await;
            sub.resize(2).unwrap();
            eventually("the other partition is done", || cluster.committed(1) == Some(300)).await;
            script.release(0, 0);
            eventually("all is done", || cluster.committed(0) == Some(300)).await;
            assert_eq!(script.count(), 600);
            sub.shutdown(TIMEOUT).await.unwrap();
        }
    }
}

#[tokio::test]
async fn partition_changes_worker_after_its_running_message() {
    let (fixture, cluster) = Fixture::new(4);
    (0..4).for_each(|p| cluster.fill(p, 300));
    let script = Recorder::new();
    script.hold(3, 10);
    let sub = script.subscribe(fixture.subscriber().workers(4));
    eventually("the others are done", || (0..3).all(|p| cluster.committed(p) == Some(300))).await;
    eventually("one is being handled", || script.started(3).len() == 11).await;
    sub.resize(1).unwrap();
    (0..3).for_each(|p| cluster.fill(p, 300));
    eventually("the others continue", || (0..3).all(|p| cluster.committed(p) == Some(600))).await;
    assert_eq!(script.started(3).len(), 11);
    script.release(3, 10);
    eventually("the partition continues on its new worker", || cluster.committed(3) == Some(300)).await;
    assert_eq!(script.overlaps(), 0);
    assert_eq!(script.started(3), (0..300).collect::<Vec<_>>());
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn surplus_workers_exit_after_their_current_message() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 8);
    let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let go = Arc::new(tokio::sync::Semaphore::new(0));
    let (inside, highest, gate) = (Arc::clone(&running), Arc::clone(&most), Arc::clone(&go));
    let handler = move |_: Delivery| {
        let (inside, highest, gate) = (Arc::clone(&inside), Arc::clone(&highest), Arc::clone(&gate));
        async move {
            highest.fetch_max(inside.fetch_add(1, SeqCst) + 1, SeqCst);
            gate.acquire().await.unwrap().forget();
            inside.fetch_sub(1, SeqCst);
        }
    };
    let subscriber = fixture.subscriber().workers(8).ordering(Ordering::Unordered);
    let sub = now(subscriber.handle(handler)).unwrap();
    eventually("all workers are busy", || running.load(SeqCst) == 8).await;
    cluster.fill(0, 100);
    sub.resize(2).unwrap();
    eventually("more is there than is handled", || sub.inspect().buffered_messages > 50).await;
    go.add_permits(8);
    eventually("the first are done", || counts(&sub).handled == 8).await;
    eventually("two workers continue", || running.load(SeqCst) == 2).await;
    most.store(0, SeqCst);
    go.add_permits(100);
    eventually("all is done", || cluster.committed(0) == Some(108)).await;
    assert!(most.load(SeqCst) <= 2, "{} at a time", most.load(SeqCst));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn invalid_resize_is_rejected_and_changes_nothing() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    assert!(matches!(sub.resize(0), Err(ResizeError::None { .. })));
    eventually("it works on", || cluster.committed(0) == Some(3)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    assert!(matches!(sub.resize(2), Err(ResizeError::Closed { .. })));
}
