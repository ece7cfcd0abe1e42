//! A Java producer that reads its route, and registers any time later without reading it again.

use super::{
    nodes::TOPIC,
    producers::{Producer, Status},
    scenario::Scenario,
    state::{State, topic_name},
    tests::{fails, holds},
};
use crate::{
    metadata::{ChangeId, path},
    migration::{FenceKind, Mode, Safeguard, Write},
};

const LEFT_BEHIND: &str = "a Java producer stays on the source, and nothing notifies it";

impl State {
    /// Versions of the topic's entry serve as change ids.
    pub(super) fn notice_for_java(&self) -> Option<Write> {
        let version = self.version(TOPIC)?;
        let is_late = |it: &Producer| it.has_session() && it.watches_since == Some(version);
        if self.running().is_none() || !self.producers.iter().any(|it| is_late(it)) {
            return None;
        }
        let topic = topic_name();
        self.observed()
            .notice_for_java(&topic, ChangeId(version.into()), |entry| entry == path::topic(&topic))
    }

    pub(super) fn check_late_java(&mut self) {
        let is_stuck = |it: &Producer| {
            it.registers_late
                && it.status == Status::Running
                && it.route != Some(self.topic_on())
                && !it.has_watch_event(self)
        };
        if self.producers.iter().any(|it| is_stuck(it))
            && self.running().is_some()
            && self.notice_for_java().is_none()
        {
            self.record_violation(LEFT_BEHIND);
        }
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_producer_that_registers_after_the_cutover_is_notified() {
    for (fence, mode) in [
        (FenceKind::Config, Mode::Ordered),
        (FenceKind::Config, Mode::Strict),
        (FenceKind::Unfenced, Mode::Ordered),
        (FenceKind::Unfenced, Mode::Fast),
    ] {
        let scenario = Scenario {
            fence: Some(fence),
            mode,
            producers: 1,
            java_producers: 1,
            late_producers: 1,
            java_registers_late: true,
            checks_order: false,
            ..Scenario::default()
        };
        holds("late registration", scenario.clone());
        fails("late registration", (Safeguard::LateJavaClients, LEFT_BEHIND), scenario);
    }
}
