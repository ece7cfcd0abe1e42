//! Forced mode: all clients switch to the target at once, and the source's backlog is consumed when it returns.

use super::{
    Safeguard, Step,
    context::{Decision, MigratingGroup, StepContext},
    memory::Memory,
    without,
};
use crate::migration::{GroupRecord, GroupState, Mode, Phase, Record};

impl StepContext<'_> {
    /// Returns `true` if the migration's mode or the operator's override declares the source dead.
    pub(super) fn is_forced(&self) -> bool {
        self.migration().mode == Mode::Forced || self.overrides.source_is_dead
    }

    pub(super) fn force(&self, memory: &mut Memory) -> Decision {
        if !self.groups_without_record().is_empty() {
            return self.adopt_late_groups();
        }
        // Strict mode has not reopened a closed target yet.
        if self.migration().was_closed && self.migration().phase.is_before_the_flip() {
            self.reopen_target(memory)?.map_or(Ok(()), Err)?;
        }
        let mut staying: Vec<MigratingGroup<'_>> =
            self.migrating_groups().filter(|group| group.node.value.cluster != *self.to).collect();
        if self.migration().phase.is_before_the_flip() {
            // Committing a group's start offsets takes seconds, and producers must not wait for that.
            staying.retain(|group| {
                self.has_sdk_consumers(group.name) || self.without_offsets.contains(group.name)
            });
        }
        for group in staying.iter().filter(|group| !self.without_offsets.contains(group.name)) {
            // SDK consumers commit their own start offsets, and so may other members that have joined the target.
            if !self.has_sdk_consumers(group.name) && self.state.live_members(self.to, group.name)?.count == 0
            {
                self.ensure_start_offsets(*group, memory)?;
            }
        }
        let mut others = Vec::new();
        if self.migration().phase.is_before_the_flip() {
            others.push(self.set_topic()?);
        } else if !staying.is_empty() {
            self.await_topic_on_target()?;
        }
        for group in staying {
            others.extend(self.set_group(group, self.to));
        }
        Ok(self.commit(self.purpose("abandon the source"), self.forced_record()?, others))
    }

    fn forced_record(&self) -> Decision<Record> {
        let mut record = Record { mode: Mode::Forced, ..self.in_phase(Phase::Closing) };
        record.tail = Some(self.from.clone());
        if self.migration().phase.is_before_the_flip() {
            record.topic_version = self.topic_node()?.version + 1;
        }
        Ok(if self.migration().was_closed { self.as_opened(record) } else { record })
    }

    pub(super) fn is_forced_now(&self) -> bool {
        let can_force = matches!(
            self.migration().phase,
            Phase::Prepare | Phase::Fence | Phase::Cut | Phase::Settle | Phase::Drain
        );
        (self.is_forced() && can_force) || self.is_partly_forced()
    }

    /// Some groups have yet to follow a forced cutover: those without SDK consumers, or those of a later batch.
    fn is_partly_forced(&self) -> bool {
        let record = self.migration();
        record.mode == Mode::Forced
            && record.tail.as_ref() == Some(self.from)
            && !record.closed.from
            && self.cutover_offsets().is_none_or(|offsets| offsets.final_to.is_empty())
            && self.migrating_groups().any(|group| group.node.value.cluster == *self.from)
    }

    /// Marks a group as skipped that has switched already, so that `closing` does not wait for it.
    pub(super) fn skip_in_closing(&self) -> Option<Step> {
        self.migration().tail.as_ref()?;
        let mut groups = self.migrating_groups().filter(|group| self.overrides.skip.contains(group.name));
        let group = groups.find(|group| group.record.value.state != GroupState::Skipped)?;
        let group_record = GroupRecord { state: GroupState::Skipped, ..group.record.value.clone() };
        let purpose = self.purpose(&format!("skip group {}", group.name));
        Some(self.commit(purpose, self.migration(), vec![self.put_group_record(group.name, &group_record)]))
    }

    /// Ends a forced migration without consuming the source. Active only when the model disables
    /// [`Safeguard::ForcedTail`].
    pub(super) fn end_without_source(&self) -> Option<Step> {
        let forgets = without(Safeguard::ForcedTail)
            && self.migration().mode == Mode::Forced
            && self.migration().phase == Phase::Closing;
        forgets.then(|| self.end(crate::migration::PastOutcome::Moved).unwrap_or_else(|early| early))
    }
}
