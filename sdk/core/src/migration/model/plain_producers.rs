//! A migration that leaves its source open until producers without the registry have stopped writing.

use std::time::Duration;

use super::{
    scenario::Scenario,
    state::{A, Budgets, State},
    tests::{fails, holds},
};
use crate::migration::{BrokerAction, FenceKind, Mode, Now, Safeguard, Step};

pub(super) const QUIET_PERIOD: Duration = Duration::from_secs(120);
const CLOSED_EARLY: &str = "the source was closed before a period without a write";

impl Scenario {
    /// The model's clock passes the period only while a coordinator watches unchanged end offsets.
    pub(super) fn check_awaited_producers(&self, state: &mut State, step: &Step, now: Now) {
        let closes_source = matches!(
            step,
            Step::Broker { action: BrokerAction::Close { cluster }, .. } if super::state::index(cluster) == A
        );
        if self.awaits_producers && closes_source && now.monotonic < QUIET_PERIOD {
            state.record_violation(CLOSED_EARLY);
        }
    }
}

/// The producer has started from its snapshot, so it may write to the source at any time.
fn awaiting(fence: FenceKind) -> Scenario {
    Scenario {
        awaits_producers: true,
        fence: Some(fence),
        producers: 1,
        offline_producers: 1,
        checks_order: false,
        ..Scenario::default()
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn the_groups_handle_what_reaches_the_open_source() {
    for fence in [FenceKind::Config, FenceKind::Unfenced] {
        holds("ordered", awaiting(fence));
    }
    let fenced = awaiting(FenceKind::Config);
    holds("fast", Scenario { mode: Mode::Fast, ..fenced.clone() });
    holds("Java group", Scenario { java_members: 1, ..fenced.clone() });
    let budgets = Budgets { crashes: 1, migrations: 1, ..Budgets::default() };
    holds("crash", Scenario { budgets, ..fenced.clone() });
    fails("no wait", (Safeguard::AwaitedProducers, CLOSED_EARLY), fenced);
}
