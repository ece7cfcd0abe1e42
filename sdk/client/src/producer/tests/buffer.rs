//! The send buffer with several clusters: isolation, error messages and resizing.

use super::*;
use crate::producer::{FullCause, PoolStats, ProducerConfigError};

fn pool(fixture: &Fixture) -> PoolStats {
    fixture.producers.stats().pool
}

fn used(fixture: &Fixture, cluster: &str) -> usize {
    let of = |it: &&crate::producer::ClusterUse| it.cluster.as_ref().is_some_and(|it| it.as_str() == cluster);
    pool(fixture).clusters.iter().find(of).map_or(0, |it| it.used)
}

/// Fills a dead cluster's share of the buffer from two topics, up to its ceiling of 3,000,000 bytes.
async fn with_full_dead_cluster() -> Fixture {
    let fixture = Fixture::with(ProducerOptions::new().buffer(4_000_000));
    fixture.engine.cluster("a").dead.store(true, Ordering::SeqCst);
    for topic in ["first", "second"] {
        let producer = fixture.producer(topic, "a").await;
        producer.send_oneway(Message::new(vec![0; 1_500_000 - RECORD_OVERHEAD]));
    }
    assert_eq!(used(&fixture, "a"), 3_000_000);
    fixture
}

#[tokio::test(start_paused = true)]
async fn a_dead_cluster_does_not_block_sends_to_another() {
    let fixture = with_full_dead_cluster().await;
    let healthy = fixture.producer("lively", "b").await;
    let third = fixture.producer("third", "a").await;
    let blocked: Vec<_> = (0..64).map(|_| send(&third, &"x".repeat(100_000))).collect();
    until(|| fixture.producers.stats().waiting == 64).await;
    for n in 0..1_000 {
        let permit =
            healthy.topic.quota.try_acquire(400_000).expect("its floor of 480,000 bytes is kept for it");
        fixture.deliver(&healthy, &n.to_string()).await;
        drop(permit);
    }
    for task in blocked {
        assert!(matches!(task.await.unwrap(), Err(SendError::BufferFull { .. })));
    }
    fixture.producers.close(Duration::from_secs(1)).await;
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn errors_name_the_cluster_whose_messages_fill_the_buffer() {
    let fixture = with_full_dead_cluster().await;
    let third = fixture.producer("third", "a").await;
    let error = third.send(message("x")).await.unwrap_err();
    let SendError::BufferFull { cause, .. } = &error else { panic!("{error}") };
    assert!(
        matches!(&**cause, FullCause::Cluster { cluster: Some(name), used: 3_000_000, ceiling: 3_000_000 } if name.as_str() == "a")
    );
    assert!(error.to_string().contains("to cluster a have 3000000 bytes"), "{error}");
    let other = fixture.producer("other", "b").await;
    let _kept = other.topic.quota.try_acquire(1_000_000).unwrap();
    let error = fixture.producer("fourth", "c").await.send(message(&large_text())).await.unwrap_err();
    assert!(error.to_string().contains("3000000 of them to cluster a"), "{error}");
    assert!(error.is_retryable());
}

#[tokio::test(start_paused = true)]
async fn sends_that_wait_on_a_dead_cluster_follow_their_topic() {
    let fixture = with_full_dead_cluster().await;
    let third = fixture.producer("third", "a").await;
    let waits = start_blocked(&fixture, &third, "x").await;
    fixture.adopt(route("third", "b")).await;
    until(|| fixture.engine.cluster("b").queued() == 1).await;
    fixture.assert_delivered([waits], "b").await;
}

#[tokio::test(start_paused = true)]
async fn growing_the_buffer_serves_waiters_and_shrinking_fails_oversized_ones() {
    let (fixture, producer, sent) = nearly_full_orders().await;
    let waits = start_blocked(&fixture, &producer, &large_text()).await;
    fixture.producers.resize_buffer(8_000_000).unwrap();
    until(|| fixture.engine.cluster("a").queued() == 3).await;
    let larger = start_blocked(&fixture, &producer, &"x".repeat(3_000_000)).await;
    fixture.producers.resize_buffer(2_100_000).unwrap();
    let error = larger.await.unwrap().unwrap_err();
    assert!(matches!(error, SendError::TooLarge { limit: 1_050_000, .. }), "{error}");
    assert_eq!(fixture.producers.stats().free_bytes, 0);
    fixture.assert_delivered(sent.into_iter().chain([waits]), "a").await;
    assert_eq!(pool(&fixture).total, 2_100_000);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_resize_that_conflicts_with_the_options_is_rejected() {
    let fixture = Fixture::with(ProducerOptions::new().buffer(4_000_000));
    let error = fixture.producers.resize_buffer(1_500_000).unwrap_err();
    assert!(matches!(error, ProducerConfigError::Conflict { left: "message.max.bytes", .. }), "{error}");
    assert_eq!(pool(&fixture).total, 4_000_000);
}

#[tokio::test(start_paused = true)]
async fn a_resize_that_conflicts_with_a_cluster_in_use_is_rejected() {
    let fixture = Fixture::with(ProducerOptions::new().buffer(8_000_000));
    let wide = |name: &str| {
        let mut spec = ClusterSpec::clone(&cluster(name));
        spec.properties.insert("message.max.bytes".to_owned(), "3000000".to_owned());
        TopicRoute { cluster: Arc::new(spec), ..route("orders", name) }
    };
    fixture.adopt(wide("a")).await;
    let error = fixture.producers.resize_buffer(4_000_000).unwrap_err().to_string();
    assert!(error.contains("3000000 bytes") && error.contains("2000000 bytes"), "{error}");
    assert_eq!(pool(&fixture).total, 8_000_000);
    // The topic can therefore still migrate, and its client can still be replaced.
    fixture.adopt(wide("b")).await;
    assert_eq!(fixture.producers.unusable(), []);
    fixture.producers.resize_buffer(6_000_000).unwrap();
}

#[tokio::test(start_paused = true)]
async fn stats_show_usage_by_cluster_and_the_longest_wait() {
    let fixture = with_full_dead_cluster().await;
    let third = fixture.producer("third", "a").await;
    let waits = start_blocked(&fixture, &third, "x").await;
    sleep(Duration::from_secs(5)).await;
    let stats = pool(&fixture);
    assert!(stats.longest_wait >= Duration::from_secs(5), "{stats:?}");
    assert_eq!((stats.total, stats.free, stats.topic_cap), (4_000_000, 1_000_000, 2_000_000));
    assert_eq!((stats.waiting, stats.exhaustions, stats.oversize), (1, 1, 2));
    let [a] = stats.clusters.as_slice() else { panic!("{stats:?}") };
    assert_eq!((a.used, a.floor, a.ceiling), (3_000_000, 480_000, 3_000_000));
    waits.abort();
    until(|| fixture.producers.stats().waiting == 0).await;
    assert_eq!(pool(&fixture).longest_wait, Duration::ZERO);
}

#[test]
fn shares_that_contradict_each_other_are_refused() {
    let build = |options: ProducerOptions| options.build().map(|_| ()).unwrap_err().to_string();
    assert!(build(ProducerOptions::new().cluster_floor(101)).contains("cluster_floor=101"));
    assert!(build(ProducerOptions::new().topic_cap(0)).contains("topic_cap=0"));
    let text = build(ProducerOptions::new().cluster_floor(60).cluster_ceiling(50));
    assert!(text.contains("60 %") && text.contains("50 %"), "{text}");
    assert!(build(ProducerOptions::new().block_size(10)).contains("block_size=10"));
    let text = build(ProducerOptions::new().buffer(4_000_000).block_size(3_000_000));
    assert!(text.contains("3000000 bytes") && text.contains("2000000 bytes"), "{text}");
    assert!(build(ProducerOptions::new().buffer(4_000_000).cluster_ceiling(20)).contains("800000 bytes"));
    assert!(ProducerOptions::new().topic_cap(100).cluster_floor(0).cluster_ceiling(100).build().is_ok());
}
