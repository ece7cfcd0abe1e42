//! The readiness check before a pause, with producers that freeze and producers whose sends hang.

use super::{
    scenario::Scenario,
    state::{Budgets, State},
    tests::{fails, holds},
};
use crate::migration::{Mode, Phase, Safeguard};

const PAUSED_IN_VAIN: &str = "producers were paused although one was frozen before the round began";

impl State {
    pub(super) fn check_pause(&mut self, before: &Self) {
        let Some(record) = self.record().filter(|_| self.is_in(&Phase::Fence)) else { return };
        let mut frozen = self.producers.iter().filter(|it| it.has_session()).filter_map(|it| it.frozen_in);
        if !before.is_in(&Phase::Fence) && frozen.any(|round| round < record.value.round) {
            self.record_violation(PAUSED_IN_VAIN);
        }
    }
}

fn freezing() -> Scenario {
    let budgets = Budgets { migrations: 1, freezes: 1, ..Budgets::default() };
    Scenario { producers: 1, budgets, begins_in: Phase::Prepare, ..Scenario::default() }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_frozen_producer_pauses_nobody() {
    holds("ordered", freezing());
    holds("strict", Scenario { mode: Mode::Strict, ..freezing() });
    holds("resumed", Scenario { budgets: Budgets { crashes: 1, ..freezing().budgets }, ..freezing() });
    fails("no check", (Safeguard::ReadinessCheck, PAUSED_IN_VAIN), freezing());
}

/// The producers of all other scenarios answer at once.
#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_answer_may_wait_for_earlier_sends() {
    let budgets = Budgets { migrations: 1, limits: 1, ..Budgets::default() };
    holds("withheld answer", Scenario { withholds_answers: true, budgets, ..freezing() });
}
