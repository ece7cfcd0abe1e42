//! Migrations that end without the replica lag and the linger, because the brokers confirm the final offsets.

use std::time::Duration;

use super::{
    scenario::Scenario,
    state::Budgets,
    tests::{fails, find_stuck_state, holds},
};
use crate::migration::{FenceKind, Mode, Safeguard};

/// The only time that passes in these scenarios.
pub(super) const APPEND_TIME: Duration = Duration::from_secs(3);

fn without_timers(fence: FenceKind) -> Scenario {
    Scenario {
        fence: Some(fence),
        confirms_replication: true,
        ends_on_evidence: true,
        acks_one: true,
        producers: 1,
        ..Scenario::default()
    }
}

/// The producer loses its session, and keeps sending to the source.
fn cut_off(fence: FenceKind) -> Scenario {
    let budgets = Budgets { migrations: 1, losses: 1, ..Budgets::default() };
    Scenario { budgets, checks_order: false, ..without_timers(fence) }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_fenced_migration_needs_no_timer() {
    for mode in [Mode::Ordered, Mode::Strict] {
        holds("config fence", Scenario { mode, ..without_timers(FenceKind::Config) });
    }
    holds("stopped group", Scenario { late_members: 1, ..without_timers(FenceKind::Config) });
    holds("seal", Scenario { acks_one: false, ..without_timers(FenceKind::Seal) });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_record_that_awaits_replication_is_consumed() {
    let scenario = Scenario { looks_apart: true, ..cut_off(FenceKind::Config) };
    holds("acks=1", scenario.clone());
    fails("acks=1", (Safeguard::ReplicatedEnds, "the migration ended with messages"), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_unfenced_source_and_java_clients_keep_the_timers() {
    let java = Scenario { java_members: 1, checks_order: false, ..without_timers(FenceKind::Config) };
    for (name, scenario) in [("unfenced", without_timers(FenceKind::Unfenced)), ("Java group", java)] {
        assert!(find_stuck_state(name, scenario, false).is_some(), "{name}: no timer was needed");
    }
}
