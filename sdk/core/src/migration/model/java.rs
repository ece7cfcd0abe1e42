//! Java groups that switch before the replica lag has passed, and entries that ZMS's console rewrites.

use std::time::Duration;

use super::{
    scenario::{Action, Scenario},
    state::{A, Budgets, State},
    tests::{fails, find_stuck_state, holds},
};
use crate::migration::{FenceKind, Mode, Phase, Safeguard, Step, WriteOp};

pub(super) const REPLICA_LAG: Duration = Duration::from_secs(35);
const LEFT_EARLY: &str = "a Java group left the source before its last record";
const ABORTED: &str = "a rewrite that kept the cluster aborted the migration";
const LEFT_TOPIC: &str = "a Java group switched while its topic pointed at the source";

/// A switch to the source by ZMS's console after the cutover, which the operator reverses later.
#[derive(Clone, Debug)]
pub(super) struct SwitchBack {
    phase: Phase,
    includes_group: bool,
}

impl SwitchBack {
    pub(super) fn action(&self, state: &State) -> Option<Action> {
        if state.budgets.foreign == 0 {
            return (state.topic_on() == A).then_some(Action::RestoreTopic);
        }
        // A switch to a fenced source fails every send, whatever the coordinator does.
        (state.is_in(&self.phase) && !state.brokers[A].closed)
            .then(|| Action::SwitchBack(if self.includes_group { A } else { state.group_on() }))
    }
}

impl State {
    /// The time for which end offsets have been unchanged. The replica lag passes only in `closing`, so a migration can end
    /// only if its Java group switches without it.
    pub(super) fn time_unchanged(&self) -> Duration {
        if self.is_java_flushing() {
            Duration::ZERO
        } else if self.is_in(&Phase::Closing) && self.brokers[A].is_caught_up() {
            REPLICA_LAG
        } else {
            Duration::from_secs(3)
        }
    }

    fn is_java_flushing(&self) -> bool {
        let mut sends = self.producers.iter().filter(|it| it.java).flat_map(|it| &it.flight);
        !self.brokers[A].closed && sends.any(|send| send.cluster == A && send.stored.is_none())
    }
}

impl Scenario {
    pub(super) fn check_java_step(&self, state: &mut State, step: &Step) {
        let Step::Commit(write) = step else { return };
        if self.budgets.rewrites > 0 && write.purpose.starts_with("abort") {
            state.record_violation(ABORTED);
        }
        let sets_group = |op: &WriteOp| matches!(op, WriteOp::Set { path, .. } if path.starts_with(crate::metadata::path::GROUPS));
        let is_switched_back =
            self.switch_back.is_some() && state.budgets.foreign == 0 && state.topic_on() == A;
        if is_switched_back && write.ops.iter().any(sets_group) {
            state.record_violation(LEFT_TOPIC);
        }
        let switches_early =
            self.confirms_replication && self.java_members != 0 && state.is_in(&Phase::Drain);
        if switches_early && write.ops.iter().any(sets_group) {
            let has_unread = state.brokers[A].messages(0, 0, i64::MAX).any(|it| state.handled >> it & 1 == 0);
            if has_unread || state.is_java_flushing() {
                state.record_violation(LEFT_EARLY);
            }
        }
    }
}

fn java_only(fence: FenceKind) -> Scenario {
    Scenario {
        fence: Some(fence),
        confirms_replication: true,
        producers: 1,
        java_producers: 1,
        java_members: 1,
        checks_order: false,
        ..Scenario::default()
    }
}

fn forced(fence: FenceKind, budgets: Budgets) -> Scenario {
    Scenario { mode: Mode::Forced, down: true, budgets, ..java_only(fence) }
}

fn one_migration() -> Budgets {
    Budgets { migrations: 1, ..Budgets::default() }
}

/// Checks that the scenario holds, and that it can get stuck without `safeguard`.
fn ends_only_with(name: &str, safeguard: Safeguard, scenario: Scenario) {
    holds(name, scenario.clone());
    let stuck = find_stuck_state(name, Scenario { without: Some(safeguard), ..scenario }, false);
    assert!(stuck.is_some(), "{name} ends without {safeguard:?}");
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_group_switches_once_no_record_awaits_replication() {
    for (fence, mode) in [
        (FenceKind::Config, Mode::Ordered),
        (FenceKind::Config, Mode::Strict),
        (FenceKind::Unfenced, Mode::Ordered),
        (FenceKind::Unfenced, Mode::Fast),
    ] {
        let scenario = Scenario { acks_one: true, mode, ..java_only(fence) };
        holds("acks=1", scenario.clone());
        fails("acks=1", (Safeguard::ReplicatedEnds, LEFT_EARLY), scenario);
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_group_stays_on_an_unfenced_source_while_producers_flush() {
    fails("flush", (Safeguard::JavaFlush, LEFT_EARLY), java_only(FenceKind::Unfenced));
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_group_returns_for_a_late_record() {
    let scenario = Scenario { java_producers: 0, offline_producers: 1, ..java_only(FenceKind::Unfenced) };
    ends_only_with("late record", Safeguard::JavaGroupReturns, scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_group_returns_for_its_backlog_after_a_forced_migration() {
    for fence in [FenceKind::Config, FenceKind::Unfenced] {
        holds("forced", forced(fence, one_migration()));
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_rewrite_in_any_phase_does_not_abort_the_migration() {
    let budgets = Budgets { migrations: 1, rewrites: 1, ..Budgets::default() };
    let scenario = Scenario { budgets, ..java_only(FenceKind::Config) };
    holds("rewrite", scenario.clone());
    fails("rewrite", (Safeguard::TolerateRewrite, ABORTED), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_group_returns_after_losing_its_registration() {
    let losing = |member_losses| forced(FenceKind::Config, Budgets { member_losses, ..one_migration() });
    ends_only_with("one expiry", Safeguard::UnregisteredGroupReturns, losing(1));
    // After an expiry before the migration, the restart at the switch registers the consumer again.
    holds("one expiry, no client id", Scenario { without: Some(Safeguard::JavaClientId), ..losing(1) });
    ends_only_with("two expiries", Safeguard::JavaClientId, losing(2));
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_returned_group_leaves_a_source_that_fails_permanently() {
    let scenario = forced(FenceKind::Config, Budgets { deaths: 1, ..one_migration() });
    // The model has no timeout for a Java producer that sends to a dead cluster.
    let scenario = Scenario { for_good: true, java_producers: 0, ..scenario };
    ends_only_with("second failure", Safeguard::StalledGroupLeaves, scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_group_stays_on_the_source_while_the_console_points_its_topic_there() {
    let budgets = Budgets { foreign: 1, ..one_migration() };
    let returned = forced(FenceKind::Unfenced, budgets.clone());
    let dead_source = Scenario { for_good: true, producers: 0, ..returned.clone() };
    let finishing =
        Scenario { accepts_stragglers: true, producers: 0, budgets, ..java_only(FenceKind::Unfenced) };
    for (name, phase, includes_group, scenario) in [
        ("returned group", Phase::Closing, false, returned),
        ("dead source", Phase::Closing, true, dead_source),
        ("stragglers in closing", Phase::Closing, true, finishing.clone()),
        ("stragglers in drain", Phase::Drain, false, finishing),
    ] {
        let scenario = Scenario { switch_back: Some(SwitchBack { phase, includes_group }), ..scenario };
        holds(name, scenario.clone());
        fails(name, (Safeguard::GroupStaysWithTopic, LEFT_TOPIC), scenario);
    }
}
