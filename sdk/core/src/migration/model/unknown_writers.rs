//! The quiet period before a cutover, with a clock that advances by one period while a coordinator waits for it.
//!
//! All other scenarios have a quiet period of zero, which keeps the clock out of their states.

use std::time::Duration;

use super::{
    producers::Status,
    scenario::Scenario,
    state::{Budgets, State, topic_name},
    tests::{fails, find_stuck_state, holds},
};
use crate::migration::{Blocker, Mode, Phase, Safeguard, Step};

const PERIOD: Duration = Duration::from_millis(1);
const RECENT_WRITE: &str = "the fence ended although an unregistered producer wrote in the quiet period";

/// Whether a scenario has a quiet period, and when it may pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QuietPeriod {
    Zero,
    InAnyPhase,
    /// Waiting for it in `fence` is a violation.
    BeforeTheFence,
}

impl QuietPeriod {
    pub(super) fn length(self) -> Duration {
        if self == Self::Zero { Duration::ZERO } else { PERIOD }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct QuietClock {
    pub(super) now: Duration,
    pub(super) is_awaited: bool,
}

impl QuietClock {
    pub(super) fn advance(&mut self) {
        *self = Self { now: self.now + PERIOD, is_awaited: false };
    }
}

impl Scenario {
    pub(super) fn check_quiet_period(&self, state: &mut State, step: &Step) {
        if self.quiet == QuietPeriod::Zero {
            return;
        }
        let is_fenced = state.is_in(&Phase::Fence);
        match step {
            Step::Wait(blockers) => match blockers[..] {
                [Blocker::EndsYoung { .. }] if is_fenced && self.quiet == QuietPeriod::BeforeTheFence => {
                    state.record_violation("producers stayed paused for the quiet period");
                }
                [Blocker::EndsYoung { .. }] if is_fenced || state.is_in(&Phase::Cut) => {
                    state.clock.is_awaited = true;
                }
                [Blocker::WatchingWrites { .. }] => state.clock.is_awaited = true,
                _ => {}
            },
            Step::Commit(write) if is_fenced && self.mode == Mode::Ordered => {
                let next = write.stored_record(&topic_name()).map(|record| record.phase);
                let mut unregistered = state.producers.iter().filter(|it| it.status == Status::Lost);
                if matches!(next, Some(Phase::Drain | Phase::Cut))
                    && unregistered.any(|producer| producer.stored_at == Some(state.clock.now))
                {
                    state.record_violation(RECENT_WRITE);
                }
            }
            _ => {}
        }
    }
}

fn once() -> Budgets {
    Budgets { migrations: 1, ..Budgets::default() }
}

/// One producer and one consumer, from `prepare` on.
fn timed(quiet: QuietPeriod) -> Scenario {
    Scenario { quiet, producers: 1, begins_in: Phase::Prepare, ..Scenario::default() }
}

/// The second producer has started from its snapshot. Ordered mode does not guarantee the order of its records.
fn with_unregistered_producer() -> Scenario {
    Scenario {
        producers: 2,
        offline_producers: 2,
        members: 0,
        checks_order: false,
        // Advancing to a later phase would register it.
        begins_in: Phase::Idle,
        ..timed(QuietPeriod::InAnyPhase)
    }
}

/// Checks the invariants only. Leaving out the consumer keeps a scenario small, but its migration cannot end.
fn is_safe(name: &str, scenario: Scenario) {
    find_stuck_state(name, Scenario { members: 0, ..scenario }, false);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn registered_producers_are_not_paused_for_the_quiet_period() {
    let scenario = timed(QuietPeriod::BeforeTheFence);
    holds("one producer", scenario.clone());
    is_safe("two producers", Scenario { producers: 2, ..scenario.clone() });
    is_safe("idle partition", Scenario { partitions: [2, 2], old: [1, 0], ..scenario.clone() });
    is_safe("late producer", Scenario { late_producers: 1, ..scenario.clone() });
    is_safe("second attempt", Scenario { budgets: Budgets { limits: 1, ..once() }, ..scenario });
}

#[test]
#[ignore = "minutes"]
fn larger_scenarios_hold() {
    let budgets = Budgets { migrations: 2, ..once() };
    holds("there and back", Scenario { budgets, ..timed(QuietPeriod::BeforeTheFence) });
    holds("unregistered producer", Scenario { members: 1, ..with_unregistered_producer() });
    is_safe("two coordinators", Scenario { coordinators: 2, ..timed(QuietPeriod::InAnyPhase) });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_unregistered_producer_is_detected() {
    is_safe("unregistered producer", with_unregistered_producer());
}

/// It is not enough that each log ends in an acknowledged record.
#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_unregistered_write_hides_below_an_acknowledged_one() {
    fails("last offset only", (Safeguard::EveryOffsetAccounted, RECENT_WRITE), with_unregistered_producer());
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_late_baseline_includes_an_unregistered_write() {
    fails("late baseline", (Safeguard::EarlyBaseline, RECENT_WRITE), with_unregistered_producer());
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn records_that_nobody_reports_only_delay_the_cutover() {
    let scenario = timed(QuietPeriod::InAnyPhase);
    holds("acks=0", Scenario { producers_without_ranges: 1, ..scenario.clone() });
    holds("departed producer", Scenario { budgets: Budgets { leaves: 1, ..once() }, ..scenario.clone() });
    is_safe("timeout", Scenario { budgets: Budgets { timeouts: 1, ..once() }, ..scenario.clone() });
    holds("acks=1", Scenario { acks_one: true, ..scenario });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_resumed_coordinator_waits_for_its_own_quiet_period() {
    let scenario = Scenario { producers: 1, offline_producers: 1, ..with_unregistered_producer() };
    is_safe("resumed", Scenario { budgets: Budgets { crashes: 1, ..once() }, ..scenario });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn strict_mode_waits_after_closing_the_source() {
    holds("strict", Scenario { mode: Mode::Strict, ..timed(QuietPeriod::BeforeTheFence) });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_partition_increase_does_not_pause_for_the_quiet_period() {
    let budgets = Budgets { grows: 1, ..Budgets::default() };
    let scenario = Scenario { budgets, first_key: 1, messages: 2, ..timed(QuietPeriod::BeforeTheFence) };
    holds("grow", Scenario { begins_in: Phase::Idle, ..scenario });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_writer_that_has_failed_an_attempt_only_postpones_the_next() {
    let scenario = Scenario {
        budgets: Budgets { limits: 1, ..once() },
        withholds_answers: true,
        ..with_unregistered_producer()
    };
    is_safe("suspected writer", scenario);
}
