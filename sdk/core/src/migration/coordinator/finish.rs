//! Phase `closing` and the end of a migration, by completion or abort.
//!
//! The old cluster is fenced at its brokers, every group consumes it up to its final offsets, and the record
//! returns to `idle`.

use super::{
    Blocker, Safeguard, Step,
    context::{Decision, MigratingGroup, StepContext, wait_for_all},
    memory::Memory,
    without,
};
use crate::{
    metadata::{name::ClusterName, path},
    migration::{AckPhase, GroupState, History, PastCutoverOffsets, PastOutcome, Phase, Record, WriteOp},
};

impl StepContext<'_> {
    pub(super) fn closing(&self, memory: &mut Memory) -> Decision {
        let seen = memory.in_closing(&self.migration().id, self.now.monotonic);
        let (Some(tail), Some(kept)) = (self.migration().tail.as_ref(), self.migration().kept()) else {
            return Ok(self.incomplete("the cluster to close"));
        };
        if !self.overrides.accept_stragglers {
            if let Some(step) = self.lift_seal_for_unread(tail)? {
                return Ok(step);
            }
            if tail == self.from
                && let Some(step) = self.switch_again(memory)?
            {
                return Ok(step);
            }
            if !without(Safeguard::Closing)
                && let Some(step) = self.final_end(tail, memory)?
            {
                return Ok(step);
            }
            if tail == self.from
                && let Some(step) = self.return_for_unread(memory)?
            {
                return Ok(step);
            }
            self.await_all_consumed(tail)?;
        }
        if let Some(step) = self.switch_late_group(kept, memory)? {
            return Ok(step);
        }
        let mut blockers = self.state.unreadable_nodes();
        blockers.extend(self.group_conflicts(&[kept]));
        blockers.extend(self.topic_conflict_with(kept));
        // A seal is set after the linger, so a resumed run does not repeat it.
        let lingers = self.closing_waits(tail).linger.is_some() && !self.is_sealed(tail);
        let left = self.settings.linger.saturating_sub(seen);
        if lingers && !left.is_zero() && !self.overrides.accept_stragglers {
            blockers.push(Blocker::Linger { left });
        }
        if !blockers.is_empty() {
            return Ok(Step::Wait(blockers));
        }
        if !self.migration().touched {
            return self.notify_clients();
        }
        if !self.overrides.accept_stragglers
            && let Some(step) = self.seal(tail, memory)?
        {
            return Ok(step);
        }
        self.end(if tail == self.from { PastOutcome::Moved } else { PastOutcome::Aborted })
    }

    /// Succeeds once every group that was not skipped has consumed the old cluster up to its final offsets.
    pub(super) fn await_all_consumed(&self, tail: &ClusterName) -> Decision<()> {
        let offsets = self.cutover_offsets().map_or_default(|offsets| offsets.final_to.clone());
        let (mut behind, mut pending_queries) = (Vec::new(), Vec::new());
        for group in self.migrating_groups().filter(|group| group.record.value.state != GroupState::Skipped) {
            let consumed = match self.await_broadcast_acks(group.name, AckPhase::Closing) {
                Ok(()) if !self.is_broadcast(group.name) => self.await_consumed(group.name, tail, &offsets),
                result => result,
            };
            match consumed {
                Ok(()) => {}
                Err(Step::Wait(found)) => behind.extend(found),
                Err(Step::Look(queries)) => pending_queries.extend(queries),
                Err(step) => return Err(step),
            }
        }
        if !pending_queries.is_empty() {
            return Err(Step::Look(pending_queries));
        }
        wait_for_all(behind)
    }

    /// Switches a group that was created on the source after the others had left.
    fn switch_late_group(&self, kept: &ClusterName, memory: &mut Memory) -> Decision<Option<Step>> {
        if kept != self.to {
            return Ok(None);
        }
        if !self.groups_without_record().is_empty() {
            return self.adopt_late_groups().map(Some);
        }
        let late = self.migrating_groups().find(|group| group.node.value.cluster == *self.from);
        let Some(group) = late else { return Ok(None) };
        self.await_topic_on_target()?;
        if !self.overrides.accept_stragglers && self.has_java_retries(group.name, memory)? {
            self.await_deliveries(self.from, memory)?;
        }
        self.ensure_start_offsets(group, memory)?;
        self.switch_in_closing(group).map(Some)
    }

    pub(super) fn switch_in_closing(&self, group: MigratingGroup<'_>) -> Decision {
        let is_skipped = group.record.value.state == GroupState::Skipped;
        self.switch_write(group, if is_skipped { GroupState::Skipped } else { GroupState::Moved })
    }

    /// Rewrites the entries of the topic and its groups unchanged. ZMS's Java clients can miss a watch event
    /// permanently, and this triggers another one. Clients that are up to date ignore equal data.
    fn notify_clients(&self) -> Decision {
        let node = self.topic_node()?;
        let mut others = vec![WriteOp::Set {
            path: path::topic(self.topic),
            data: node.value.encode(),
            version: node.version,
        }];
        others.extend(self.state.groups.iter().map(|(group, node)| WriteOp::Set {
            path: path::group(group),
            data: node.value.encode(),
            version: node.version,
        }));
        let record = Record { touched: true, ..self.migration().clone() };
        Ok(self.commit(self.purpose("notify all clients again"), record, others))
    }

    /// Ends the migration. The offsets of a completed one are appended to the history.
    pub(super) fn end(&self, outcome: PastOutcome) -> Decision {
        let record = self.migration().ended(outcome, self.now.unix_ms);
        let mut others = vec![self.check_topic()?];
        others.extend(self.check_groups());
        if outcome == PastOutcome::Moved {
            let offsets = self.cutover_offsets().cloned().unwrap_or_default();
            let past = PastCutoverOffsets {
                id: self.migration().id.clone(),
                from: self.from.clone(),
                to: self.to.clone(),
                drain_to: offsets.drain_to,
                final_to: offsets.final_to,
                base_start: offsets.base_start,
            };
            let history = self.state.history.content().map(|history| &history.value);
            let history = history.unwrap_or(&History::default()).with(past);
            others.push(self.state.history.put(path::migration_history(self.topic), history.encode()));
        }
        Ok(self.commit(self.purpose("end"), record, others))
    }

    /// Aborts the migration. A target that may have been reopened may also have received records, so it is
    /// closed and consumed first.
    pub(super) fn abort(&self) -> Decision {
        if self.may_have_opened()? && !without(Safeguard::CloseAfterAbort) {
            let mut record = self.in_phase(Phase::Closing);
            record.tail = Some(self.to.clone());
            return Ok(self.commit(self.purpose("abort, closing the target again"), record, Vec::new()));
        }
        Ok(self.commit(
            self.purpose("abort"),
            self.migration().ended(PastOutcome::Aborted, self.now.unix_ms),
            Vec::new(),
        ))
    }

    pub(super) fn may_have_opened(&self) -> Decision<bool> {
        // No coordinator reopens the target before the start offsets are stored.
        if !self.migration().was_closed || self.cutover_offsets().is_none() {
            return Ok(false);
        }
        if self.migration().mode != crate::migration::Mode::Strict {
            return Ok(true);
        }
        match self.state.writes(self.to) {
            Ok(writes) => Ok(*writes != super::WriteState::Closed),
            Err(Step::Look(queries)) => Err(Step::Look(queries)),
            Err(_) => Ok(true),
        }
    }
}
