//! Migrations with injected faults. `ZMS_SEED` repeats a run, and `ZMS_RUNS` sets the number of runs.

use zms_integration_tests::migration::{ChaosKind, FaultPlan, run_chaos};

use super::program;

#[tokio::test(flavor = "multi_thread")]
async fn no_loss_or_reordering_when_clients_and_the_coordinator_are_killed() {
    run_seeds(ChaosKind::Kill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_loss_when_the_registry_restarts_or_is_unreachable() {
    run_seeds(ChaosKind::Registry).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_mode_keeps_order_when_the_registry_restarts_or_is_unreachable() {
    run_seeds(ChaosKind::RegistryStrict).await;
}

async fn run_seeds(kind: ChaosKind) {
    let number = |name: &str| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let seed = number("ZMS_SEED").unwrap_or_else(|| fastrand::u64(..1_000_000));
    for seed in seed..seed + number("ZMS_RUNS").unwrap_or(1) {
        let plan = FaultPlan::new(kind, seed);
        println!("ZMS_SEED={seed}: {plan}");
        let result = run_chaos(program(), plan).await;
        println!("{result}");
        assert!(result.outcome.is_some(), "the migration started");
        result.report.verdict().unwrap();
    }
}
