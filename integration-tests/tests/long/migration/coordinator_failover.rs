//! A coordinator can stop in any phase, and several can run at once.

use zms_integration_tests::{
    deployment::{Deployment, Traffic},
    migration::in_process::{cluster, migrator, run_to_end},
    wait::within,
};
use zms_sdk::consumer::Ordering;
use zms_sdk::migration::{MigrationOptions, MigrationOutcome, Phase, SafetyOverrides};

use super::COORDINATOR_STOPS_IN;

const PHASES: [Phase; 4] = [Phase::Prepare, Phase::Fence, Phase::Drain, Phase::Closing];

#[tokio::test(flavor = "multi_thread")]
async fn two_coordinators_resume_a_stopped_migration() {
    let deployment = Deployment::shared().await;
    let mut traffic = Traffic::start(&deployment, Ordering::Key).await;
    let topic = traffic.workload.topic();
    for (phase, to) in COORDINATOR_STOPS_IN.iter().zip(["b", "a"].into_iter().cycle()) {
        let mut killed = migrator(&deployment).start(topic, MigrationOptions::to(cluster(to)));
        // A short phase may be missed, so a later one counts too.
        while phase_index(&within("progress", killed.changed()).await.expect("the run continues").phase)
            < phase_index(phase)
        {}
        let stopped_in = killed.progress().phase;
        drop(killed);
        println!("killed in {stopped_in}, on the way to {to}");
        let run = || migrator(&deployment).resume(topic, SafetyOverrides::default());
        let (one, other) = tokio::join!(run_to_end(run()), run_to_end(run()));
        for report in [one, other] {
            assert_eq!(report.ending, MigrationOutcome::Moved(cluster(to)), "killed in {stopped_in}");
        }
        traffic.until_handled_on(to).await;
    }
    traffic.stop_sending("migrations with three coordinators each").await;
    traffic.members.clear();
    traffic.close().await;
}

fn phase_index(phase: &Phase) -> Option<usize> {
    PHASES.iter().position(|known| known == phase)
}
