//! Phase `drain`: each group consumes the source up to the cutover offsets and then switches to the target.

use super::{
    Blocker, Step,
    context::{Decision, Mover, StepContext},
    memory::Memory,
};
use crate::migration::{
    AckPhase, GroupState, Phase,
    member::{GroupMoves, group_moves},
};

impl StepContext<'_> {
    pub(super) fn drain(&self, memory: &mut Memory) -> Decision {
        if !self.groups_without_part().is_empty() {
            return self.adopt_late_groups();
        }
        let (mut obstacles, mut looks) = (Vec::new(), Vec::new());
        for group in self.movers().filter(|group| group.node.value.cluster != *self.to) {
            match self.move_group(group, memory) {
                Ok(step) => return Ok(step),
                Err(Step::Wait(found)) => obstacles.extend(found),
                Err(Step::Look(facts)) => looks.extend(facts),
                Err(step) => return Err(step),
            }
        }
        if !looks.is_empty() {
            return Ok(Step::Look(looks));
        }
        obstacles.extend(self.world.unreadable_nodes());
        obstacles.extend(self.foreign_groups(&[self.from, self.to]));
        obstacles.extend(self.topic_elsewhere(self.to).filter(|conflict| !obstacles.contains(conflict)));
        if !obstacles.is_empty() {
            return Ok(Step::Wait(obstacles));
        }
        let mut record = self.in_phase(Phase::Closing);
        record.tail = Some(self.from.clone());
        Ok(self.commit(self.purpose("closing"), record, vec![self.check_topic()?]))
    }

    /// Returns the next step towards switching the group, or fails with its blockers.
    fn move_group(&self, group: Mover<'_>, memory: &mut Memory) -> Decision {
        if self.permits.skip.contains(group.name) {
            self.starts_committed(group, memory)?;
            return self.group_goes(group, GroupState::Skipped);
        }
        self.all_broadcast(group.name, AckPhase::Drain)?;
        if self.is_broadcast(group.name) {
            return self.group_goes(group, GroupState::Moved);
        }
        // Without cutover offsets, every record would count as consumed.
        let marks = self.marks().filter(|marks| !marks.drain_to.is_empty());
        let marks = marks.ok_or_else(|| self.incomplete("the cutover offsets"))?;
        // While the driver's standby member is in the group, no other coordinator can commit these offsets.
        if self.world.is_java_group(group.name) {
            self.starts_committed(group, memory)?;
            // The wait for the source runs while the group consumes its backlog, not during its pause.
            if !self.permits.accept_stragglers && !super::without(super::Safeguard::FinalEndBeforeMove) {
                self.switch_offsets(group.name, memory)?;
            }
        }
        self.handled(group.name, self.from, &marks.drain_to)?;
        if self.has_parties(group.name) {
            self.members_have_started(group)?;
            return self.group_goes(group, GroupState::Moved);
        }
        if super::without(super::Safeguard::CoordinatorMoves) {
            return Err(Step::Wait(vec![self.about_to_move(group)]));
        }
        self.move_without_members(group, memory)
    }

    /// Only SDK consumers keep reading the source after the switch, so any other group must consume all of it first.
    fn move_without_members(&self, group: Mover<'_>, memory: &mut Memory) -> Decision {
        if !self.permits.accept_stragglers && !super::without(super::Safeguard::FinalEndBeforeMove) {
            self.handled(group.name, self.from, &self.switch_offsets(group.name, memory)?)?;
        }
        self.starts_committed(group, memory)?;
        self.group_goes(group, GroupState::Moved)
    }

    fn group_goes(&self, group: Mover<'_>, state: GroupState) -> Decision {
        // SDK consumers keep reading the source after the switch.
        if self.world.parties_of(group.name).next().is_none() {
            self.await_topic_on_target()?;
        }
        self.switch_write(group, state)
    }

    /// Returns the write that points the group at the target.
    pub(super) fn switch_write(&self, group: Mover<'_>, state: GroupState) -> Decision {
        let moves = GroupMoves { record: self.record, part: group.part, state };
        group_moves(group.name, group.node, moves).map(Step::Commit).ok_or_else(|| Step::Wait(Vec::new()))
    }

    fn about_to_move(&self, group: Mover<'_>) -> Blocker {
        Blocker::GroupAboutToMove { group: group.name.clone(), cluster: self.to.clone() }
    }

    /// Waits for SDK consumers, which commit their own start offsets on the target.
    fn members_have_started(&self, group: Mover<'_>) -> Decision<()> {
        if self.has_starts(group)? { Ok(()) } else { Err(Step::Wait(vec![self.about_to_move(group)])) }
    }
}
