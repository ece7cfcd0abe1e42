//! Brokers that refuse a coordinator's requests or do not answer them, and an operator who runs the printed remedy.

use std::time::Duration;

use super::{
    scenario::{Action, Scenario},
    state::{A, B, State, index},
};
use crate::migration::{
    BrokerAction, BrokerQuery, Phase,
    coordinator::{Overrides, StoppedMigration},
};

/// A set of kinds of request: the low byte for cluster A, the high byte for B.
pub(super) type Requests = u16;

pub(super) const CLOSE: Requests = 1;
pub(super) const OPEN: Requests = 2;
pub(super) const COMMIT: Requests = 4;
pub(super) const CONFIGS: Requests = 8;
pub(super) const ENDS: Requests = 16;
pub(super) const OFFSETS: Requests = 32;
pub(super) const MEMBERS: Requests = 64;
pub(super) const REMAINDER: Requests = 128;
pub(super) const ALL: Requests = 255;

pub(super) const fn on(cluster: usize, requests: Requests) -> Requests {
    requests << (8 * cluster)
}

/// Each kind of request alone, and the sets that one revoked right or account takes away, on either cluster.
pub(super) fn each_request() -> Vec<Requests> {
    let sets = [CLOSE, OPEN, COMMIT, CONFIGS, ENDS, OFFSETS, MEMBERS, REMAINDER, CLOSE | OPEN | CONFIGS, ALL];
    sets.into_iter().flat_map(|set| [on(A, set), on(B, set)]).collect()
}

pub(super) fn query(query: &BrokerQuery) -> Requests {
    let kind = match query {
        BrokerQuery::Identity { .. }
        | BrokerQuery::Access { .. }
        | BrokerQuery::Topic { .. }
        | BrokerQuery::Writes { .. } => CONFIGS,
        BrokerQuery::Ends { .. } => ENDS,
        BrokerQuery::Committed { .. } => OFFSETS,
        BrokerQuery::Members { .. } => MEMBERS,
        BrokerQuery::Remainder { .. } => REMAINDER,
    };
    on(index(query.cluster()), kind)
}

pub(super) fn action(action: &BrokerAction) -> Requests {
    let kind = match action {
        BrokerAction::Close { .. } => CLOSE,
        BrokerAction::Open { .. } | BrokerAction::CreateTopic { .. } => OPEN,
        BrokerAction::CommitAsMember { .. } => COMMIT,
    };
    on(index(action.cluster()), kind)
}

/// The requests of the first coordinator that fail. Other coordinators have other credentials.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Outage {
    pub(super) failing: Requests,
    has_begun: bool,
    /// The cluster on which only the first step of a fence is in place. It rejects writes.
    pub(super) half_closed: Option<usize>,
    pub(super) clock: Duration,
    /// The operator has run a remedy that gives up order, or the backlog on the old cluster.
    gives_up_backlog: bool,
    gives_up_offsets: bool,
}

impl Outage {
    pub(super) fn fails(&self, who: usize, request: Requests) -> bool {
        who == 0 && self.failing & request != 0
    }

    pub(super) fn begin(&mut self, requests: Requests) {
        (self.failing, self.has_begun) = (requests, true);
    }
}

impl Scenario {
    /// An outage begins at any point of the last migration. Timeouts are modelled in `cut`, and last until it ends.
    pub(super) fn outages_may(&self, state: &State, actions: &mut Vec<Action>) {
        let may_begin = if self.times_out { state.is_in(&Phase::Cut) } else { state.running().is_some() };
        if may_begin && !state.outage.has_begun && state.budgets.migrations == 0 {
            actions.extend(self.failing.iter().copied().map(Action::RequestsFail));
        }
    }

    /// Ends an outage of timeouts, and drops the violations that the operator has accepted with a remedy.
    pub(super) fn after_outage_step(&self, state: &mut State) {
        if self.times_out && !state.is_in(&Phase::Cut) {
            state.outage.failing = 0;
        }
        let Outage { has_begun, gives_up_backlog, gives_up_offsets, .. } = state.outage;
        let accepted = [
            (has_begun && state.lenient, "an aborted migration left the target open"),
            (gives_up_backlog, "the group switched with an acknowledged message"),
            (gives_up_backlog, "a Java group switched while the source"),
            (gives_up_backlog, "the migration ended with messages"),
            (gives_up_backlog, "a message was handled before"),
            (gives_up_backlog, "a message was acknowledged on an abandoned cluster"),
            (gives_up_offsets, "the group switched without its start offsets"),
            (gives_up_offsets, "an old message of the target"),
        ];
        state.wrong.retain(|wrong| !accepted.iter().any(|(is, start)| *is && wrong.starts_with(start)));
    }
}

impl State {
    pub(super) fn accept(&mut self, overrides: &Overrides) {
        let safety = &overrides.safety;
        let is_forced =
            self.running().is_some_and(|record| record.value.mode == crate::migration::Mode::Forced);
        self.lenient |= safety.accept_stragglers;
        self.outage.gives_up_backlog |=
            safety.source_is_dead || !safety.skip.is_empty() || (is_forced && safety.accept_stragglers);
        self.outage.gives_up_offsets |= !overrides.without_offsets.is_empty();
    }

    /// The migration has ended through a remedy that may leave messages on the old cluster.
    pub(super) fn has_ended_without_backlog(&self) -> bool {
        self.outage.gives_up_backlog && self.running().is_none() && self.topic_on() == self.group_on()
    }

    /// A coordinator stops with producers released and a remedy that needs no new right, unless it may open neither cluster.
    pub(super) fn check_stop(&mut self, stopped: &StoppedMigration) {
        let Some(record) = self.running() else { return };
        let both = on(A, OPEN) | on(B, OPEN);
        let is_powerless = record.value.was_closed && self.outage.failing & both == both;
        let is_paused = matches!(record.value.phase, Phase::Fence | Phase::Cut);
        // Another coordinator has paused the producers again, and is responsible for them.
        let is_taken_over = self.coordinators.len() > 1 && record.value.round > 1;
        let is_abort = stopped.retry == Some(crate::migration::coordinator::Remedy::Abort);
        if is_taken_over || (is_paused && is_powerless) {
            return;
        }
        if is_paused && !is_abort {
            self.record_violation("a coordinator stopped while producers were paused");
        } else if stopped.alternative.is_none() {
            self.record_violation("a coordinator stopped without a remedy");
        }
    }
}
