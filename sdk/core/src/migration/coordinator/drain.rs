//! Phase `drain`: each group consumes the source up to the cutover offsets and then switches to the target.

use super::{
    Blocker, Safeguard, Step,
    context::{Decision, MigratingGroup, StepContext},
    memory::Memory,
    without,
};
use crate::migration::{AckPhase, GroupState, Phase, member::switch_group};

impl StepContext<'_> {
    pub(super) fn drain(&self, memory: &mut Memory) -> Decision {
        if !self.groups_without_record().is_empty() {
            return self.adopt_late_groups();
        }
        let (mut blockers, mut pending_queries) = (Vec::new(), Vec::new());
        for group in self.migrating_groups().filter(|group| group.node.value.cluster != *self.to) {
            match self.advance_group(group, memory) {
                Ok(step) => return Ok(step),
                Err(Step::Wait(found)) => blockers.extend(found),
                Err(Step::Look(queries)) => pending_queries.extend(queries),
                Err(step) => return Err(step),
            }
        }
        if !pending_queries.is_empty() {
            return Ok(Step::Look(pending_queries));
        }
        blockers.extend(self.state.unreadable_nodes());
        blockers.extend(self.group_conflicts(&[self.from, self.to]));
        blockers.extend(self.topic_conflict_with(self.to).filter(|conflict| !blockers.contains(conflict)));
        if !blockers.is_empty() {
            return Ok(Step::Wait(blockers));
        }
        let mut record = self.in_phase(Phase::Closing);
        record.tail = Some(self.from.clone());
        Ok(self.commit(self.purpose("closing"), record, vec![self.check_topic()?]))
    }

    /// Returns the next step towards switching the group, or fails with its blockers.
    fn advance_group(&self, group: MigratingGroup<'_>, memory: &mut Memory) -> Decision {
        if self.overrides.skip.contains(group.name) {
            self.ensure_start_offsets(group, memory)?;
            return self.switch_group(group, GroupState::Skipped);
        }
        self.await_broadcast_acks(group.name, AckPhase::Drain)?;
        if self.is_broadcast(group.name) {
            return self.switch_group(group, GroupState::Moved);
        }
        // Without cutover offsets, every record would count as consumed.
        let offsets = self.cutover_offsets().filter(|offsets| !offsets.drain_to.is_empty());
        let offsets = offsets.ok_or_else(|| self.incomplete("the cutover offsets"))?;
        // While the driver's placeholder is in the group, no other coordinator can commit these offsets.
        if self.state.is_java_group(group.name) {
            self.ensure_start_offsets(group, memory)?;
            // The wait for the source runs while the group consumes its backlog, not during its pause.
            if !self.overrides.accept_stragglers && !without(Safeguard::FinalEndBeforeMove) {
                self.switch_offsets(group.name, memory)?;
            }
        }
        self.await_consumed(group.name, self.from, &offsets.drain_to)?;
        if self.has_sdk_consumers(group.name) {
            self.await_consumer_starts(group)?;
            return self.switch_group(group, GroupState::Moved);
        }
        if without(Safeguard::CoordinatorMoves) {
            return Err(Step::Wait(vec![self.about_to_switch(group)]));
        }
        self.switch_without_consumers(group, memory)
    }

    /// Only SDK consumers keep reading the source after the switch, so any other group must consume all of it first.
    fn switch_without_consumers(&self, group: MigratingGroup<'_>, memory: &mut Memory) -> Decision {
        if !self.overrides.accept_stragglers && !without(Safeguard::FinalEndBeforeMove) {
            self.await_consumed(group.name, self.from, &self.switch_offsets(group.name, memory)?)?;
        }
        self.ensure_start_offsets(group, memory)?;
        self.switch_group(group, GroupState::Moved)
    }

    fn switch_group(&self, group: MigratingGroup<'_>, state: GroupState) -> Decision {
        // SDK consumers keep reading the source after the switch.
        if self.state.sdk_consumers(group.name).next().is_none() {
            self.await_topic_on_target()?;
        }
        self.switch_write(group, state)
    }

    pub(super) fn switch_write(&self, group: MigratingGroup<'_>, state: GroupState) -> Decision {
        if state != GroupState::Skipped {
            self.await_java_resumed(group)?;
        }
        switch_group(group.name, group.node, self.record, group.record, state)
            .map(Step::Commit)
            .ok_or_else(|| Step::Wait(Vec::new()))
    }

    fn about_to_switch(&self, group: MigratingGroup<'_>) -> Blocker {
        Blocker::GroupAboutToMove { group: group.name.clone(), cluster: self.to.clone() }
    }

    /// Waits for SDK consumers, which commit their own start offsets on the target.
    fn await_consumer_starts(&self, group: MigratingGroup<'_>) -> Decision<()> {
        if self.has_start_offsets(group)? {
            Ok(())
        } else {
            Err(Step::Wait(vec![self.about_to_switch(group)]))
        }
    }
}
