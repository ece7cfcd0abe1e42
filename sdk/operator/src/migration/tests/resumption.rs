//! Killed and concurrent coordinators.

use super::*;

#[tokio::test(start_paused = true)]
#[ignore = "slow: ./dev test long"]
async fn a_run_killed_at_any_write_can_be_resumed() {
    for mode in [Mode::Ordered, Mode::Strict, Mode::Fast] {
        let mut writes = 0;
        while is_killed_after(writes, &mode).await {
            writes += 1;
        }
        assert!(writes > 6, "{mode}: only {writes} writes");
    }
}

/// Kills a run after `writes` writes and resumes the migration. Returns `false` if the first run finished.
async fn is_killed_after(writes: usize, mode: &Mode) -> bool {
    let deployment = Deployment::caught_up().await;
    let _producer = producer(&deployment, "p1");
    let registry = FaultyRegistry::dying_after(writes, &deployment.registry);
    let migrator = deployment.migrator_with(Arc::clone(&registry) as SharedRegistry);
    let run = migrator.start(&topic("orders"), to_b().mode(mode.clone()));
    let is_killed = tokio::select! {
        () = registry.died.notified() => true,
        report = run.end() => {
            assert_eq!(report.unwrap().ending, MigrationOutcome::Moved(cluster("b")));
            false
        }
    };
    let again = deployment.resume(SafetyOverrides::default()).end().await.unwrap();
    if writes == 0 {
        assert_eq!(again.ending, MigrationOutcome::NothingToDo, "it had not begun");
        return true;
    }
    let expected =
        if is_killed { MigrationOutcome::Moved(cluster("b")) } else { MigrationOutcome::NothingToDo };
    assert_eq!(again.ending, expected, "{mode}, killed after {writes} writes");
    deployment.assert_on("b", "a").await;
    is_killed
}

#[tokio::test(start_paused = true)]
async fn two_concurrent_runs_complete_one_migration() {
    let deployment = Deployment::caught_up().await;
    let _producer = producer(&deployment, "p1");
    let mut first = deployment.start(to_b());
    next_progress(&mut first, |progress| progress.phase != Phase::Idle).await;
    let second = deployment.resume(SafetyOverrides::default());
    let (first, second) = tokio::join!(first.end(), second.end());
    assert_eq!(first.unwrap().ending, MigrationOutcome::Moved(cluster("b")));
    assert_eq!(second.unwrap().ending, MigrationOutcome::Moved(cluster("b")));
    deployment.assert_on("b", "a").await;
    assert_eq!(deployment.migrator().history(&topic("orders")).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_run_survives_a_registry_outage() {
    let deployment = Deployment::caught_up().await;
    let registry = deployment.registry.connect();
    let migrator = deployment.migrator_with(registry.shared());
    let mut run = migrator.start(&topic("orders"), to_b());
    await_phase(&mut run, Phase::Drain).await;
    registry.disconnect();
    next_progress(&mut run, |progress| progress.trouble.is_some()).await;
    registry.reconnect();
    assert_eq!(run.end().await.unwrap().ending, MigrationOutcome::Moved(cluster("b")));
    deployment.assert_on("b", "a").await;
}
