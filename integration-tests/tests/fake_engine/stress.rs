//! Many messages through every kind of worker, checked for loss and stalls.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::{Delivery, consumer::Ordering};

use crate::fixture::{Fixture, counts, now};

const PARTITIONS: i32 = 4;
const WORKERS: [usize; 4] = [1, 2, 5, 16];
/// Messages per partition and worker count, which makes 100,000 for each kind of handler.
const MESSAGES: i64 = 6250;

async fn stress(ordering: Ordering, blocking: bool) {
    for workers in WORKERS {
        let (fixture, cluster) = Fixture::new(PARTITIONS);
        let calls = Arc::new(AtomicU64::new(0));
        let seen = Arc::clone(&calls);
        let handler = move |_: Delivery| {
            seen.fetch_add(1, Relaxed);
        };
        let subscriber = fixture.subscriber().workers(workers).ordering(ordering);
        let sub = if blocking {
            now(subscriber.handle_blocking(handler)).unwrap()
        } else {
            now(subscriber.handle(move |delivery| {
                handler(delivery);
                std::future::ready(())
            }))
            .unwrap()
        };
        // Produce in bursts, so that workers run out of work and park in between.
        for part in 1..=10 {
            let count = MESSAGES / 10;
            for p in 0..PARTITIONS {
                cluster.fill_keys(p, (0..count).map(|n| (n % 97).to_string()));
            }
            eventually("this part is done", || {
                (0..PARTITIONS).all(|p| cluster.committed(p) == Some(part * count))
            })
            .await;
        }
        let all = u64::try_from(MESSAGES).unwrap() * 4;
        eventually("all are counted", || counts(&sub).handled >= all).await;
        assert_eq!((calls.load(Relaxed), counts(&sub).handled), (all, all), "{workers} workers");
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_ordering_under_load() {
    stress(Ordering::Partition, false).await;
    stress(Ordering::Partition, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_ordering_under_load() {
    stress(Ordering::Key, false).await;
    stress(Ordering::Key, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unordered_under_load() {
    stress(Ordering::Unordered, false).await;
    stress(Ordering::Unordered, true).await;
}
