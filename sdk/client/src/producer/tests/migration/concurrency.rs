//! Handles that close during a migration, and many tasks that send through many migrations.

use std::sync::atomic::AtomicBool;

use super::*;
use crate::util::wait::eventually_async;

#[tokio::test(start_paused = true)]
async fn a_close_during_a_fence_ends_in_time_and_deregisters_when_drained() {
    let fixture = MigrationFixture::on("a").await;
    let in_flight = fixture.start("1").await;
    fixture.write(record("fence", 1)).await;
    fixture.holds().await;
    let held = fixture.start("2").await;
    let closing = tokio::spawn({
        let (producers, router) = (fixture.base.producers.clone(), fixture.router.clone());
        async move {
            producers.close(Duration::from_secs(4)).await;
            router.close(Duration::from_secs(4)).await;
        }
    });
    assert_closed(held.await.unwrap().unwrap_err());
    assert_eq!(cluster_of(in_flight).await, "a", "flushed");
    closing.await.unwrap();
    assert_eq!(fixture.operator.children(TOPIC).await.unwrap(), Some(Vec::new()));
    assert_eq!(texts(&fixture.base), ["1"]);
}

#[tokio::test(start_paused = true)]
async fn a_handle_dropped_in_a_fence_stays_registered_until_nothing_is_in_flight() {
    let fixture = MigrationFixture::on("a").await;
    let in_flight = fixture.start("1").await;
    fixture.write(record("fence", 1)).await;
    fixture.holds().await;
    let held = fixture.start("2").await;
    let MigrationFixture { base: fixture, operator, lease, producer, .. } = fixture;
    let engine = fixture.engine.clone();
    drop((lease, producer, fixture));
    assert_closed(held.await.unwrap().unwrap_err());
    sleep(Duration::from_secs(2)).await;
    assert_eq!(operator.children(TOPIC).await.unwrap().unwrap().len(), 1, "the message is still in flight");
    engine.pump();
    assert_eq!(cluster_of(in_flight).await, "a");
    let is_gone = async || operator.children(TOPIC).await.unwrap() == Some(Vec::new());
    eventually_async("the registration is gone", is_gone).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixty_four_tasks_keep_order_and_results_through_ten_migrations() {
    const TASKS: usize = 64;
    let fixture = MigrationFixture::on("a").await;
    fixture.base.pump_forever(Duration::from_millis(1));
    let stop = Arc::new(AtomicBool::new(false));
    let senders: Vec<_> = (0..TASKS)
        .map(|task| {
            let (producer, stop) = (fixture.producer.clone(), stop.clone());
            tokio::spawn(async move {
                let mut sent = 0_usize;
                while !stop.load(Ordering::SeqCst) {
                    let batch = (0..4).map(|n| {
                        let message = Message::new((sent + n).to_string()).key(task.to_string());
                        producer.try_send(message).unwrap()
                    });
                    let sendings: Vec<_> = batch.collect();
                    for sending in sendings {
                        sending.await.unwrap();
                        sent += 1;
                    }
                }
                sent
            })
        })
        .collect();
    let mut sides = ["a", "b"];
    for number in 1..=10_u64 {
        let [from, to] = sides;
        let record = |phase: &str, round: u64| {
            format!(
                r#"{{"schema":1,"id":"m{number}","phase":"{phase}","round":{round},"from":"{from}","to":"{to}","tail":"{from}"}}"#
            )
        };
        let before = fixture.engine().log().len();
        until(|| fixture.engine().log().len() > before + TASKS).await;
        for (phase, round, acked) in [("prepare", 0, AckPhase::Prepare), ("fence", 1, AckPhase::Fence)] {
            fixture.write(record(phase, round)).await;
            let ack = Ack { round: Round { id: format!("m{number}"), round }, phase: acked };
            fixture.until_registration(|registration| registration.ack.as_ref() == Some(&ack)).await;
        }
        // From here on nothing reaches the source any more.
        let on_source = || fixture.engine().log().iter().filter(|record| record.cluster == from).count();
        let fenced = on_source();
        fixture.cut_over(record("drain", 1), to).await;
        fixture.sends_to(to).await;
        let before = fixture.engine().log().len();
        until(|| fixture.engine().log().len() > before + TASKS).await;
        assert_eq!(on_source(), fenced);
        for phase in ["closing", "idle"] {
            fixture.write(record(phase, 1)).await;
        }
        sides.reverse();
    }
    stop.store(true, Ordering::SeqCst);
    let mut sent = 0;
    for sender in senders {
        sent += sender.await.unwrap();
    }
    assert_eq!(fixture.engine().log().len(), sent, "each once");
    assert_numbered_by_key(fixture.engine());
    let stats = fixture.base.producers.stats();
    assert_eq!((stats.switches, stats.late_switches, stats.not_sent, stats.unknown), (10, 0, 0, 0));
    fixture.base.assert_everything_returned();
}
