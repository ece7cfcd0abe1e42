//! A producer of a release before 0.1.5, which registers at any moment and is upgraded at some later one.

use super::{
    scenario::Scenario,
    state::{Budgets, State, topic_name},
    tests::{fails, holds},
};
use crate::migration::{Mode, ObservedState, Phase, Safeguard, Step, registration::RegistrationData};

const NOT_REFUSED: &str = "a migration or a partition increase went ahead beside an outdated client";

impl State {
    /// Checks a coordinator's decision against what it has read. A client that registers after that reading
    /// finds the new phase before its first send.
    pub(super) fn check_outdated_clients(&mut self, observed: &ObservedState, step: &Step) {
        if !observed.producers.values().flatten().any(RegistrationData::is_outdated) {
            return;
        }
        let Step::Commit(write) = step else { return };
        let Some(after) = write.stored_record(&topic_name()) else { return };
        let before = observed.migration().map_or_default(|record| record.phase.clone());
        let goes_ahead = matches!(
            (before, after.phase),
            (Phase::Idle, Phase::Init | Phase::Prepare)
                | (Phase::Prepare, Phase::Fence | Phase::Settle)
                | (Phase::Fence, Phase::Cut | Phase::Drain)
        );
        if goes_ahead && after.mode != Mode::Forced {
            self.record_violation(NOT_REFUSED);
        }
    }
}

fn with_outdated_producer() -> Scenario {
    Scenario { producers: 1, outdated_producers: 1, late_producers: 1, ..Scenario::default() }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_outdated_client_is_refused_whenever_it_registers() {
    let migration = |mode| Scenario { mode, ..with_outdated_producer() };
    let budgets = Budgets { grows: 1, ..Budgets::default() };
    for (name, scenario) in [
        ("ordered", migration(Mode::Ordered)),
        ("strict", migration(Mode::Strict)),
        ("fast", migration(Mode::Fast)),
        ("growth", Scenario { budgets, ..with_outdated_producer() }),
    ] {
        holds(name, scenario.clone());
        fails(name, (Safeguard::CurrentClients, NOT_REFUSED), scenario);
    }
}

/// The producer is never upgraded, so the migration must end beside it.
#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_failover_goes_ahead_beside_an_outdated_client() {
    let failover =
        Scenario { mode: Mode::Forced, down: true, checks_order: false, ..with_outdated_producer() };
    holds("failover", Scenario { late_producers: 0, ..failover });
}
