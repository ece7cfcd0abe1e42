//! Cutovers beside a producer that stops answering. The clock is virtual.

use tokio::time::sleep;
use zms_core::migration::{
    Ack, AckPhase, Record,
    registration::{RegistrationData, Role},
};

use super::{recovery::await_progress, *};

const SICK: &str = "/zms/topic/orders/10.0.0.7||sick||0.1.5||now||1";
const NAME: &str = "sick at 10.0.0.7";

/// A migration of a topic with a healthy producer, and one that answers only when the test says so.
struct Fleet {
    deployment: Deployment,
    run: MigrationHandle,
    data: RegistrationData,
    _clients: [clients::Client; 2],
}

impl Fleet {
    /// Returns when the first readiness check waits for the sick producer.
    async fn in_check(options: MigrationOptions) -> Self {
        let deployment = Deployment::new().await;
        let clients = [member(&deployment), producer(&deployment, "healthy")];
        let data = RegistrationData::new(Role::Producer);
        deployment.registry.register(SICK, data.to_json().into()).await.unwrap();
        let mut fleet = Self { run: deployment.start(options), deployment, data, _clients: clients };
        await_phase(&mut fleet.run, Phase::Prepare).await;
        fleet.acknowledge(AckPhase::Prepare).await;
        let is_checked = |blocker: &Blocker| matches!(blocker, Blocker::ProducerSilent { .. });
        await_progress(&mut fleet.run, |progress| progress.waits_for.iter().any(is_checked)).await;
        fleet
    }

    async fn record(&self) -> Record {
        self.deployment.admin().migration(&topic("orders")).await.unwrap().unwrap()
    }

    async fn acknowledge(&self, phase: AckPhase) {
        let data = RegistrationData { ack: Some(Ack::of(&self.record().await, phase)), ..self.data.clone() };
        self.deployment.overwrite(SICK, data.to_json()).await;
    }

    /// Answers the check, and lets the pause that follows fail.
    async fn die_after_check(&mut self) {
        self.acknowledge(AckPhase::Prepare).await;
        await_progress(&mut self.run, |it| it.phase == Phase::Prepare && it.round == 1).await;
        sleep(Duration::from_secs(20)).await;
    }

    /// Ends the sick producer's session, and checks that the history names it.
    async fn finish(self) -> MigrationReport {
        self.deployment.registry.unregister(SICK).await.unwrap();
        let report = self.run.end().await.unwrap();
        assert_eq!(report.ending, MigrationOutcome::Moved(cluster("b")));
        let record = self.deployment.admin().migration(&topic("orders")).await.unwrap().unwrap();
        assert_eq!(record.delayed_by(&record.id), [NAME]);
        report
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_producer_is_named_and_pauses_nobody() {
    let fleet = Fleet::in_check(to_b()).await;
    sleep(Duration::from_secs(20)).await;
    let status = fleet.deployment.migrator().status(&topic("orders")).await.unwrap().unwrap();
    assert_eq!((&status.phase, status.round), (&Phase::Prepare, 0));
    let late: Vec<_> = status.clients.iter().filter(|it| it.is_late()).collect();
    assert!(matches!(late[..], [client] if SICK.ends_with(&client.node)), "{status:?}");
    assert!(status.warnings.iter().any(|it| it.to_string().ends_with(NAME)), "{status:?}");
    let report = fleet.finish().await;
    assert!(report.rounds == 1 && report.longest_hold < Duration::from_millis(200), "{report:?}");
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_runs_only_now_and_then_pauses_nobody() {
    let fleet = Fleet::in_check(to_b()).await;
    for _ in 0..20 {
        sleep(Duration::from_millis(900)).await;
        fleet.acknowledge(AckPhase::Prepare).await;
    }
    assert_eq!(fleet.finish().await.rounds, 1);
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_dies_after_its_answer_causes_one_short_pause() {
    for mode in [Mode::Ordered, Mode::Strict] {
        let mut fleet = Fleet::in_check(to_b().mode(mode)).await;
        fleet.die_after_check().await;
        let report = fleet.finish().await;
        assert_eq!((report.rounds, report.longest_hold), (2, Duration::from_millis(600)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_an_attempt_fits_slow_sends() {
    let mut fleet = Fleet::in_check(to_b()).await;
    fleet.data.oldest_in_flight_ms = 2000;
    for phase in [AckPhase::Prepare, AckPhase::Fence] {
        sleep(Duration::from_secs(2)).await;
        fleet.acknowledge(phase).await;
    }
    await_phase(&mut fleet.run, Phase::Closing).await;
    let report = fleet.finish().await;
    assert!(report.rounds == 1 && report.longest_hold > Duration::from_secs(1), "{report:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hold_limit_is_lowered_to_fit_the_delivery_timeout() {
    let mut fleet = Fleet::in_check(to_b().hold_limit(Duration::from_secs(40))).await;
    fleet.data.delivery_timeout_ms = 9000;
    fleet.die_after_check().await;
    // Producers end a round by the record's limit.
    let record = fleet.record().await;
    assert_eq!((record.hold_limit_ms, record.requested_hold_limit_ms()), (3000, 40_000));
    assert_eq!(fleet.finish().await.longest_hold.as_secs(), 3);
}
