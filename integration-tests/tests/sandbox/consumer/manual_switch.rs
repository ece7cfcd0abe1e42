//! Manual switches of a group to another cluster.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::sync::watch;
use zms_core::metadata::ConsumeFrom;

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::status::{Cause, Health};

use super::support::{Kafka, LONG_SESSION, STEADY_SESSION, route, subscriber, until_committed};

const NEVER: Duration = Duration::from_secs(3600);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_drain_the_old_cluster_and_start_the_new_one_at_its_beginning() {
    let (a, b) = (Kafka::start("a", 4), Kafka::start("b", 4));
    let latest = |kafka: &Kafka| {
        let mut route = route(&kafka.spec);
        Arc::make_mut(&mut route).consume_from = ConsumeFrom::Latest;
        route
    };
    let sender = watch::Sender::new(latest(&a));
    let handler = Recorder::new();
    let [first, second] = [(); 2].map(|()| {
        let (name, value) = STEADY_SESSION;
        // Each partition has its own worker, so that the stuck message delays no other partition.
        handler.subscribe(subscriber(&sender).workers(4).property(name, value).switch_limit(NEVER))
    });
    let held = |n: usize| [&first, &second].iter().all(|sub| sub.inspect().partitions.len() == n);
    eventually("both have partitions", || held(2)).await;
    handler.hold(3, 60);
    (0..4).for_each(|p| a.fill(p, 100));
    (0..4).for_each(|p| b.fill(p, 40));
    eventually("one message is stuck", || a.committed().get(&3) == Some(&60)).await;
    sender.send_replace(latest(&b));
    eventually("the rest of the old cluster is done", || (0..3).all(|p| a.committed().get(&p) == Some(&100)))
        .await;
    assert_eq!(b.committed().len(), 0, "no member has joined the new cluster");
    handler.release_all();
    until_committed(&b, 4, 40).await;
    until_committed(&a, 4, 100).await;
    for p in 0..4 {
        assert_eq!(handler.offsets()[&("a".to_owned(), p)], (0..100).collect::<Vec<_>>());
        // Duplicates are possible here: unlike a broker, the mock cluster rejects the first member's commits while the
        // second joins.
        let offsets: BTreeSet<i64> = handler.offsets()[&("b".to_owned(), p)].iter().copied().collect();
        assert_eq!(offsets, (0..40).collect());
    }
    for sub in [first, second] {
        let counts = sub.inspect().counts;
        assert_eq!((counts.switches, counts.forced_switches), (1, 0));
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_old_cluster_is_finished_when_it_returns() {
    let (a, b) = (Kafka::start("a", 1), Kafka::start("b", 1));
    a.fill(0, 5);
    b.fill(0, 5);
    let sender = watch::Sender::new(route(&a.spec));
    let handler = Recorder::new();
    let sub =
        handler.subscribe(subscriber(&sender).switch_limit(NEVER).unreachable_limit(Duration::from_secs(1)));
    until_committed(&a, 1, 5).await;
    a.mock.all_brokers_down().unwrap();
    sender.send_replace(route(&b.spec));
    let names_a = |cause: &Cause| matches!(cause, Cause::Move { cluster, .. } if cluster.as_str() == "a");
    let is_reported = || matches!(sub.health(), Health::Degraded { causes } if causes.iter().any(names_a));
    eventually("the health names the old cluster", is_reported).await;
    assert_eq!(handler.count(), 5);
    a.mock.all_brokers_up().unwrap();
    until_committed(&b, 1, 5).await;
    assert_eq!(sub.inspect().counts.forced_switches, 0);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_switches_handle_each_message_once() {
    let (a, b) = (Kafka::start("a", 2), Kafka::start("b", 2));
    let sender = watch::Sender::new(route(&a.spec));
    let handler = Recorder::new();
    let (name, value) = LONG_SESSION;
    let sub = handler.subscribe(subscriber(&sender).property(name, value).switch_limit(NEVER));
    for round in 1..=2 {
        for kafka in [&a, &b] {
            sender.send_replace(route(&kafka.spec));
            (0..2).for_each(|p| kafka.fill(p, 20));
            until_committed(kafka, 2, 20 * round).await;
        }
    }
    let whole: Vec<i64> = (0..40).collect();
    assert!(handler.offsets().values().all(|offsets| *offsets == whole), "{:?}", handler.offsets());
    assert_eq!(sub.inspect().counts.switches, 3);
    sub.shutdown(TIMEOUT).await.unwrap();
}
