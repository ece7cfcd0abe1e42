//! Whoever runs a move may be killed at any moment, and need not be alone.

use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::services::require_services;
use zms_sdk::migration::{MigrationOptions, MigrationOutcome, Phase, SafetyOverrides};

use super::support::{Running, cluster, moves, told};

const PHASES: [Phase; 4] = [Phase::Prepare, Phase::Fence, Phase::Drain, Phase::Closing];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test full"]
async fn a_run_that_ends_in_any_phase_is_gone_on_with_by_two_others_at_once() {
    if !require_services() {
        return;
    }
    let deployment = Deployment::shared().await;
    let running = Running::start(&deployment).await;
    running.until_handled_on("a").await;
    let topic = running.trial.topic();
    for (place, to) in ["b", "a", "b", "a"].into_iter().enumerate() {
        let mut killed = moves(&deployment).start(topic, MigrationOptions::to(cluster(to)));
        // A phase that is quick may be seen only behind it; none is behind the last for long.
        while place_of(&killed.changed().await.expect("the move gets there").phase) < Some(place) {}
        let stopped_in = killed.progress().phase;
        drop(killed);
        println!("killed in {stopped_in}, on the way to {to}");
        let run = || moves(&deployment).resume(topic, SafetyOverrides::default());
        let (one, other) = tokio::join!(told(run()), told(run()));
        for report in [one, other] {
            assert_eq!(report.ending, MigrationOutcome::Moved(cluster(to)), "killed in {stopped_in}");
        }
        running.until_handled_on(to).await;
    }
    running.finish("four moves, each by three runs").await;
}

fn place_of(phase: &Phase) -> Option<usize> {
    PHASES.iter().position(|known| known == phase)
}
