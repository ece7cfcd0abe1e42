//! Partition increases. Each adds one partition, and the key of every message changes its partition.

use super::{
    nodes::RECORD,
    scenario::Scenario,
    state::{Broker, Budgets, State, index},
    tests::{fails, holds},
};
use crate::{
    consumer::commit_metadata::StartTag,
    migration::{Barrier, GrowRequest, PartitionRequest, PartitionResponse, Phase, Record, Safeguard},
};

const REORDERED: &str = "a message was handled before one that precedes it";
const NO_BARRIER: &str = "the topic has partitions that no barrier covers";
const BELOW_ACKED: &str = "the barrier is below an acknowledged message";

impl Scenario {
    /// The cluster applies an accepted request in a later step, so its response may be a timeout. Returns `None` if the
    /// driver skips the request.
    pub(super) fn request_partitions(
        &self,
        state: &mut State,
        who: usize,
        request: &PartitionRequest,
    ) -> Option<PartitionResponse> {
        if state.version(RECORD) != Some(request.record_version) {
            return None;
        }
        let at = index(&request.cluster);
        Some(if request.validate_only || state.brokers[at].logs.len() >= request.partitions {
            PartitionResponse::Accepted
        } else if self.refuses_partitions && who == 0 {
            PartitionResponse::Refused(String::new())
        } else {
            state.brokers[at].requested = Some(request.partitions);
            PartitionResponse::Failed(String::new())
        })
    }
}

impl Broker {
    pub(super) fn add_partitions(&mut self) {
        let count = self.requested.take().unwrap_or_default().max(self.logs.len());
        self.logs.resize(count, Vec::new());
        self.high.resize(count, 0);
        self.commits.resize(count, None);
        self.owners.resize(count, None);
        self.at.resize(count, 0);
    }

    pub(super) fn has_passed(&self, barrier: &Barrier) -> bool {
        self.committed().into_iter().zip(self.ends()).enumerate().all(|(partition, (committed, end))| {
            let remainder = barrier.remainder(partition, committed, Some(&(0..end)));
            remainder.is_none_or(|range| !self.remains(partition, range.start, range.end))
        })
    }
}

impl State {
    pub(super) fn next_grow_request(&mut self) -> GrowRequest {
        self.budgets.grows -= 1;
        self.next_id += 1;
        let id = StartTag::new(format!("g{}", self.next_id)).unwrap();
        GrowRequest::new(id, self.brokers[self.topic_on()].logs.len() + 1)
    }

    pub(super) fn has_grown(&self) -> bool {
        self.record().is_some_and(|record| !record.value.topic.barriers.is_empty())
    }

    /// Checks a write of the record that starts, advances or ends a partition increase.
    pub(super) fn check_growth(&mut self, was: &Record, is: &Record) {
        use Phase::{Cut, Fence, Idle, Prepare};
        let broker = self.brokers[self.topic_on()].clone();
        match (&was.phase, &is.phase) {
            (Idle, Prepare) => {}
            (_, Idle) => {
                let growth = was.growth.expect("a partition increase");
                let is_added = broker.logs.len() > growth.before || broker.requested.is_some();
                let has_barrier = is.topic.barriers.iter().any(|barrier| barrier.id == was.id);
                if is_added && !has_barrier {
                    self.record_violation(NO_BARRIER);
                }
                if is.mode.is_grow()
                    || is.closed != was.closed
                    || is.topic.previous_limits != was.topic.previous_limits
                    || is.topic.past != was.topic.past
                {
                    self.record_violation("a partition increase did not restore the record");
                }
            }
            _ if was.id != is.id => self.record_violation("a write for one migration took effect on another"),
            (Fence, Cut) => {
                let (barrier, at) = (is.topic.barriers.last().expect("just written"), self.topic_on());
                if self.producers.iter().any(|producer| producer.has_acked_above(at, &barrier.offsets)) {
                    self.record_violation(BELOW_ACKED);
                }
            }
            (Prepare, Prepare | Fence) | (Fence, Prepare) | (Cut, Cut) => {}
            _ => self.record_violation("the phase transition is not in the protocol"),
        }
    }
}

fn once() -> Budgets {
    Budgets { grows: 1, ..Budgets::default() }
}

/// The key moves from partition 0 to the new partition 1. The member may lag by any amount.
fn growing(budgets: Budgets) -> Scenario {
    Scenario { producers: 1, messages: 2, first_key: 1, budgets, ..Scenario::default() }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_lagging_group_keeps_the_order() {
    let scenario = Scenario { commits_later: true, ..growing(once()) };
    holds("lagging", scenario.clone());
    for safeguard in
        [Safeguard::BarrierInNewPartitions, Safeguard::FencedMembers, Safeguard::MembersAcknowledgeFence]
    {
        fails("lagging", (safeguard, REORDERED), scenario.clone());
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_key_moves_between_old_partitions() {
    let scenario = Scenario { partitions: [2, 2], first_key: 3, ..growing(once()) };
    holds("old partitions", scenario.clone());
    fails("old partitions", (Safeguard::BarrierInOldPartitions, REORDERED), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn two_members_rebalance() {
    holds("two members", Scenario { members: 2, rebalances: true, ..growing(once()) });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn two_producers_learn_of_the_partitions_at_different_times() {
    let scenario = Scenario { producers: 2, messages: 1, ..growing(once()) };
    holds("two producers", scenario.clone());
    fails("two producers", (Safeguard::RefreshedProducers, REORDERED), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn clients_start_at_any_time() {
    holds("late producer", Scenario { producers: 2, messages: 1, late_producers: 2, ..growing(once()) });
    holds("late member", Scenario { late_members: 1, members_read_in_halves: true, ..growing(once()) });
    holds("restarted member", growing(Budgets { stops: 1, ..once() }));
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_gap_and_a_latest_group_lose_nothing() {
    holds("gap", Scenario { gap: true, latest: true, ..growing(once()) });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn the_barrier_covers_records_that_await_replication() {
    let scenario = Scenario { acks_one: true, ..growing(once()) };
    holds("acks=1", scenario.clone());
    fails("acks=1", (Safeguard::AckedOffsets, BELOW_ACKED), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_coordinator_dies_anywhere() {
    holds("crash", growing(Budgets { crashes: 1, ..once() }));
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_producer_or_a_member_ends_a_round() {
    let scenario = growing(Budgets { limits: 1, ..once() });
    holds("hold limit", scenario.clone());
    fails("hold limit", (Safeguard::CutBeforePartitions, REORDERED), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_abort_in_any_phase_keeps_the_order() {
    let scenario = growing(Budgets { aborts: 1, ..once() });
    holds("abort", scenario.clone());
    fails("abort", (Safeguard::PartitionRequestsExpire, NO_BARRIER), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_refusal_races_with_another_coordinators_request() {
    let scenario = Scenario { coordinators: 2, refuses_partitions: true, producers: 0, ..growing(once()) };
    holds("refusal", scenario.clone());
    fails("refusal", (Safeguard::PartitionRequestsExpire, NO_BARRIER), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_refusal_releases_the_producers() {
    let scenario = Scenario { refuses_partitions: true, ..growing(once()) };
    assert_eq!(super::tests::find_stuck_state("refusal", scenario, false), None);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_topic_grows_twice() {
    holds("twice", Scenario { first_key: 5, ..growing(Budgets { grows: 2, ..once() }) });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_migration_follows_or_precedes_the_increase() {
    let scenario = growing(Budgets { migrations: 1, ..once() });
    holds("grow, then migrate", Scenario { partitions: [1, 2], messages: 1, ..scenario.clone() });
    holds("migrate, then grow", Scenario { migrates_first: true, ..scenario });
}

#[test]
#[ignore = "minutes"]
fn a_migration_follows_an_increase_that_the_group_has_not_passed() {
    holds(
        "grow, then migrate",
        Scenario { partitions: [1, 2], ..growing(Budgets { migrations: 1, ..once() }) },
    );
}

#[test]
#[ignore = "minutes"]
fn faults_combine() {
    let budgets = Budgets { limits: 1, aborts: 1, ..once() };
    holds("two coordinators", Scenario { coordinators: 2, acknowledges_later: true, ..growing(budgets) });
    let budgets = Budgets { member_crashes: 1, ..once() };
    holds("two members", Scenario { members: 2, rebalances: true, commits_later: true, ..growing(budgets) });
}
