//! Every kind of handler in a migration.

use std::{
    future::{pending, ready},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::StreamExt;
use zms_integration_tests::{
    deployment::WorkloadHandler,
    recorder::number_of,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, Message, RetryPolicy, Subscriber, Subscription,
    consumer::{Batch, Exhausted, PermanentError},
};

use super::{
    fixture::{Fixture, Migration},
    traffic::{PROGRESS, load, reader_workload},
};

const RETRY: RetryPolicy = RetryPolicy::new().backoff(Duration::from_millis(1), Duration::from_millis(2));

/// Selects the attempts that fail.
fn fails(delivery: &Delivery) -> bool {
    delivery.offset() % 100 == 1 && delivery.attempt() == 1
}

/// Starts the kind of handler that `group` names.
async fn subscribe(group: &str, subscriber: Subscriber, handled: WorkloadHandler) -> Subscription {
    let subscriber = subscriber.retry(RETRY).commit_interval(Duration::from_millis(50));
    match group {
        "json" => {
            let subscriber = subscriber.retry(RETRY.then(Exhausted::DeadLetter));
            let call = move |number: u64, delivery: Delivery| {
                // A retry of a rejected message would be recorded as a duplicate.
                handled.record(&delivery);
                ready(if number.is_multiple_of(50) { Err(PermanentError::new("rejected")) } else { Ok(()) })
            };
            subscriber.handle_json(call).await
        }
        "timeout" => {
            let call = async |handled: WorkloadHandler, delivery: Delivery| {
                if fails(&delivery) {
                    pending::<()>().await;
                }
                handled.record(&delivery);
            };
            subscriber.timeout(Duration::from_millis(10)).handle(move |it| call(handled.clone(), it)).await
        }
        "batch" => {
            let call = move |batch: Batch| batch.iter().for_each(|delivery| handled.record(delivery));
            subscriber.batch_wait(Duration::from_millis(200)).handle_batch_blocking(500, call).await
        }
        "service" => {
            let service =
                tower::ServiceBuilder::new().concurrency_limit(1).service_fn(move |it: Delivery| {
                    ready(if fails(&it) {
                        Err("no stock")
                    } else {
                        handled.record(&it);
                        Ok(())
                    })
                });
            subscriber.handle_service(service).await
        }
        "chunks" => subscriber.stream().await.map(|(subscription, stream)| {
            tokio::spawn(stream.chunks(1_000).for_each(move |chunk| {
                for delivery in chunk {
                    handled.record(&delivery);
                    delivery.ack();
                }
                ready(())
            }));
            subscription
        }),
        _ => subscriber.stream().await.map(|(subscription, stream)| {
            tokio::spawn(stream.for_each(move |delivery| {
                if !fails(&delivery) {
                    handled.record(&delivery);
                    delivery.ack();
                }
                ready(())
            }));
            subscription
        }),
    }
    .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_handler_follows_its_topic_without_duplicates_or_reordering() {
    let mut groups = vec!["json", "timeout", "batch", "chunks", "stream"];
    groups.push("service");
    let fixture = Fixture::start(groups.clone()).await;
    fixture.sandbox.topic("dlq.json", 1, "a").await.unwrap();
    let zms = fixture.sandbox.connect().await.unwrap();
    let mut members = Vec::new();
    for group in groups {
        let workload = reader_workload(group);
        members.push((subscribe(group, zms.subscribe(group), workload.handler()).await, workload));
    }
    for (subscription, _) in &members {
        subscription.ready().await.unwrap();
    }
    let numbers = load(&members[0].1).content(|_, number| Message::new(number.to_string()));
    let numbers = members[1..].iter().fold(numbers, |load, (_, workload)| load.also_for(workload));
    let traffic = numbers.start(&[&zms]).await;
    traffic.until_progress(PROGRESS).await;
    fixture.migrate(Migration::new(1, "a", "b")).await;
    traffic.until_progress(PROGRESS).await;
    traffic.finish_without_failures().await;
    let json = &members[0].1;
    json.until_all_handled().await;
    let rejected = json.recorder().count_where(|it| number_of(it).is_multiple_of(50)) as u64;
    let dead_letters = || members[0].0.inspect().counts.dead_lettered;
    eventually("the dead letters are published", || dead_letters() >= rejected).await;
    for (subscription, workload) in &members {
        workload.assert_handled_once().await;
        subscription.shutdown(TIMEOUT).await.unwrap();
        let counts = subscription.inspect().counts;
        assert_eq!((counts.switches, counts.forced_switches), (1, 0), "{subscription:?}");
    }
    assert_eq!(dead_letters(), rejected);
    assert!(members[1].0.inspect().counts.timeouts > 0);
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_waits_for_a_running_handler_and_cancels_only_when_it_leaves_the_source() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let (first, gate) = (Arc::new(OnceLock::new()), Arc::new(tokio::sync::Semaphore::new(0)));
    let (kept, permits) = (Arc::clone(&first), Arc::clone(&gate));
    let subscription = zms.subscribe("billing").handle(move |delivery: Delivery| {
        kept.get_or_init(|| delivery);
        let permits = Arc::clone(&permits);
        async move { permits.acquire().await.map(drop) }
    });
    let subscription = subscription.await.unwrap();
    subscription.ready().await.unwrap();
    zms.send("orders", Message::new("1")).await.unwrap();
    eventually("the handler runs", || first.get().is_some()).await;
    let (migration, first) = (Migration::new(1, "a", "b"), first.get().unwrap());
    fixture.prepare(migration).await;
    fixture.fence_and_cut_over(migration).await;
    assert!(!first.is_cancelled());
    gate.add_permits(1);
    fixture.until_groups_switch(migration).await;
    fixture.close(migration).await;
    tokio::time::timeout(TIMEOUT, first.cancelled()).await.unwrap();
    eventually("it is counted", || subscription.inspect().counts.handled == 1).await;
    zms.close(TIMEOUT).await.unwrap();
}
