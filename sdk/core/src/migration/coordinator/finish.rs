//! Phase `closing` and the end of a migration, by completion or abort.
//!
//! The old cluster is fenced at its brokers, every group consumes it up to its final offsets, and the record
//! returns to `idle`.

use super::{
    Blocker, Step,
    context::{Decision, Mover, StepContext, put, wait_for_all},
    memory::Memory,
};
use crate::{
    metadata::{name::ClusterName, path},
    migration::{
        AckPhase, FinishedMigration, GroupState, History, PastCutoverOffsets, PastOutcome, Phase, Record,
        WriteOp,
    },
};

impl StepContext<'_> {
    pub(super) fn closing(&self, memory: &mut Memory) -> Decision {
        let seen = memory.in_closing(&self.move_().id, self.now.monotonic);
        let (Some(tail), Some(kept)) = (self.move_().tail.as_ref(), self.move_().kept()) else {
            return Ok(self.incomplete("the cluster to close"));
        };
        if !self.permits.accept_stragglers {
            if tail == self.from
                && let Some(step) = self.switch_again(memory)?
            {
                return Ok(step);
            }
            if !super::without(super::Safeguard::Closing)
                && let Some(step) = self.final_end(tail, memory)?
            {
                return Ok(step);
            }
            if tail == self.from
                && let Some(step) = self.return_for_unread()?
            {
                return Ok(step);
            }
            self.all_handled(tail)?;
        }
        if let Some(step) = self.late_group_goes(kept, memory)? {
            return Ok(step);
        }
        let mut obstacles = self.world.unreadable_nodes();
        obstacles.extend(self.foreign_groups(&[kept]));
        obstacles.extend(self.topic_elsewhere(kept));
        // The linger only serves to catch late records.
        let left = self.settings.linger.saturating_sub(seen);
        if !left.is_zero() && !self.permits.accept_stragglers {
            obstacles.push(Blocker::Linger { left });
        }
        if !obstacles.is_empty() {
            return Ok(Step::Wait(obstacles));
        }
        if !self.move_().touched {
            return self.touch();
        }
        self.end(if tail == self.from { PastOutcome::Moved } else { PastOutcome::Aborted })
    }

    /// Succeeds once every group that was not skipped has consumed the old cluster up to its final offsets.
    fn all_handled(&self, tail: &ClusterName) -> Decision<()> {
        let marks = self.marks().map(|marks| marks.final_to.clone()).unwrap_or_default();
        let (mut behind, mut looks) = (Vec::new(), Vec::new());
        for group in self.movers().filter(|group| group.part.value.state != GroupState::Skipped) {
            let handled = match self.all_broadcast(group.name, AckPhase::Closing) {
                Ok(()) if !self.is_broadcast(group.name) => self.handled(group.name, tail, &marks),
                result => result,
            };
            match handled {
                Ok(()) => {}
                Err(Step::Wait(found)) => behind.extend(found),
                Err(Step::Look(facts)) => looks.extend(facts),
                Err(step) => return Err(step),
            }
        }
        if !looks.is_empty() {
            return Err(Step::Look(looks));
        }
        wait_for_all(behind)
    }

    /// Switches a group that was created on the source after the others had left.
    fn late_group_goes(&self, kept: &ClusterName, memory: &mut Memory) -> Decision<Option<Step>> {
        if kept != self.to {
            return Ok(None);
        }
        if !self.groups_without_part().is_empty() {
            return self.adopt_late_groups().map(Some);
        }
        let late = self.movers().find(|group| group.node.value.cluster == *self.from);
        let Some(group) = late else { return Ok(None) };
        self.await_topic_on_target()?;
        self.starts_committed(group, memory)?;
        self.goes_late(group).map(Some)
    }

    pub(super) fn goes_late(&self, group: Mover<'_>) -> Decision {
        let is_skipped = group.part.value.state == GroupState::Skipped;
        self.switch_write(group, if is_skipped { GroupState::Skipped } else { GroupState::Moved })
    }

    /// Rewrites the entries of the topic and its groups unchanged. ZMS's Java clients can miss a watch event
    /// permanently, and this triggers another one. Clients that are up to date ignore equal data.
    fn touch(&self) -> Decision {
        let node = self.topic_node()?;
        let mut others = vec![WriteOp::Set {
            path: path::topic(self.topic),
            data: node.value.encode(),
            version: node.version,
        }];
        others.extend(self.world.groups.iter().map(|(group, node)| WriteOp::Set {
            path: path::group(group),
            data: node.value.encode(),
            version: node.version,
        }));
        let record = Record { touched: true, ..self.move_().clone() };
        Ok(self.commit(self.purpose("notify all clients again"), record, others))
    }

    /// Ends the migration. The offsets of a completed one are appended to the history.
    pub(super) fn end(&self, outcome: PastOutcome) -> Decision {
        let record = self.ended(outcome);
        let mut others = vec![self.check_topic()?];
        others.extend(self.check_groups());
        if outcome == PastOutcome::Moved {
            let marks = self.marks().cloned().unwrap_or_default();
            let past = PastCutoverOffsets {
                id: self.move_().id.clone(),
                from: self.from.clone(),
                to: self.to.clone(),
                drain_to: marks.drain_to,
                final_to: marks.final_to,
                base_start: marks.base_start,
            };
            let history = self.world.history.content().map(|history| &history.value);
            let history = history.unwrap_or(&History::default()).with(past);
            others.push(put(path::migration_history(self.topic), &self.world.history, history.encode()));
        }
        Ok(self.commit(self.purpose("end"), record, others))
    }

    /// Returns the idle record that follows `outcome`.
    pub(super) fn ended(&self, outcome: PastOutcome) -> Record {
        let mut record = self.in_phase(Phase::Idle);
        record.tail = None;
        record.past.retain(|past| past.id != record.id);
        record.past.push(FinishedMigration { id: record.id.clone(), outcome, ended_at_ms: self.now.unix_ms });
        record.past.drain(..record.past.len().saturating_sub(Record::MAX_PAST));
        record
    }

    /// Aborts the migration. A target that may have been reopened may also have received records, so it is
    /// closed and consumed first.
    pub(super) fn abort(&self) -> Decision {
        if self.may_have_opened()? && !super::without(super::Safeguard::CloseAfterAbort) {
            let mut record = self.in_phase(Phase::Closing);
            record.tail = Some(self.to.clone());
            return Ok(self.commit(self.purpose("abort, closing the target again"), record, Vec::new()));
        }
        Ok(self.commit(self.purpose("abort"), self.ended(PastOutcome::Aborted), Vec::new()))
    }

    pub(super) fn may_have_opened(&self) -> Decision<bool> {
        // No coordinator reopens the target before the start offsets are stored.
        if !self.move_().was_closed || self.marks().is_none() {
            return Ok(false);
        }
        if self.move_().mode != crate::migration::Mode::Strict {
            return Ok(true);
        }
        match self.world.writes(self.to) {
            Ok(writes) => Ok(*writes != super::WriteState::Closed),
            Err(Step::Look(facts)) => Err(Step::Look(facts)),
            Err(_) => Ok(true),
        }
    }
}
