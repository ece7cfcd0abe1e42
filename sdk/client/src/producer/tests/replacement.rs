//! Replacing a topic's client on the same cluster.

use super::*;

/// A producer whose cluster entry was changed to an address that does not answer.
async fn after_a_bad_edit() -> (Fixture, Producer) {
    let (fixture, producer) = orders_on_a().await;
    *fixture.engine.cluster("a").unreachable_address.lock() = Some("new:9092");
    fixture.adopt(at_address("new:9092")).await;
    fixture.pump_forever(Duration::from_millis(10));
    (fixture, producer)
}

fn address_in_use(producer: &Producer) -> String {
    producer.topic.binding().unwrap().lease.key().cluster.bootstrap.clone()
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_address_is_reported_once_and_used_when_it_answers() {
    let (fixture, producer) = after_a_bad_edit().await;
    until(|| fixture.engine.cluster("a").warmed().len() > 3).await;
    producer.send(message("1")).await.unwrap();
    assert_eq!(address_in_use(&producer), "a:9092");
    assert_eq!((fixture.producers.stats().unusable, fixture.producers.rejected_edits().len()), (1, 1));

    *fixture.engine.cluster("a").unreachable_address.lock() = None;
    until(|| address_in_use(&producer) == "new:9092").await;
    assert!(fixture.producers.rejected_edits().is_empty());
    assert_eq!(fixture.engine.opened(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_fails_after_a_bad_edit_is_reopened_with_the_previous_settings() {
    let (fixture, producer) = after_a_bad_edit().await;
    fixture.engine.cluster("a").fail_clients();
    producer.send(message("1")).await.unwrap();
    assert_eq!(address_in_use(&producer), "a:9092");
}

#[tokio::test(start_paused = true)]
async fn a_hold_after_a_bad_edit_is_released_to_the_previous_client() {
    let (fixture, producer) = after_a_bad_edit().await;
    fixture.adopt(held("orders", "a")).await;
    let sent = start(&fixture, &producer, "1").await;
    fixture.adopt(at_address("new:9092")).await;
    sent.await.unwrap().unwrap();
    assert_eq!(address_in_use(&producer), "a:9092");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_cannot_be_opened_leaves_the_previous_one_in_use() {
    let (fixture, producer) = orders_on_a().await;
    *fixture.engine.refuse_open.lock() = Some("built without the feature ssl".to_owned());
    fixture.adopt(at_address("tls:9093")).await;
    fixture.pump_forever(Duration::from_millis(10));
    producer.send(message("1")).await.unwrap();
    assert!(fixture.producers.rejected_edits()[0].contains("feature ssl"));
    fixture.adopt(route("orders", "a")).await;
    assert!(fixture.producers.rejected_edits().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_recreated_topic_resends_through_a_new_client_and_other_topics_keep_theirs() {
    let fixture = Fixture::new();
    let (orders, other) = (fixture.producer("orders", "a").await, fixture.producer("other", "a").await);
    let (first, second) = (start(&fixture, &orders, "1").await, start(&fixture, &orders, "2").await);
    fixture.engine.cluster("a").recreated.store(true, Ordering::SeqCst);
    until(|| fixture.producers.stats().switches == 1).await;
    fixture.pump_forever(Duration::from_millis(10));
    assert!(first.await.unwrap().unwrap().offset < second.await.unwrap().unwrap().offset);
    other.send(message("3")).await.unwrap();
    let stats = fixture.producers.stats();
    assert_eq!((stats.recalled, stats.switches, stats.late_switches, stats.clients), (2, 1, 0, 2));
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn new_settings_wait_for_the_messages_of_a_stalled_client() {
    let rotated =
        ClusterSpec { secrets: zms_core::metadata::SecretsMark(1), ..ClusterSpec::clone(&cluster("a")) };
    let rotated = TopicRoute { cluster: Arc::new(rotated), ..route("orders", "a") };
    for changed in [with_setting(route("orders", "a"), "linger", "20ms"), rotated, at_address("new:9092")] {
        let (fixture, producer) = orders_on_a().await;
        let first = start(&fixture, &producer, "1").await;
        tokio::spawn(fixture.producers.clone().adopt(Arc::new(changed)));
        until(|| producer.topic.is_held()).await;
        let second = start(&fixture, &producer, "2").await;
        sleep(Duration::from_secs(20)).await;
        assert_eq!(fixture.engine.cluster("a").queued(), 1, "the new client has nothing yet");
        fixture.engine.pump();
        until(|| fixture.engine.cluster("a").queued() == 1).await;
        fixture.assert_delivered([first, second], "a").await;
        assert_eq!(texts(&fixture), ["1", "2"]);
        assert_eq!((fixture.engine.opened(), fixture.producers.stats().late_switches), (2, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_switch_to_another_cluster_ends_the_wait_for_a_stalled_client() {
    let (fixture, producer) = orders_on_a().await;
    drop(start(&fixture, &producer, "stuck").await);
    let tuned = Arc::new(with_setting(route("orders", "a"), "linger", "20ms"));
    tokio::spawn(fixture.producers.clone().adopt(tuned));
    until(|| producer.topic.is_held()).await;
    let (held, began) = (start(&fixture, &producer, "held").await, Instant::now());
    fixture.adopt(route("orders", "b")).await;
    assert!(began.elapsed() < Duration::from_secs(3), "{:?} of virtual time", began.elapsed());
    fixture.assert_delivered([held], "b").await;
}
