//! Moves under attack: `ZMS_SEED` repeats a run, `ZMS_RUNS` asks for more of them.

use zms_integration_tests::migration::{Kind, Plan, attack};
use zms_integration_tests::services::require_services;

use super::program;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test full"]
async fn nothing_is_lost_or_reordered_when_a_producer_a_member_and_the_coordinator_are_killed() {
    attack_often(Kind::Kill).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test full"]
async fn nothing_is_lost_when_the_registry_restarts_or_cannot_be_reached() {
    attack_often(Kind::Registry).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test full"]
async fn a_strict_move_keeps_the_order_even_then() {
    attack_often(Kind::RegistryStrict).await;
}

async fn attack_often(kind: Kind) {
    if !require_services() {
        return;
    }
    let number = |name: &str| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let seed = number("ZMS_SEED").unwrap_or_else(|| fastrand::u64(..1_000_000));
    for seed in seed..seed + number("ZMS_RUNS").unwrap_or(1) {
        let plan = Plan::new(kind, seed);
        println!("ZMS_SEED={seed}: {plan}");
        let attack = attack(program(), plan).await;
        println!("{attack}");
        assert!(attack.outcome.is_some(), "the move was begun");
        attack.findings.verdict().unwrap();
    }
}
