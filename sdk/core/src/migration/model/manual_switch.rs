//! Manual switches: an operator points the topic and its group at another cluster without a migration.
//!
//! The operator switches the topic, waits until producers have followed, and then switches the group. Consumers must
//! lose no record, and must keep the order unless a switch is reverted.

use super::{
    scenario::{Action, Scenario},
    state::{Budgets, State},
    tests::{fails, find_stuck_state},
};
use crate::migration::Safeguard;

impl Scenario {
    pub(super) fn manual_switch_action(&self, state: &State) -> Option<Action> {
        let on = state.topic_on();
        if self.budgets.switches == 0 || state.record().is_some() {
            return None;
        }
        if on == state.group_on() {
            return (state.budgets.switches > 0).then_some(Action::SwitchTopic);
        }
        let have_producers_followed = state
            .producers
            .iter()
            .all(|it| it.route == Some(on) && it.flight.iter().all(|send| send.cluster == on));
        // The SDK queues routes, so a member that is registered misses no switch.
        let are_members_current = state.members.iter().all(|member| member.has_read_group(state));
        (have_producers_followed && are_members_current).then_some(Action::SwitchGroup)
    }

    /// Returns whether every member has completed the scenario's manual switches.
    pub(super) fn are_switches_complete(&self, state: &State) -> bool {
        self.budgets.switches == 0
            || state.members.iter().all(|it| it.has_read_group(state) && !it.is_switching())
    }
}

fn switching(switches: u8) -> Scenario {
    let budgets = Budgets { switches, ..Budgets::default() };
    Scenario { producers: 1, messages: 2, budgets, checks_order: switches == 1, ..Scenario::default() }
}

fn holds(name: &str, scenario: Scenario) {
    assert_eq!(find_stuck_state(name, scenario, false), None);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_switch_keeps_the_order() {
    holds("one member", switching(1));
    holds("two members", Scenario { members: 2, rebalances: true, commits_later: true, ..switching(1) });
    fails("no drain", (Safeguard::DrainBeforeSwitch, "a message was handled before"), switching(1));
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_group_that_starts_at_the_latest_offset_skips_nothing() {
    holds("latest", Scenario { latest: true, ..switching(1) });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_reverted_switch_loses_nothing() {
    holds("reverted", switching(2));
    holds("two members", Scenario { members: 2, messages: 1, ..switching(2) });
    holds("flapping", switching(3));
    assert!(
        find_stuck_state("no detour", Scenario { without: Some(Safeguard::Detour), ..switching(2) }, false)
            .is_some()
    );
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_dead_cluster_is_left_once_it_is_given_up() {
    holds("dead", Scenario { producers: 0, down: true, for_good: true, ..switching(1) });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_log_that_ends_in_a_gap_is_drained() {
    holds("gap", Scenario { gap: true, messages: 1, ..switching(1) });
}

/// The migration can find a member still draining its target, so the order is not kept.
#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_migration_back_right_after_a_switch_loses_nothing() {
    let budgets = Budgets { switches: 1, migrations: 1, ..Budgets::default() };
    holds("switch, then migration", Scenario { budgets, messages: 1, checks_order: false, ..switching(1) });
}
