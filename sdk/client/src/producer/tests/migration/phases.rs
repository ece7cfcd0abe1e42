//! A producer's acknowledgements, held records and hold times in each phase.

use zms_core::migration::registration::parse_acked_ranges;

use super::*;

#[tokio::test(start_paused = true)]
async fn each_phase_is_acknowledged_and_every_send_arrives_once_and_in_order() {
    let fixture = MigrationFixture::on("a").await;
    let registration = fixture.registration().await.unwrap();
    assert!(
        !registration.is_outdated() && registration.ack.is_none() && registration.delivery_timeout_ms > 0,
        "{registration:?}"
    );
    fixture.write(record("init", 0)).await;
    fixture.prepare().await;
    assert_eq!(fixture.engine().cluster("b").warmed(), ["orders"]);
    let first = fixture.start("1").await;

    fixture.write(record("fence", 1)).await;
    fixture.holds().await;
    let second = fixture.start("2").await;
    fixture.settle().await;
    let registration = fixture.registration().await.unwrap().ack.unwrap();
    assert_eq!(registration.phase, AckPhase::Prepare, "one message is still on its way to the source");
    assert_eq!(fixture.held(), 1);
    fixture.base.assert_delivered([first], "a").await;
    let registration = fixture.acknowledges(AckPhase::Fence, 1).await;
    assert_eq!(registration.max_acked, [2], "the offset after the last one");

    let third = fixture.start("3").await;
    fixture.cut_over(record("drain", 1), "b").await;
    fixture.sends_to("b").await;
    let fourth = fixture.start("4").await;
    fixture.base.assert_delivered([second, third, fourth], "b").await;
    for phase in ["closing", "idle"] {
        fixture.write(record(phase, 1)).await;
        fixture.settle().await;
        fixture.sends_to("b").await;
    }
    assert_eq!(texts(&fixture.base), ["1", "2", "3", "4"]);
    let stats = fixture.base.producers.stats();
    assert!(stats.longest_stall >= Duration::from_secs(3), "{:?}", stats.longest_stall);
    assert_eq!((stats.late_switches, stats.not_sent, stats.ended_rounds), (0, 0, 0));
    fixture.base.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_paused_producer_reports_every_offset_since_prepare() {
    let fixture = MigrationFixture::on("a").await;
    let reported = async || {
        let ranges = parse_acked_ranges(&fixture.registration_bytes().await.unwrap());
        ranges.of_partition(0).flatten().collect::<Vec<_>>()
    };
    fixture.base.assert_delivered([fixture.start("1").await], "a").await;
    fixture.prepare().await;
    let sends = [fixture.start("2").await, fixture.start("3").await, fixture.start("4").await];
    fixture.base.assert_delivered(sends, "a").await;
    fixture.fence(1).await;
    assert_eq!(reported().await, [2, 3, 4]);
    fixture.write(record("prepare", 1)).await;
    fixture.acknowledges(AckPhase::Prepare, 1).await;
    assert_eq!(reported().await, Vec::<i64>::new());
}

#[tokio::test(start_paused = true)]
async fn the_targets_metadata_is_fetched_after_the_cutover_only_if_the_pause_was_long() {
    for (pause, after_cutover) in [(Duration::from_millis(10), 2), (Duration::from_secs(3), 3)] {
        let fixture = MigrationFixture::on("a").await;
        let fetches = || fixture.engine().cluster("b").warmed().len();
        fixture.prepare().await;
        fixture.fence(1).await;
        let held = fixture.start("1").await;
        sleep(pause).await;
        assert_eq!(fetches(), 2);
        fixture.cut_over(record("drain", 1), "b").await;
        fixture.releases_to("b", held).await;
        assert_eq!(fetches(), after_cutover, "after {pause:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_round_without_a_cutover_resumes_on_the_source_and_the_next_is_acknowledged() {
    let fixture = MigrationFixture::on("a").await;
    fixture.prepare().await;
    for round in 1..=2 {
        fixture.fence(round).await;
        let held = fixture.start(&round.to_string()).await;
        fixture.write(record("prepare", round)).await;
        fixture.releases_to("a", held).await;
        fixture.acknowledges(AckPhase::Prepare, round).await;
    }
    assert_eq!(texts(&fixture.base), ["1", "2"]);
}

#[tokio::test(start_paused = true)]
async fn the_hold_timeout_ends_the_round_for_all_participants() {
    let fixture = MigrationFixture::on("a").await;
    let limited = record("fence", 1).replace(r#""round""#, r#""holdLimitMs":2000,"round""#);
    fixture.write(limited).await;
    fixture.acknowledges(AckPhase::Fence, 1).await;
    let (version, began) = (fixture.record().await.1, Instant::now());
    let held = fixture.start("1").await;
    fixture.releases_to("a", held).await;
    assert!(began.elapsed() >= Duration::from_millis(1_500), "{:?} of virtual time", began.elapsed());
    let (record, now) = fixture.record().await;
    assert_eq!((record.phase, record.round, now), (Phase::Prepare, 1, version + 1));
    assert_eq!(fixture.base.producers.stats().ended_rounds, 1);
}

#[tokio::test(start_paused = true)]
async fn a_hold_timeout_that_races_with_the_cutover_changes_nothing() {
    let fixture = MigrationFixture::on("a").await;
    let limited = record("fence", 1).replace(r#""round""#, r#""holdLimitMs":2000,"round""#);
    fixture.write(limited).await;
    fixture.acknowledges(AckPhase::Fence, 1).await;
    let held = fixture.start("1").await;
    // The producer does not see the cutover before its hold timeout expires.
    fixture.session.disconnect();
    fixture.cut_over(record("drain", 1), "b").await;
    until(|| fixture.base.producers.stats().ended_rounds == 1).await;
    fixture.session.reconnect();
    fixture.releases_to("b", held).await;
    assert_eq!(fixture.record().await.0.phase, Phase::Drain);
}

#[tokio::test(start_paused = true)]
async fn a_registry_outage_in_a_fence_holds_sends_until_their_deadlines() {
    let fixture = MigrationFixture::on("a").await;
    fixture.fence(1).await;
    fixture.session.disconnect();
    let held = fixture.start("1").await;
    let error = held.await.unwrap().unwrap_err();
    assert!(
        matches!(&error, SendError::Held { reason, waited, .. }
        if reason.contains("m1") && *waited >= Duration::from_secs(30)),
        "{error}"
    );
    assert_eq!(error.outcome(), SendOutcome::NotSent);
    let late = fixture.start("2").await;
    // The hold timeout expired long ago, so the producer ends the round once the registry is back.
    fixture.session.reconnect();
    fixture.releases_to("a", late).await;
    assert_eq!(fixture.record().await.0.phase, Phase::Prepare);
}

#[tokio::test(start_paused = true)]
async fn no_producer_ends_the_cut_phase_of_a_strict_migration() {
    let fixture = MigrationFixture::on("a").await;
    fixture.write(record_of("strict", "fence", 1)).await;
    fixture.acknowledges(AckPhase::Fence, 1).await;
    fixture.write(record_of("strict", "cut", 1)).await;
    fixture.settle().await;
    let held = fixture.start("1").await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!((fixture.held(), fixture.record().await.0.phase), (1, Phase::Cut));
    fixture.cut_over(record_of("strict", "drain", 1), "b").await;
    fixture.releases_to("b", held).await;
}

#[tokio::test(start_paused = true)]
async fn an_unsupported_migration_record_holds_sends_with_a_reason() {
    let fixture = MigrationFixture::on("a").await;
    fixture.write(record("warp", 1)).await;
    fixture.holds().await;
    let error = fixture.start("1").await.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("warp"), "{error}");
    let held = fixture.start("2").await;
    fixture.write(record("idle", 1)).await;
    fixture.releases_to("a", held).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_session_in_a_fence_keeps_holding_and_acknowledges_again() {
    let fixture = MigrationFixture::on("a").await;
    fixture.fence(1).await;
    let held = fixture.start("1").await;
    let before = fixture.operator.children(TOPIC).await.unwrap();
    fixture.session.disconnect();
    fixture.session.expire_session();
    assert_eq!(fixture.operator.children(TOPIC).await.unwrap(), Some(Vec::new()));
    fixture.session.reconnect();
    fixture.acknowledges(AckPhase::Fence, 1).await;
    assert_eq!(fixture.operator.children(TOPIC).await.unwrap(), before);
    assert_eq!(fixture.held(), 1);
    fixture.cut_over(record("drain", 1), "b").await;
    fixture.releases_to("b", held).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_lost_session_no_cluster_changes_until_the_route_is_reread() {
    let fixture = MigrationFixture::on("a").await;
    fixture.prepare().await;
    fixture.session.disconnect();
    fixture.session.expire_session();
    // A whole migration passes while this producer is not registered.
    fixture.cut_over(record("closing", 3), "b").await;
    fixture.engine().cluster("a").refusing.store(true, Ordering::SeqCst);
    let stray = fixture.start("1").await;
    fixture.engine().pump();
    fixture.settle().await;
    assert_eq!(fixture.held(), 1, "refused, and kept");
    fixture.session.reconnect();
    fixture.releases_to("b", stray).await;
    assert_eq!(fixture.registration().await.unwrap().ack, None);
}

#[tokio::test(start_paused = true)]
async fn a_target_that_cannot_be_opened_is_not_acknowledged_before_it_can() {
    let fixture = MigrationFixture::on("a").await;
    fixture.engine().cluster("b").dead.store(true, Ordering::SeqCst);
    fixture.write(record("prepare", 0)).await;
    until(|| !fixture.engine().cluster("b").warmed().is_empty()).await;
    fixture.settle().await;
    assert_eq!(fixture.registration().await.unwrap().ack, None);
    let sent = fixture.start("1").await;
    fixture.engine().pump();
    assert_eq!(cluster_of(sent).await, "a", "sends go on at the source");
    fixture.engine().cluster("b").dead.store(false, Ordering::SeqCst);
    fixture.acknowledges(AckPhase::Prepare, 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_ready_producer_reports_slow_sends() {
    let fixture = MigrationFixture::on("a").await;
    fixture.prepare().await;
    fixture.settle().await;
    assert_eq!(fixture.registration().await.unwrap().oldest_in_flight_ms, 0);
    let slow = fixture.start("1").await;
    fixture.until_registration(|registration| registration.oldest_in_flight_ms >= 5_000).await;
    fixture.base.assert_delivered([slow], "a").await;
    fixture.until_registration(|registration| registration.oldest_in_flight_ms < 5_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_target_that_the_registry_describes_later_is_opened_then() {
    let fixture = MigrationFixture::on("a").await;
    put(&fixture.operator, "/zms/cluster/b", "{".to_owned()).await;
    fixture.write(record("prepare", 0)).await;
    fixture.settle().await;
    assert_eq!(fixture.registration().await.unwrap().ack, None);
    put(&fixture.operator, "/zms/cluster/b", "bootAddr=b:9092".to_owned()).await;
    fixture.acknowledges(AckPhase::Prepare, 0).await;
}

#[tokio::test(start_paused = true)]
async fn the_target_client_stays_open_for_the_whole_migration() {
    let fixture =
        MigrationFixture::with(ProducerOptions::new().idle_timeout(Duration::from_secs(5)), "a", None).await;
    fixture.prepare().await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(fixture.engine().cluster("b").closed(), 0);
    fixture.write(record("idle", 0)).await;
    until(|| fixture.engine().cluster("b").closed() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_starts_during_a_migration_takes_part() {
    let fixture = MigrationFixture::with(ProducerOptions::new(), "a", Some(record("fence", 4))).await;
    fixture.acknowledges(AckPhase::Fence, 4).await;
    let held = fixture.start("1").await;
    fixture.cut_over(record("drain", 4), "b").await;
    fixture.releases_to("b", held).await;
    assert_eq!(fixture.engine().cluster("a").warmed(), Vec::<String>::new(), "it was never there");

    for phase in ["settle", "drain", "closing"] {
        let late = MigrationFixture::with(ProducerOptions::new(), "b", Some(record(phase, 4))).await;
        assert_eq!(late.base.deliver(&late.producer, phase).await, "b");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fast_migration_keeps_order_and_reports_leaving_the_source() {
    let fixture = MigrationFixture::on("a").await;
    fixture.write(record_of("fast", "prepare", 0)).await;
    fixture.acknowledges(AckPhase::Prepare, 0).await;
    let first = fixture.start("1").await;
    fixture.cut_over(record_of("fast", "settle", 1), "b").await;
    fixture.holds().await;
    let second = fixture.start("2").await;
    // Longer than a manual switch would wait.
    sleep(Duration::from_secs(15)).await;
    assert_eq!(fixture.engine().cluster("b").queued(), 0);
    assert_eq!(fixture.registration().await.unwrap().ack.unwrap().phase, AckPhase::Prepare);
    fixture.base.assert_delivered([first], "a").await;
    let registration = fixture.acknowledges(AckPhase::Settle, 1).await;
    assert_eq!(registration.max_acked, [2]);
    fixture.releases_to("b", second).await;
    assert_eq!(texts(&fixture.base), ["1", "2"]);
    assert_eq!(fixture.base.producers.stats().late_switches, 0);
}
