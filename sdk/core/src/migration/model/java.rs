//! Java groups that switch before the replica lag has passed, and entries that ZMS's console rewrites.

use std::time::Duration;

use super::{
    scenario::Scenario,
    state::{A, Budgets, State},
    tests::{fails, holds, tell},
};
use crate::migration::{FenceKind, Fix, Mode, Phase, Step, WriteOp};

pub(super) const REPLICA_LAG: Duration = Duration::from_secs(35);
const LEFT_EARLY: &str = "a Java group left the source before its last record";
const ABORTED: &str = "a rewrite that kept the cluster aborted the migration";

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
    pub(super) fn judge_java_step(&self, state: &mut State, step: &Step) {
        let Step::Commit(write) = step else { return };
        if self.budgets.rewrites > 0 && write.purpose.starts_with("abort") {
            state.blame(ABORTED);
        }
        let sets_group =
            |op: &WriteOp| matches!(op, WriteOp::Set { path, .. } if path.starts_with(crate::path::GROUPS));
        if self.confirms_replication && state.is_in(&Phase::Drain) && write.ops.iter().any(sets_group) {
            let has_unread = state.brokers[A].messages(0, 0, i64::MAX).any(|it| state.handled >> it & 1 == 0);
            if has_unread || state.is_java_flushing() {
                state.blame(LEFT_EARLY);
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

#[test]
fn a_group_switches_once_no_record_awaits_replication() {
    for (fence, mode) in [
        (FenceKind::Config, Mode::Ordered),
        (FenceKind::Config, Mode::Strict),
        (FenceKind::Unfenced, Mode::Ordered),
        (FenceKind::Unfenced, Mode::Fast),
    ] {
        let scenario = Scenario { acks_one: true, mode, ..java_only(fence) };
        holds("acks=1", scenario.clone());
        fails("acks=1", (Fix::ReplicatedEnds, LEFT_EARLY), scenario);
    }
}

#[test]
fn a_group_stays_on_an_unfenced_source_while_producers_flush() {
    fails("flush", (Fix::JavaFlush, LEFT_EARLY), java_only(FenceKind::Unfenced));
}

#[test]
fn a_group_returns_for_a_late_record() {
    let scenario = Scenario { java_producers: 0, offline_producers: 1, ..java_only(FenceKind::Unfenced) };
    holds("late record", scenario.clone());
    assert!(
        tell("no return", Scenario { without: Some(Fix::JavaGroupReturns), ..scenario }, false).is_some()
    );
}

#[test]
fn a_group_returns_for_its_backlog_after_a_forced_migration() {
    for fence in [FenceKind::Config, FenceKind::Unfenced] {
        holds("forced", Scenario { mode: Mode::Forced, down: true, ..java_only(fence) });
    }
}

#[test]
fn a_rewrite_in_any_phase_does_not_abort_the_migration() {
    let budgets = Budgets { moves: 1, rewrites: 1, ..Budgets::default() };
    let scenario = Scenario { budgets, ..java_only(FenceKind::Config) };
    holds("rewrite", scenario.clone());
    fails("rewrite", (Fix::TolerateRewrite, ABORTED), scenario);
}
