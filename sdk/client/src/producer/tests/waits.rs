//! Wait statistics, during a wait and after it.

use super::*;
use crate::producer::{ClientStats, ProducerStats, SendWaits, WaitTimes};

const AGE: Duration = Duration::from_secs(7);

fn waits(fixture: &Fixture) -> SendWaits {
    fixture.producers.stats().waits
}

/// Asserts that a time is [`AGE`], plus at most the histogram's error of an eighth and the test's own overhead.
fn assert_is_age(times: &WaitTimes) {
    let (least, most) = (AGE, AGE * 9 / 8 + Duration::from_secs(1));
    for time in [times.mean, times.p50, times.p90, times.p99, times.p999, times.longest] {
        assert!(least <= time && time <= most, "{times:?}");
    }
}

fn only_client(fixture: &Fixture) -> ClientStats {
    let ProducerStats { open_clients, .. } = fixture.producers.stats();
    let [client] = open_clients.try_into().unwrap();
    client
}

fn fill(producer: &Producer, bytes: usize) {
    for _ in 0..bytes / 500_000 {
        drop(producer.try_send(Message::new(vec![0; 500_000 - RECORD_OVERHEAD])).unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_memory_wait_is_counted_under_the_limit_that_blocks_it() {
    // 2 MB for a topic, 3 MB for a cluster.
    let fixture = Fixture::with(ProducerOptions::new().buffer(4_000_000));
    let first = fixture.producer("first", "a").await;
    let second = fixture.producer("second", "a").await;
    let third = fixture.producer("third", "a").await;
    fill(&first, 2_000_000);
    let own = send(&first, "its own topic has its share");
    until(|| waits(&fixture).topic_share.now == 1).await;
    fill(&second, 500_000);
    fill(&third, 500_000);
    let others = send(&third, "its cluster has its share");
    until(|| waits(&fixture).cluster_share.now == 1).await;
    assert_eq!((waits(&fixture).topic_share.now, waits(&fixture).buffer.now), (1, 0));
    sleep(AGE).await;
    assert_eq!((waits(&fixture).topic_share.ended, waits(&fixture).cluster_share.ended), (0, 0));
    fixture.pump_forever(Duration::from_millis(1));
    own.await.unwrap().unwrap();
    others.await.unwrap().unwrap();
    let ended = waits(&fixture);
    assert_eq!((ended.topic_share.now, ended.topic_share.ended), (0, 1));
    assert_eq!((ended.cluster_share.now, ended.cluster_share.ended), (0, 1));
    assert_is_age(&ended.topic_share);
    assert_is_age(&ended.cluster_share);
    assert_eq!(ended.buffer, WaitTimes::default());
}

#[tokio::test(start_paused = true)]
async fn a_timed_out_wait_on_a_full_buffer_is_counted() {
    let fixture =
        Fixture::with(ProducerOptions::new().buffer(4_000_000).cluster_floor(0).cluster_ceiling(100));
    for (topic, cluster) in [("first", "a"), ("second", "c")] {
        fill(&fixture.producer(topic, cluster).await, 2_000_000);
    }
    let third = fixture.producer("third", "b").await;
    let task = send(&third, "nobody's fault");
    until(|| waits(&fixture).buffer.now == 1).await;
    sleep(AGE).await;
    task.abort();
    until(|| waits(&fixture).buffer.now == 0).await;
    assert_eq!(waits(&fixture).buffer.ended, 1);
    assert_is_age(&waits(&fixture).buffer);
}

#[tokio::test(start_paused = true)]
async fn held_messages_are_reported_by_topic_and_not_as_broker_waits() {
    let (fixture, producer) = orders_on_a().await;
    fixture.deliver(&producer, "first").await;
    fixture.adopt(held("orders", "a")).await;
    let held = start(&fixture, &producer, "held").await;
    sleep(AGE).await;
    let stats = fixture.producers.stats();
    assert_eq!(stats.waits.held.now, 1);
    let [topic] = stats.held_topics.as_slice() else { panic!("{stats:?}") };
    assert_eq!(
        (topic.topic.as_str(), topic.reason.as_str(), topic.messages),
        ("orders", "a migration is running", 1)
    );
    assert!(topic.oldest >= AGE, "{topic:?}");
    fixture.adopt(route("orders", "a")).await;
    assert_eq!((waits(&fixture).held.now, waits(&fixture).held.ended), (0, 1));
    assert_is_age(&waits(&fixture).held);
    assert_eq!(waits(&fixture).broker.now, 1);
    fixture.engine.pump();
    held.await.unwrap().unwrap();
    let after = fixture.producers.stats();
    assert_eq!((after.waits.broker.ended, after.held_topics.len()), (1, 0));
    assert!(after.waits.broker.longest < Duration::from_secs(1), "{after:?}");
}

#[tokio::test(start_paused = true)]
async fn the_first_messages_of_a_topic_wait_for_metadata_and_later_ones_for_the_broker() {
    let (fixture, producer) = orders_on_a().await;
    let first = start(&fixture, &producer, "first").await;
    let second = start(&fixture, &producer, "second").await;
    assert_eq!((waits(&fixture).metadata.now, waits(&fixture).broker.now), (2, 0));
    sleep(AGE).await;
    fixture.assert_delivered([first, second], "a").await;
    let third = start(&fixture, &producer, "third").await;
    assert_eq!((waits(&fixture).metadata.now, waits(&fixture).broker.now), (0, 1));
    sleep(AGE).await;
    fixture.engine.pump();
    third.await.unwrap().unwrap();
    let all = waits(&fixture);
    assert_eq!((all.metadata.ended, all.broker.ended), (2, 1));
    assert_is_age(&all.metadata);
    assert_is_age(&all.broker);
    assert_eq!(only_client(&fixture).reports.ended, 1);
}

#[tokio::test(start_paused = true)]
async fn a_topic_whose_metadata_was_fetched_before_waits_for_the_broker_alone() {
    let (fixture, producer) = orders_on_a().await;
    warm_up(&producer).await;
    let _first = start(&fixture, &producer, "first").await;
    assert_eq!((waits(&fixture).metadata.now, waits(&fixture).broker.now), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_silent_cluster_shows_its_current_and_longest_stall() {
    let (fixture, producer) = orders_on_a().await;
    let other = fixture.producer("lively", "a").await;
    fixture.engine.cluster("a").dead.store(true, Ordering::SeqCst);
    sleep(AGE).await;
    assert_eq!(only_client(&fixture).silent_for, Duration::ZERO, "nothing was sent");
    let stuck = start(&fixture, &producer, "stuck").await;
    sleep(AGE).await;
    let _later = start(&fixture, &other, "of another topic, that has not waited long").await;
    let client = only_client(&fixture);
    assert!(client.silent_for >= AGE && client.silent_for < AGE * 2, "{client:?}");
    assert_eq!(client.longest_stall, client.silent_for);
    assert_eq!((client.cluster.as_str(), client.topics, client.reports.now), ("a", 2, 2));
    assert_eq!((client.acks.as_deref(), client.linger_ms.as_deref()), (Some("all"), Some("5")));
    fixture.engine.cluster("a").dead.store(false, Ordering::SeqCst);
    fixture.engine.pump();
    stuck.await.unwrap().unwrap();
    sleep(AGE * 10).await;
    fixture.deliver(&producer, "again").await;
    let client = only_client(&fixture);
    assert_eq!(client.silent_for, Duration::ZERO);
    assert!(
        client.longest_stall >= AGE && client.longest_stall < AGE * 2,
        "idleness is no stall: {client:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn stats_are_serialized_with_their_units() {
    let (fixture, producer) = orders_on_a().await;
    fixture.deliver(&producer, "first").await;
    fixture.adopt(held("orders", "a")).await;
    let _held = start(&fixture, &producer, "held").await;
    let shown = serde_json::to_value(fixture.producers.stats()).unwrap();
    assert_eq!(shown["waits"]["metadata"]["ended"], 1);
    assert!(shown["waits"]["metadata"]["p99Us"].is_u64(), "{shown}");
    assert_eq!(shown["heldTopics"][0]["topic"], "orders");
    assert!(shown["heldTopics"][0]["oldestMs"].is_u64(), "{shown}");
    assert_eq!(shown["openClients"][0]["cluster"], "a");
    assert!(shown["openClients"][0]["longestStallMs"].is_u64(), "{shown}");
}
