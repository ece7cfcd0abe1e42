use super::{fake::TimedBarrier, *};

#[tokio::test(start_paused = true)]
async fn closing_fails_sends_that_wait_for_memory() {
    let (fixture, producer, stuck) = nearly_full_orders().await;
    fixture.engine.cluster("a").dead.store(true, Ordering::SeqCst);
    let blocked: Vec<_> = (0..10).map(|_| send(&producer, &large_text())).collect();
    until(|| fixture.producers.stats().waiting == 10).await;
    let started = Instant::now();
    let closes =
        [fixture.producers.close(Duration::from_secs(1)), fixture.producers.close(Duration::from_secs(1))];
    assert_eq!(join_all(closes).await, [2, 2]);
    assert!(started.elapsed() < Duration::from_secs(3), "{:?} of virtual time", started.elapsed());
    for task in blocked {
        assert_eq!(assert_closed(task.await.unwrap().unwrap_err()).size(), 900_000);
    }
    let outcomes = stuck.map(|task| async { task.await.unwrap().unwrap_err().outcome() });
    let outcomes = join_all(outcomes).await;
    assert_eq!(outcomes, [SendOutcome::Unknown, SendOutcome::NotSent], "told apart");
    assert!(matches!(producer.send(message("x")).await, Err(SendError::Closed { .. })));
    fixture.producers.close(Duration::from_secs(1)).await;
    assert_eq!(fixture.engine.cluster("a").closed(), 1);
    assert_eq!(producer.in_flight(), 0);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn closing_fails_sends_that_wait_behind_other_topics() {
    let fixture = Fixture::with(ProducerOptions::new().buffer(4_000_000).cluster_ceiling(100));
    for topic in ["first", "second"] {
        let producer = fixture.producer(topic, "a").await;
        fixture.adopt(held(topic, "a")).await;
        producer.send_oneway(Message::new(vec![0; 1_900_000]));
    }
    let waits = start_blocked(&fixture, &fixture.producer("third", "a").await, &large_text()).await;
    let closing = fixture.spawn_close(Duration::from_secs(8));
    let result = within(Duration::from_secs(1), waits).await.unwrap();
    assert!(matches!(result, Err(SendError::Closed { .. })) && !closing.is_finished());
    closing.await.unwrap();
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn closing_flushes_what_is_queued() {
    let fixture = Fixture::new();
    let mut sent = Vec::new();
    for cluster in ["a", "b", "c"] {
        let producer = fixture.producer(&format!("on-{cluster}"), cluster).await;
        sent.extend(start_numbered(&fixture, &producer, 10).await);
    }
    assert_eq!(fixture.producers.close(Duration::from_secs(5)).await, 0);
    for task in sent {
        assert!(task.await.unwrap().is_ok());
    }
    assert_eq!(fixture.engine.log().len(), 30);
    assert_eq!(fixture.producers.stats().clients, 0);
}

#[tokio::test(start_paused = true)]
async fn held_sends_go_out_if_their_route_opens_while_closing() {
    let (fixture, producer) = held_orders().await;
    let waits = start(&fixture, &producer, "1").await;
    let closing = fixture.spawn_close(Duration::from_secs(8));
    sleep(Duration::from_secs(1)).await;
    assert!(!closing.is_finished());
    fixture.adopt(route("orders", "b")).await;
    assert_eq!(closing.await.unwrap(), 0);
    assert_eq!(waits.await.unwrap().unwrap().cluster.as_str(), "b");
    assert!(producer.topic.is_held(), "nothing gets past a closed topic");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_fails_during_a_close_is_replaced() {
    let (fixture, producer) = held_orders().await;
    let waits = start(&fixture, &producer, "1").await;
    let closing = fixture.spawn_close(Duration::from_secs(8));
    sleep(Duration::from_secs(1)).await;
    fixture.engine.cluster("a").refuse_next(FailureKind::Purged, "closing");
    fixture.adopt(route("orders", "a")).await;
    assert_eq!(closing.await.unwrap(), 0);
    assert_eq!(cluster_of(waits).await, "a");
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn sends_that_are_still_held_at_close_fail_as_not_sent() {
    let (fixture, producer) = held_orders().await;
    let waits = start(&fixture, &producer, "1").await;
    producer.send_oneway(message("2"));
    let failed = fixture.producers.close(Duration::from_secs(8)).await;
    assert_eq!(failed, 2, "only close can report the second message");
    assert_eq!(assert_closed(waits.await.unwrap().unwrap_err()), message("1"));
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_is_routed_after_close_accepts_nothing() {
    let fixture = Fixture::new();
    fixture.producers.close(Duration::from_secs(1)).await;
    let producer = fixture.producer("orders", "a").await;
    assert!(matches!(producer.send(message("x")).await, Err(SendError::Closed { .. })));
    assert_eq!(fixture.engine.opened(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_flush_of_a_held_topic_waits_for_what_is_in_flight() {
    let (fixture, producer) = orders_on_a().await;
    let sent = start(&fixture, &producer, "1").await;
    fixture.adopt(held("orders", "a")).await;
    assert_eq!(producer.in_flight(), 1);
    let waiting = producer.clone();
    let idle = tokio::spawn(async move { waiting.flush().await });
    sleep(Duration::from_secs(1)).await;
    assert!(!idle.is_finished());
    fixture.engine.pump();
    within(Duration::from_secs(1), idle).await.unwrap();
    assert_eq!(producer.in_flight(), 0);
    assert!(sent.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_flush_waits_for_the_reports() {
    let (fixture, producer) = orders_on_a().await;
    let sent = start(&fixture, &producer, "1").await;
    let waiting = producer.clone();
    let idle = tokio::spawn(async move { waiting.flush().await });
    sleep(Duration::from_secs(1)).await;
    assert!(!idle.is_finished());
    fixture.engine.pump();
    within(Duration::from_secs(1), idle).await.unwrap();
    assert!(sent.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn clients_close_at_the_same_time() {
    let fixture = Fixture::new();
    let barrier = Arc::new(TimedBarrier::default());
    let clusters: Vec<_> = (0..5).map(|n| format!("cluster-{n}")).collect();
    for cluster in &clusters {
        fixture.producer(&format!("on-{cluster}"), cluster).await;
        fixture.engine.cluster(cluster).close_with(&barrier, clusters.len());
    }
    fixture.producers.close(Duration::from_secs(1)).await;
    for cluster in &clusters {
        assert!(fixture.engine.cluster(cluster).met(), "{cluster} closed while the others waited");
    }
}

/// Runs in real time, because a blocked client keeps a paused clock from advancing.
#[tokio::test]
async fn a_client_that_overruns_the_deadline_does_not_hide_its_records() {
    let (fixture, producer) = orders_on_a().await;
    let barrier = Arc::new(TimedBarrier::default());
    fixture.engine.cluster("a").dead.store(true, Ordering::SeqCst);
    fixture.engine.cluster("a").close_with(&barrier, 2);
    let sent = start(&fixture, &producer, "1").await;
    let other = fixture.producer("refunds", "b").await;
    fixture.adopt(held("refunds", "b")).await;
    other.send_oneway(message("2"));

    assert_eq!(fixture.producers.close(Duration::ZERO).await, 2, "one is in flight, and one was held");
    assert!(barrier.meet(2));
    assert!(sent.await.unwrap().is_err());
    assert_eq!(fixture.producers.close(Duration::ZERO).await, 2);
}

#[tokio::test(start_paused = true)]
async fn dropping_the_handle_flushes_in_the_background() {
    let (fixture, producer) = orders_on_a().await;
    let engine = fixture.engine.clone();
    let sent = start(&fixture, &producer, "1").await;
    drop(fixture);
    assert!(sent.await.unwrap().is_ok());
    assert!(matches!(producer.send(message("x")).await, Err(SendError::Closed { .. })));
    until(|| engine.cluster("a").closed() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_close_reports_the_sends_that_fail_while_it_waits() {
    let (fixture, producer) = orders_on_a().await;
    let _sent = start_numbered(&fixture, &producer, 3).await;
    let timed_out = Outcome::NotSent(failure(FailureKind::Unreachable, "timed out"));
    fixture.engine.cluster("a").report_first(&timed_out);
    let closing = fixture.spawn_close(Duration::from_secs(60));
    until(|| producer.topic.is_held()).await;
    fixture.engine.cluster("a").report_first(&timed_out);
    assert_closed(producer.send(message("late")).await.unwrap_err());
    fixture.engine.pump();
    assert_eq!(within(Duration::from_secs(1), closing).await.unwrap(), 1);
}
