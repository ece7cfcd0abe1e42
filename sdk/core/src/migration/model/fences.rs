//! Coordinators that choose a write fence, on clusters that permit one and on clusters that permit none.
//!
//! Without a fence, a record that arrives after the last reading of the end offsets is lost by design. The model explores
//! every earlier arrival.

use super::{
    nodes::TOPIC,
    scenario::Scenario,
    state::{A, Budgets, State, index},
    tests::{fails, holds},
};
use crate::{
    metadata::ChangeId,
    migration::{
        ConfigFence, FenceKind, FenceResponse, FenceSupport, Mode, Phase, Record, Safeguard, Step, WriteOp,
    },
};

const CLOSED_UNDER_JAVA: &str = "the source was closed before a registered Java producer had left";

impl Scenario {
    /// A Java producer registers again when it changes its cluster. Versions of the topic's node serve as change ids.
    pub(super) fn fence_response(&self, state: &State) -> FenceResponse {
        let config =
            (self.fence == Some(FenceKind::Config)).then(ConfigFence::default).ok_or_else(String::new);
        let mut response = FenceResponse::new(FenceSupport::new(config, Err(String::new())));
        if self.fence == Some(FenceKind::Seal) {
            response.support = state.seal_support();
        }
        response.topic_changed = ChangeId(state.version(TOPIC).unwrap().into());
        for (who, producer) in
            state.producers.iter().enumerate().filter(|(_, it)| it.java && it.has_session())
        {
            let has_followed = producer.route == Some(state.topic_on());
            let registered = ChangeId(producer.watches_since.unwrap_or(-1).into());
            response
                .java_producers
                .insert(format!("p{who}"), if has_followed { response.topic_changed } else { registered });
        }
        response
    }

    /// Ends the writes to an unfenced source at its last reading: when the coordinator decides to end the migration.
    pub(super) fn end_unfenced_writes(&self, state: &mut State, step: &Step) {
        let (Some(FenceKind::Unfenced), Step::Commit(write)) = (self.fence, step) else { return };
        let is_last = write.ops.iter().any(|op| match op {
            WriteOp::Set { path, data, .. }
                if *path == crate::metadata::path::migration(&super::state::topic_name()) =>
            {
                matches!(Record::parse(path, data), Ok(Some(record)) if record.phase == Phase::Idle)
            }
            _ => false,
        });
        if is_last {
            state.brokers[A].closed = true;
        }
    }

    pub(super) fn check_close(&self, state: &mut State, at: usize) {
        let (Some(_), Some(record)) = (self.fence, state.running()) else { return };
        if record.value.write_fence(&super::state::cluster(at)).is_none() {
            state.record_violation("a cluster was closed without a recorded fence");
        }
        // The sends of a producer that registers late fail until it is notified.
        let mut awaited = state.producers.iter().filter(|it| it.java && !it.registers_late);
        let has_java = awaited.any(|it| it.has_session() && it.route == Some(at));
        if has_java && record.value.mode != Mode::Strict && record.value.from.as_ref().map(index) == Some(at)
        {
            state.record_violation(CLOSED_UNDER_JAVA);
        }
    }
}

fn with(fence: FenceKind) -> Scenario {
    Scenario { fence: Some(fence), producers: 1, checks_order: false, ..Scenario::default() }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_unfenced_migration_consumes_late_records() {
    let scenario = Scenario { offline_producers: 1, ..with(FenceKind::Unfenced) };
    holds("unfenced", scenario.clone());
    holds("unfenced, Java group", Scenario { java_members: 1, ..scenario.clone() });
    fails("unfenced", (Safeguard::FinalEndReadAgain, "the migration ended with messages"), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn the_config_fence_waits_for_java_producers() {
    let scenario = Scenario { java_producers: 1, ..with(FenceKind::Config) };
    holds("Java producer", scenario.clone());
    fails("Java producer", (Safeguard::JavaProducersLeave, CLOSED_UNDER_JAVA), scenario);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_forced_migration_chooses_its_fence_when_the_source_is_back() {
    for fence in [FenceKind::Config, FenceKind::Unfenced] {
        holds("forced", Scenario { mode: Mode::Forced, down: true, ..with(fence) });
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_aborted_way_back_fences_the_target_again() {
    for mode in [Mode::Ordered, Mode::Strict] {
        let budgets = Budgets { migrations: 2, aborts: 1, ..Budgets::default() };
        holds("way back", Scenario { mode, budgets, producers: 0, members: 0, ..with(FenceKind::Config) });
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn two_coordinators_agree_on_the_fence() {
    holds(
        "two coordinators",
        Scenario { coordinators: 2, producers: 0, members: 0, ..with(FenceKind::Config) },
    );
}
