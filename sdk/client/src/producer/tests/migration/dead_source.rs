//! Dead and fenced source clusters: their unacknowledged messages go to the target.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_forced_migration_resends_unacknowledged_messages_first() {
    let fixture = MigrationFixture::on("a").await;
    let _keeps_the_client_open = fixture.base.producer("audit", "a").await;
    fixture.engine().cluster("a").dead.store(true, Ordering::SeqCst);
    let mut stuck = start_numbered(&fixture.base, &fixture.producer, 3).await;
    fixture.cut_over(record_of("forced", "closing", 0), "b").await;
    until(|| fixture.engine().cluster("b").queued() == 3).await;
    stuck.push(fixture.start("3").await);
    fixture.base.assert_delivered(stuck, "b").await;
    assert_eq!(texts(&fixture.base), ["0", "1", "2", "3"]);
    assert_eq!(fixture.base.producers.stats().recalled, 3);
    // The source recovers and persists its records, but their reports are ignored.
    fixture.engine().cluster("a").dead.store(false, Ordering::SeqCst);
    fixture.engine().pump();
    assert_eq!(texts(&fixture.base).len(), 7);
    let stats = fixture.base.producers.stats();
    assert_eq!((stats.delivered, stats.unknown, stats.late_switches), (4, 0, 0));
    fixture.base.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn resent_messages_are_discarded_once_no_topic_uses_their_client() {
    let fixture = MigrationFixture::on("a").await;
    let (source, audit) = (fixture.engine().cluster("a"), fixture.base.producer("audit", "a").await);
    source.dead.store(true, Ordering::SeqCst);
    let stuck = start_numbered(&fixture.base, &fixture.producer, 3).await;
    fixture.cut_over(record_of("forced", "closing", 0), "b").await;
    until(|| fixture.engine().cluster("b").queued() == 3).await;
    fixture.base.assert_delivered(stuck, "b").await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(source.closed(), 0, "another topic uses the client");

    fixture.base.adopt(route("audit", "b")).await;
    assert_eq!(fixture.base.deliver(&audit, "3").await, "b");
    within(Duration::from_secs(2), until(|| source.closed() == 1 && source.outstanding() == 0)).await;
    source.dead.store(false, Ordering::SeqCst);
    fixture.engine().pump();
    assert_eq!(texts(&fixture.base), ["0", "1", "2", "3"]);
    fixture.base.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_migration_forced_after_the_cutover_recalls_unacknowledged_messages() {
    let fixture = MigrationFixture::on("a").await;
    fixture.engine().cluster("a").dead.store(true, Ordering::SeqCst);
    let stuck = fixture.start("1").await;
    // This is what a producer sees that had no session during the fence.
    fixture.cut_over(record("drain", 1), "b").await;
    fixture.holds().await;
    let held = fixture.start("2").await;
    fixture.settle().await;
    assert_eq!(fixture.engine().cluster("b").queued(), 0, "its order is kept");

    fixture.write(record_of("forced", "closing", 1)).await;
    until(|| fixture.engine().cluster("b").queued() == 2).await;
    fixture.engine().pump();
    assert_eq!([cluster_of(stuck).await, cluster_of(held).await], ["b", "b"]);
    assert_eq!(texts(&fixture.base), ["1", "2"]);
    // A recalled block keeps its memory for as long as the source's client has it.
    until(|| fixture.base.used_bytes() == 0).await;
    fixture.base.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_recalled_message_stays_in_doubt_if_the_target_fails_it() {
    let fixture = MigrationFixture::on("a").await;
    fixture.engine().cluster("a").dead.store(true, Ordering::SeqCst);
    let (first, second) = (fixture.start("1").await, fixture.start("2").await);
    fixture.cut_over(record_of("forced", "closing", 0), "b").await;
    until(|| fixture.engine().cluster("b").queued() == 2).await;
    let timed_out = Outcome::NotSent(failure(FailureKind::Unreachable, "timed out"));
    fixture.engine().cluster("b").report_first(&timed_out);
    let error = first.await.unwrap().unwrap_err();
    assert_eq!(error.outcome(), SendOutcome::Unknown, "{error}");
    fixture.base.assert_delivered([second], "b").await;

    // The same holds for a message that expires while it waits for the target.
    let fixture = MigrationFixture::on("a").await;
    fixture.engine().cluster("a").dead.store(true, Ordering::SeqCst);
    let stuck = fixture.start("1").await;
    *fixture.engine().refuse_open.lock() = Some("no such property".to_owned());
    fixture.cut_over(record_of("forced", "closing", 0), "b").await;
    let error = stuck.await.unwrap().unwrap_err();
    assert_eq!((error.outcome(), error.cluster().unwrap().as_str()), (SendOutcome::Unknown, "a"), "{error}");
    // A recalled block keeps its memory for as long as the source's client has it.
    fixture.engine().cluster("a").report_first(&timed_out);
    fixture.base.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn messages_rejected_by_a_fenced_source_reach_the_target_first() {
    let fixture = MigrationFixture::on("a").await;
    let mut sent = start_numbered(&fixture.base, &fixture.producer, 3).await;
    // The source is fenced before the producer has seen the new route.
    fixture.session.disconnect();
    fixture.cut_over(record("closing", 1), "b").await;
    fixture.engine().cluster("a").refusing.store(true, Ordering::SeqCst);
    fixture.engine().pump();
    fixture.holds().await;
    sent.push(fixture.start("3").await);
    fixture.session.reconnect();
    fixture.sends_to("b").await;
    sent.push(fixture.start("4").await);
    fixture.base.assert_delivered(sent, "b").await;
    assert_eq!(texts(&fixture.base), ["0", "1", "2", "3", "4"]);
    let stats = fixture.base.producers.stats();
    assert_eq!((stats.returned, stats.delivered, stats.not_sent), (3, 5, 0));
    fixture.base.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_rejection_by_the_current_cluster_is_explained_and_blocks_no_other_message() {
    let fixture = MigrationFixture::on("a").await;
    fixture.engine().cluster("a").largest.store(100, Ordering::SeqCst);
    let (small, large) = (fixture.start("small").await, fixture.start(&"x".repeat(200)).await);
    let behind = fixture.start("behind").await;
    fixture.engine().pump();
    let error = large.await.unwrap().unwrap_err();
    let text = error.to_string();
    assert!(text.contains("routed to a") && text.contains("200 bytes") && text.contains("doctor"), "{text}");
    assert!(!error.is_retryable() && error.outcome() == SendOutcome::NotSent);
    assert_eq!(error.into_message(), Some(message(&"x".repeat(200))), "it comes back");
    for task in [small, behind] {
        assert_eq!(cluster_of(task).await, "a");
    }
    // A confirmed rejection is not checked again for each message.
    let reads = fixture.router.inspect().counters.adoptions;
    for _ in 0..3 {
        let large = fixture.start(&"y".repeat(300)).await;
        fixture.engine().pump();
        assert!(large.await.unwrap().is_err());
        assert!(!fixture.producer.topic.is_held());
    }
    assert_eq!(fixture.router.inspect().counters.adoptions, reads);
    fixture.base.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn an_oversized_message_blocks_no_other_during_a_registry_outage() {
    let fixture = MigrationFixture::on("a").await;
    fixture.base.pump_forever(Duration::from_millis(5));
    fixture.engine().cluster("a").largest.store(100, Ordering::SeqCst);
    fixture.session.disconnect();
    let large = fixture.start(&"x".repeat(200)).await;
    fixture.holds().await;
    let small = send(&fixture.producer, "small");
    assert_eq!(cluster_of(small).await, "a");
    let error = large.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("Message size too large"), "{error}");
    assert_eq!(error.outcome(), SendOutcome::NotSent);
    assert_eq!(cluster_of(send(&fixture.producer, "after")).await, "a");
    fixture.base.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn retries_to_a_fenced_source_are_paced_during_a_registry_outage() {
    let fixture = MigrationFixture::on("a").await;
    fixture.base.pump_forever(Duration::from_millis(5));
    fixture.engine().cluster("a").refusing.store(true, Ordering::SeqCst);
    fixture.session.disconnect();
    let refused: Vec<_> = (0..20).map(|n| send(&fixture.producer, &n.to_string())).collect();
    sleep(Duration::from_secs(20)).await;
    let stats = fixture.base.producers.stats();
    assert_eq!((stats.held, stats.not_sent), (20, 0));
    assert!(stats.returned <= 20 + 20, "{} refusals", stats.returned);
    fixture.cut_over(record("closing", 1), "b").await;
    fixture.session.reconnect();
    for task in refused {
        assert_eq!(cluster_of(task).await, "b");
    }
    assert_eq!(texts(&fixture.base).len(), 20);
}

#[tokio::test(start_paused = true)]
async fn a_closing_producer_follows_a_failover() {
    let fixture = MigrationFixture::on("a").await;
    fixture.engine().cluster("a").dead.store(true, Ordering::SeqCst);
    let stuck = start_numbered(&fixture.base, &fixture.producer, 3).await;
    let closing = fixture.base.spawn_close(Duration::from_secs(20));
    sleep(Duration::from_secs(18)).await;
    fixture.cut_over(record_of("forced", "closing", 0), "b").await;
    assert_eq!(closing.await.unwrap(), 0);
    fixture.base.assert_delivered(stuck, "b").await;
    assert_eq!(texts(&fixture.base), ["0", "1", "2"]);
}

#[tokio::test(start_paused = true)]
async fn messages_for_a_deleted_source_reach_the_target_in_order() {
    let fixture = MigrationFixture::on("a").await;
    let source = fixture.engine().cluster("a");
    let queued = fixture.start("0").await;
    fixture.session.disconnect();
    fixture.cut_over(record("closing", 1), "b").await;
    source.refuse_next(FailureKind::UnknownTopic, "unknown topic");
    let refused = fixture.start("1").await;
    source.report_first(&Outcome::NotSent(failure(FailureKind::UnknownTopic, "unknown topic")));
    fixture.session.reconnect();
    fixture.sends_to("b").await;
    fixture.base.assert_delivered([queued, refused], "b").await;
    assert_eq!(texts(&fixture.base), ["0", "1"]);
}

#[tokio::test(start_paused = true)]
async fn a_recalled_message_stays_in_doubt_if_the_client_of_the_target_refuses_it() {
    for kind in [FailureKind::Denied, FailureKind::TooLarge, FailureKind::UnknownTopic] {
        let fixture = MigrationFixture::on("a").await;
        fixture.engine().cluster("a").dead.store(true, Ordering::SeqCst);
        let stuck = fixture.start("1").await;
        fixture.engine().cluster("b").refuse_next(kind, "refused");
        fixture.cut_over(record_of("forced", "closing", 0), "b").await;
        assert_eq!(stuck.await.unwrap().unwrap_err().outcome(), SendOutcome::Unknown, "{kind:?}");
    }
}
