//! Clusters that behave like `RocketMQ`. A read-only topic accepts writes, a sealed one rejects reads too, delayed messages
//! pass the seal, and commits have no metadata.
//!
//! With `acks_one`, a record that a broker has accepted appears in the end offsets only later.

use super::{
    scenario::{Action, Scenario},
    state::{A, Budgets, State, cluster, group_name},
    tests::{fails, find_stuck_state, holds},
};
use crate::migration::{
    FenceKind, FenceSupport, Mode, PendingDeliveries, Phase, Safeguard, SealFence, WriteState,
};

/// The numbers of the unregistered producer's messages, which the other producers do not use.
const STRAY: u8 = 6;
const DELAYED: u8 = 7;
const UNCONSUMED: &str = "the migration ended with messages";

impl State {
    pub(super) fn recorded_seal(&self, at: usize) -> Option<SealFence> {
        self.record()?.value.write_fence(&cluster(at))?.seal
    }

    pub(super) fn seal_state(&self, at: usize) -> WriteState {
        let is_sealed = self.recorded_seal(at).is_none_or(|seal| seal.is_sealed);
        if self.brokers[at].closed == is_sealed { WriteState::Closed } else { WriteState::Changing }
    }

    pub(super) fn seal_support(&self) -> FenceSupport {
        let (delivered, accepted) = self.brokers[A].delayed;
        let delayed = [(String::new(), delivered.into()..accepted.into())].into();
        let retries =
            [(PendingDeliveries::retry_key(&group_name(), ""), 0..self.brokers[A].has_retry.into())].into();
        FenceSupport::sealing(SealFence::default(), PendingDeliveries { delayed, retries })
    }

    pub(super) fn unregistered_sends(&self) -> impl Iterator<Item = Action> {
        let source = &self.brokers[A];
        let accepts = !source.closed && !self.down;
        let actions = [
            (Action::StraySend, accepts && self.budgets.strays > 0),
            (Action::DelayedSend, accepts && self.budgets.delays > 0),
            (Action::DelayExpires, source.delayed.0 < source.delayed.1),
            (Action::RetryIsDue, accepts && self.budgets.retries > 0),
            (
                Action::RetryIsHandled,
                source.has_retry && !self.down && self.members.iter().any(|it| it.joined[A].is_some()),
            ),
        ];
        actions.into_iter().filter(|(_, is_possible)| *is_possible).map(|(action, _)| action)
    }

    pub(super) fn add_retry(&mut self) {
        self.budgets.retries -= 1;
        self.brokers[A].has_retry = true;
    }

    pub(super) fn send_delayed(&mut self) {
        self.budgets.delays -= 1;
        self.brokers[A].delayed.1 += 1;
        self.acked |= 1 << DELAYED;
    }
}

impl Scenario {
    pub(super) fn send_stray(&self, state: &mut State) {
        state.budgets.strays -= 1;
        state.acked |= 1 << STRAY;
        self.append(state, STRAY, A, 0);
    }

    pub(super) fn deliver_delayed(&self, state: &mut State) {
        state.brokers[A].delayed.0 += 1;
        self.append(state, DELAYED, A, 0);
    }

    pub(super) fn forget_commit_tags(&self, state: &mut State) {
        for broker in state.brokers.iter_mut().filter(|_| self.fence == Some(FenceKind::Seal)) {
            if broker.commits.iter().flatten().any(|(_, tag)| tag.is_some()) {
                broker.commits.iter_mut().flatten().for_each(|(_, tag)| *tag = None);
            }
        }
    }
}

fn sealing() -> Scenario {
    Scenario { fence: Some(FenceKind::Seal), producers: 1, ..Scenario::default() }
}

fn budgets(migrations: u8) -> Budgets {
    Budgets { migrations, ..Budgets::default() }
}

/// The only message comes from a producer that never learns of the migration.
fn stray() -> Scenario {
    Scenario { producers: 0, budgets: Budgets { strays: 1, ..budgets(1) }, ..sealing() }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_topic_migrates_in_order_there_and_back() {
    for mode in [Mode::Ordered, Mode::Fast] {
        holds("there and back", Scenario { mode, budgets: budgets(2), ..sealing() });
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_read_only_topic_is_sealed_before_the_end() {
    holds("stray record", stray());
    holds("stray record, Java group", Scenario { java_members: 1, ..stray() });
    fails("stray record", (Safeguard::Seal, UNCONSUMED), stray());
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn the_seal_is_lifted_for_a_late_record() {
    let scenario = Scenario { without: Some(Safeguard::LiftSeal), ..stray() };
    assert!(find_stuck_state("a seal that stays", scenario, false).is_some());
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_append_that_overlaps_the_seal_is_consumed() {
    let scenario = Scenario { acks_one: true, begins_in: Phase::Closing, looks_apart: true, ..stray() };
    holds("slow append", scenario.clone());
    fails("slow append", (Safeguard::StillSealedEnd, UNCONSUMED), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_delayed_message_is_awaited() {
    let scenario = Scenario { budgets: Budgets { delays: 1, ..budgets(1) }, looks_apart: true, ..stray() };
    holds("delay", scenario.clone());
    fails("delay", (Safeguard::PendingDeliveries, UNCONSUMED), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_java_group_returns_for_its_retries() {
    let budgets = Budgets { retries: 1, ..stray().budgets };
    let scenario = Scenario { java_members: 1, budgets, ..stray() };
    holds("retry", scenario.clone());
    let scenario = Scenario { without: Some(Safeguard::JavaGroupRetries), ..scenario };
    assert!(find_stuck_state("a retry that stays", scenario, false).is_some());
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn coordinators_overlap_and_crash_around_the_seal() {
    let closing = Scenario { begins_in: Phase::Closing, ..stray() };
    holds(
        "crash",
        Scenario { budgets: Budgets { crashes: 1, ..closing.budgets.clone() }, ..closing.clone() },
    );
    holds("two coordinators", Scenario { coordinators: 2, java_members: 1, ..closing });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_abort_needs_no_commit_metadata() {
    holds("abort", Scenario { budgets: Budgets { aborts: 1, ..budgets(2) }, ..stray() });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_dead_source_is_sealed_when_it_returns() {
    holds("forced", Scenario { mode: Mode::Forced, down: true, ..stray() });
}

#[test]
#[ignore = "minutes"]
fn a_producer_starts_from_its_snapshot_and_the_source_dies() {
    let scenario = Scenario { checks_order: false, ..sealing() };
    holds("snapshot", Scenario { offline_producers: 1, ..scenario.clone() });
    holds("forced", Scenario { mode: Mode::Forced, down: true, ..scenario });
}
