//! Strict and fast migrations and their reversal under load.

use zms_integration_tests::{
    deployment::{Deployment, Traffic},
    migration::in_process::{cluster, migrator, run_to_end},
};
use zms_sdk::consumer::Ordering;
use zms_sdk::migration::{MigrationOptions, MigrationOutcome, Mode};

#[tokio::test(flavor = "multi_thread")]
async fn strict_migration_does_not_affect_clients() {
    round_trip(Mode::Strict).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fast_migration_does_not_affect_clients() {
    round_trip(Mode::Fast).await;
}

async fn round_trip(mode: Mode) {
    let deployment = Deployment::shared().await;
    let mut traffic = Traffic::start(&deployment, Ordering::Key).await;
    for to in ["b", "a"] {
        let (migrator, topic) = (migrator(&deployment), traffic.workload.topic());
        let options = MigrationOptions::to(cluster(to)).mode(mode.clone());
        assert_eq!(migrator.plan(topic, &options).await.unwrap().refusals, []);
        let report = run_to_end(migrator.start(topic, options)).await;
        assert_eq!(report.ending, MigrationOutcome::Moved(cluster(to)));
        traffic.until_handled_on(to).await;
    }
    traffic.stop_sending(&format!("round trip, {mode}")).await;
    traffic.members.clear();
    traffic.close().await;
}
