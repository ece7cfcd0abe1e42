//! Replacing a topic's client on the same cluster.

use super::*;

fn at_address(bootstrap: &str) -> TopicRoute {
    let cluster = ClusterSpec { bootstrap: bootstrap.to_owned(), ..ClusterSpec::clone(&cluster("a")) };
    TopicRoute { cluster: Arc::new(cluster), ..route("orders", "a") }
}

/// A producer whose cluster entry was changed to an address that does not answer.
async fn after_a_bad_edit() -> (Bench, Producer) {
    let bench = Bench::new();
    let producer = bench.producer("orders", "a").await;
    *bench.engine.cluster("a").unreachable_address.lock().unwrap() = Some("new:9092");
    bench.adopt(at_address("new:9092")).await;
    bench.pump_for_ever(Duration::from_millis(10));
    (bench, producer)
}

fn address_in_use(producer: &Producer) -> String {
    producer.topic.active.load_full().unwrap().link.lease.key().cluster.bootstrap.clone()
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_address_is_reported_once_and_used_when_it_answers() {
    let (bench, producer) = after_a_bad_edit().await;
    until(|| bench.engine.cluster("a").warmed().len() > 3).await;
    producer.send(message("1")).await.unwrap();
    assert_eq!(address_in_use(&producer), "a:9092");
    assert_eq!((bench.producers.stats().unusable, bench.producers.rejected_edits().len()), (1, 1));

    *bench.engine.cluster("a").unreachable_address.lock().unwrap() = None;
    until(|| address_in_use(&producer) == "new:9092").await;
    assert!(bench.producers.rejected_edits().is_empty());
    assert_eq!(bench.engine.opened(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_fails_after_a_bad_edit_is_reopened_with_the_previous_settings() {
    let (bench, producer) = after_a_bad_edit().await;
    bench.engine.cluster("a").fail_clients();
    producer.send(message("1")).await.unwrap();
    assert_eq!(address_in_use(&producer), "a:9092");
}

#[tokio::test(start_paused = true)]
async fn a_hold_after_a_bad_edit_is_released_to_the_previous_client() {
    let (bench, producer) = after_a_bad_edit().await;
    bench.adopt(held("orders", "a")).await;
    let sent = start(&bench, &producer, "1").await;
    bench.adopt(at_address("new:9092")).await;
    sent.await.unwrap().unwrap();
    assert_eq!(address_in_use(&producer), "a:9092");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_cannot_be_opened_leaves_the_previous_one_in_use() {
    let bench = Bench::new();
    let producer = bench.producer("orders", "a").await;
    *bench.engine.refuse_open.lock().unwrap() = Some("built without the feature ssl".to_owned());
    bench.adopt(at_address("tls:9093")).await;
    bench.pump_for_ever(Duration::from_millis(10));
    producer.send(message("1")).await.unwrap();
    assert!(bench.producers.rejected_edits()[0].contains("feature ssl"));
    bench.adopt(route("orders", "a")).await;
    assert!(bench.producers.rejected_edits().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_recreated_topic_resends_through_a_new_client_and_other_topics_keep_theirs() {
    let bench = Bench::new();
    let (orders, other) = (bench.producer("orders", "a").await, bench.producer("other", "a").await);
    let (first, second) = (start(&bench, &orders, "1").await, start(&bench, &orders, "2").await);
    bench.engine.cluster("a").recreated.store(true, std::sync::atomic::Ordering::SeqCst);
    until(|| bench.producers.stats().switches == 1).await;
    bench.pump_for_ever(Duration::from_millis(10));
    assert!(first.await.unwrap().unwrap().offset < second.await.unwrap().unwrap().offset);
    other.send(message("3")).await.unwrap();
    let stats = bench.producers.stats();
    assert_eq!((stats.recalled, stats.switches, stats.late_switches, stats.clients), (2, 1, 0, 2));
    bench.assert_everything_returned();
}
