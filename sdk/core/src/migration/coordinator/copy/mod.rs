//! Decisions of the history copy: the bulk is copied in `prepare`, and the remainder while producers are paused.
//! The start offsets of the groups are the target's log end offsets at the cutover.

use std::num::NonZeroU64;

use self::memory::{Copier, distance};
use super::{
    Blocker, BrokerQuery, Coordinator, ObservedState, Safeguard, Step,
    context::{Decision, StepContext, wait},
    memory::Memory,
    without,
};
use crate::{
    migration::{
        CopyError, CopyOffsets, CopyOrder, CopyOutcome, CutoverOffsets, GroupRecord, HistoryCopy, Mode,
        Phase, Record, Rollback, WriteOp,
    },
    text::plural,
};

mod memory;

pub(super) use self::memory::CopyMemory;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct CopySettings {
    is_requested: bool,
    rate: Option<NonZeroU64>,
    /// Without a copier, the coordinator only reports the progress of others.
    has_copier: bool,
}

impl CopySettings {
    pub(super) fn initial(self) -> Option<HistoryCopy> {
        self.is_requested.then(|| HistoryCopy { rate: self.rate, ..HistoryCopy::default() })
    }
}

impl Coordinator {
    /// Sets whether a migration that this coordinator starts copies the topic's history.
    #[must_use]
    pub fn copy_history(mut self, copy: bool) -> Self {
        self.copy.is_requested = copy;
        self
    }

    /// Declares that the driver executes [`CopyOrder`]s. A `rate`, in bytes per second, replaces the stored one.
    #[must_use]
    pub fn with_copier(mut self, rate: Option<NonZeroU64>) -> Self {
        self.copy = CopySettings { rate, has_copier: true, ..self.copy };
        self
    }

    /// Makes the coordinator only report the progress of a history copy. This is the default.
    #[must_use]
    pub fn without_copier(mut self) -> Self {
        self.copy.has_copier = false;
        self
    }

    /// Takes the order that accompanies the last [`Step::Wait`]. The driver executes it, calls
    /// [`copy_ended`](Self::copy_ended), and reads the registry again. An order that it skips is repeated.
    pub fn take_copy_order(&mut self) -> Option<CopyOrder> {
        self.memory.copy.order.take()
    }

    /// Reports the result of a [`CopyOrder`].
    pub fn copy_ended(&mut self, outcome: CopyOutcome) {
        self.memory.copy.order_ended(outcome);
    }
}

impl ObservedState {
    /// Returns the Java producers that prevent a history copy in `mode`, because they do not pause.
    pub fn unpaused_in_copy(&self, mode: &Mode) -> Vec<Blocker> {
        // Strict mode stops these producers at the broker.
        let java = self.producers.iter().filter(|(_, client)| client.is_none() && *mode != Mode::Strict);
        java.map(|(name, _)| Blocker::UnpausedInCopy { client: name.clone() }).collect()
    }
}

impl StepContext<'_> {
    /// Returns a step of the copy that replaces the phase's own.
    pub(super) fn copy_step(&self, memory: &mut Memory) -> Decision<Option<Step>> {
        (memory.copy.order, memory.copy.claiming) = (None, None);
        let Some(copy) = self.migration().history_copy else { return Ok(None) };
        if !self.migration().is_copying() {
            if let Some(step) = self.complete_remaining_groups() {
                return Ok(Some(step));
            }
            return self.await_forced_starts(memory).map(|()| None);
        }
        if self.migration().phase == Phase::Init {
            let reason = self.unsuited_for_copy()?;
            return reason.map(|reason| self.abort_copy(reason, memory)).transpose();
        }
        if self.is_forced() && self.copy.has_copier {
            return self.abandon_copy(copy, memory).map(Some);
        }
        match (memory.copy.copier.clone(), &self.migration().phase) {
            // A superseded copier mistakes the records of its successor for those of another producer.
            (Copier::Failed(_), _) if !Self::owns_copy(copy, memory) => {
                memory.copy.copier = Copier::Closed;
                self.copy_step(memory)
            }
            (Copier::Failed(CopyError::Invalid(reason)), _) => self.abort_copy(reason, memory).map(Some),
            (Copier::Failed(CopyError::Refused(reason)), _) => self.stop_copy(reason, memory).map(Some),
            (_, Phase::Prepare) => self.copy_bulk(memory).map(Some),
            _ => Ok(None),
        }
    }

    /// Succeeds once the target has every record below the cutover offsets for these source `ends`, and no others.
    pub(super) fn copy_remainder(&self, ends: &[i64], memory: &mut Memory) -> Decision<()> {
        if !self.migration().is_copying() {
            return Ok(());
        }
        let offsets = self.own_copier(memory)?;
        let until = self.with_drain_to(ends)?.drain_to;
        if distance(&offsets.source, &until) > 0 && !without(Safeguard::CopyRemainder) {
            self.await_transactions(self.from)?;
            memory.copy.order_copy(until, true);
            return Err(wait(self.copy_progress(&offsets.source)?));
        }
        let target = self.state.ends(self.to)?.iter().zip(&offsets.target);
        if target.clone().all(|(ends, end)| ends.high == *end && ends.stable == *end) {
            return Ok(());
        }
        // The last transaction's markers are still being written, or another client has changed the target.
        if target.clone().any(|(ends, end)| !(end - 1..=*end).contains(&ends.high)) {
            memory.copy.order = Some(CopyOrder::Open);
        }
        Err(wait(self.copy_progress(&offsets.source)?))
    }

    pub(super) fn copy_is_ready(&self, memory: &mut Memory) -> Decision<()> {
        if self.migration().is_copying() {
            self.own_copier(memory)?;
        }
        Ok(())
    }

    /// Returns a step towards the cutover after a rollback could not reopen the source. Producers can only continue on the
    /// target then, so a copy that is refused or overdue is abandoned. Returns `None` if the target refuses even that.
    pub(super) fn finish_copy_unfenced(&self, is_overdue: bool, memory: &mut Memory) -> Option<Step> {
        let unless_refused = |step: Decision, memory: &Memory| {
            Some(step.unwrap_or_else(|early| early)).filter(|step| memory.recovery.blocking(step).is_empty())
        };
        let copy = self.migration().history_copy?;
        let has_failed = matches!(
            memory.copy.copier,
            Copier::Fenced | Copier::Failed(CopyError::Refused(_) | CopyError::Invalid(_))
        );
        if !has_failed || !Self::owns_copy(copy, memory) {
            let step = self.ends_now().and_then(|ends| {
                self.copy_remainder(&ends, memory)?;
                let record = self.in_phase(Phase::Drain).with_rollback(None).downgraded();
                self.cut_over(self.purpose("release producers onto the target"), record, &ends)
            });
            match unless_refused(step, memory) {
                Some(Step::Wait(_)) if is_overdue && Self::owns_copy(copy, memory) => {}
                // The owner abandons the copy. Two coordinators would otherwise keep taking it from each other.
                Some(Step::Wait(_)) if is_overdue => {
                    let step = self.await_copy_owner(copy, memory);
                    return unless_refused(step, memory);
                }
                Some(step) => return Some(step),
                None => {}
            }
        }
        unless_refused(self.abandon_copy(copy, memory), memory)
    }

    fn copy_bulk(&self, memory: &mut Memory) -> Decision {
        let mut blockers = self.state.unpaused_in_copy(&self.migration().mode);
        blockers.extend(self.state.required_upgrades());
        let offsets = match self.own_copier(memory) {
            Err(Step::Wait(mut found)) => {
                if blockers.is_empty() && !self.copy.has_copier {
                    blockers = self.cutover_attempt(memory)?.err().unwrap_or_default();
                }
                found.extend(blockers);
                return Ok(Step::Wait(found));
            }
            offsets => offsets?,
        };
        let until: Vec<i64> = self.state.ends(self.from)?.iter().map(|ends| ends.stable).collect();
        let remainder = distance(&offsets.source, &until);
        if !memory.copy.fits(remainder, self.hold_limit()) {
            blockers.insert(0, self.copy_progress(&offsets.source)?);
        } else if blockers.is_empty() {
            match self.cutover_attempt(memory)? {
                Ok(step) => return Ok(step),
                Err(found) => blockers = found,
            }
        }
        if remainder > 0 {
            memory.copy.order_copy(until, false);
        }
        Ok(Step::Wait(blockers))
    }

    /// Returns the next step of `prepare`, or its blockers.
    fn cutover_attempt(&self, memory: &mut Memory) -> Decision<Result<Step, Vec<Blocker>>> {
        match self.await_transactions(self.from).and_then(|()| self.prepare(memory)) {
            Ok(Step::Wait(found)) | Err(Step::Wait(found)) => Ok(Err(found)),
            Err(write @ Step::Commit(_)) => Ok(Ok(write)),
            step => step.map(Ok),
        }
    }

    /// Returns the offsets of this coordinator's copier once it is open and no other copier can write.
    fn own_copier(&self, memory: &mut Memory) -> Decision<CopyOffsets> {
        let copy = self.migration().history_copy.unwrap_or_default();
        self.state.ask([self.from, self.to].map(BrokerQuery::ends).into())?;
        let source = self.state.ends(self.from)?;
        let (from_count, to_count) = (source.len(), self.state.ends(self.to)?.len());
        if !Self::owns_copy(copy, memory) {
            return Err(self.await_copy_owner(copy, memory)?);
        }
        if from_count != to_count {
            let reason = format!(
                "the topic has {} on {} and {to_count} on {}, and the counts must be equal",
                plural(from_count, "partition"),
                self.from,
                self.to
            );
            return Err(self.stop_copy(reason, memory)?);
        }
        let is_within_source = |offsets: &[i64]| {
            offsets.len() == from_count
                && offsets.iter().zip(source).all(|(offset, ends)| *offset <= ends.high)
        };
        let blocker = match &memory.copy.copier {
            Copier::Open(offsets) if is_within_source(&offsets.source) => return Ok(offsets.clone()),
            Copier::Failed(error) => Blocker::CopyInterrupted { reason: error.to_string() },
            _ => self.copy_progress(&self.copy_checkpoint()?)?,
        };
        memory.copy.order = Some(CopyOrder::Open);
        Err(wait(blocker))
    }

    fn owns_copy(copy: HistoryCopy, memory: &Memory) -> bool {
        memory.copy.epoch == Some(copy.epoch) || without(Safeguard::CopyEpoch)
    }

    /// A new coordinator takes over at once. One that was superseded does so only when the copy has stalled.
    fn await_copy_owner(&self, copy: HistoryCopy, memory: &mut Memory) -> Decision {
        if self.copy.has_copier && memory.copy.epoch.is_none() {
            return Ok(self.claim_copy(copy, memory));
        }
        let checkpoint = self.copy_checkpoint()?;
        if self.copy.has_copier && memory.copy.has_stalled(&checkpoint, self.now.monotonic) {
            return Ok(self.claim_copy(copy, memory));
        }
        Ok(wait(self.copy_progress(&checkpoint)?))
    }

    fn claim_copy(&self, copy: HistoryCopy, memory: &mut Memory) -> Step {
        let copy =
            HistoryCopy { epoch: copy.epoch.wrapping_add(1), rate: self.copy.rate.or(copy.rate), ..copy };
        memory.copy.claiming = Some(copy.epoch);
        let record = self.migration().clone().with_history_copy(Some(copy));
        self.commit(self.purpose("take over the history copy"), record, Vec::new())
    }

    /// Returns the source offsets that any copier has committed. They only indicate progress, so errors are ignored.
    fn copy_checkpoint(&self) -> Decision<Vec<i64>> {
        let group = &HistoryCopy::group(self.topic);
        self.state.ask(vec![BrokerQuery::committed(self.to, group)])?;
        let commits = self.state.committed(self.to, group).unwrap_or_default();
        Ok(commits.iter().map(|commit| commit.as_ref().map_or(0, |commit| commit.offset)).collect())
    }

    fn copy_progress(&self, offsets: &[i64]) -> Decision<Blocker> {
        let (starts, ends): (Vec<_>, Vec<_>) =
            self.state.ends(self.from)?.iter().map(|ends| (ends.start, ends.high)).unzip();
        let total = distance(&starts, &ends);
        Ok(Blocker::Copying { copied: distance(&starts, offsets).min(total), total })
    }

    fn unsuited_for_copy(&self) -> Decision<Option<String>> {
        if !matches!(self.migration().mode, Mode::Ordered | Mode::Strict) {
            return Ok(Some(format!("mode {} does not pause producers", self.migration().mode)));
        }
        // An abort would make the groups consume a reopened target, and with it the copied records.
        if self.migration().was_closed {
            return Ok(Some("the target is closed for writes".to_owned()));
        }
        let groups = self.groups_without_record();
        let queries = groups.iter().map(|&group| BrokerQuery::committed(self.to, group));
        self.state.ask(queries.chain([BrokerQuery::ends(self.to)]).collect())?;
        for group in groups {
            for (commit, ends) in self.state.committed(self.to, group)?.iter().zip(self.state.ends(self.to)?)
            {
                if commit.as_ref().is_some_and(|commit| self.is_valid(commit) && commit.offset > ends.high) {
                    return Ok(Some(format!("group {group} has an offset beyond the target's log end")));
                }
            }
        }
        Ok(None)
    }

    /// Releases the producers and ends the run. The migration keeps its progress and can be resumed.
    fn stop_copy(&self, reason: String, memory: &mut Memory) -> Decision {
        memory.copy.copier = Copier::Failed(CopyError::Refused(reason.clone()));
        match self.migration().phase {
            Phase::Fence => Ok(self.end_round()),
            Phase::Cut => self.begin_rollback(Rollback::ToPrepare),
            _ => Ok(Step::Refused(vec![Blocker::CopyRefused { reason }])),
        }
    }

    fn abort_copy(&self, reason: String, memory: &mut Memory) -> Decision {
        if self.migration().phase == Phase::Cut {
            return self.begin_rollback(Rollback::ToPrepare);
        }
        memory.conflict = Some(Blocker::CopyInvalid { cluster: self.to.clone(), reason });
        self.abort()
    }

    /// Returns the writes of the cutover offsets and, after a history copy, of the start offsets.
    pub(super) fn put_cutover_offsets(&self, mut offsets: CutoverOffsets) -> Decision<Vec<WriteOp>> {
        if self.migration().is_copying() && !without(Safeguard::StartAfterCopy) {
            offsets.base_start = self.state.ends(self.to)?.iter().map(|ends| ends.high).collect();
        }
        let mut writes = vec![self.put_offsets(&offsets)];
        writes.extend(self.complete_group_records(&offsets.base_start));
        Ok(writes)
    }

    /// Gives start offsets to the groups that the cutover's write left out.
    pub(super) fn complete_remaining_groups(&self) -> Option<Step> {
        let writes = self.complete_group_records(&self.cutover_offsets()?.base_start);
        (!writes.is_empty()).then(|| self.commit(self.purpose("set start offsets"), self.migration(), writes))
    }

    /// Forced mode switches groups before they have offsets on the target. The migration must not end that
    /// way, or a consumer that starts later would read the copied records.
    pub(super) fn await_forced_starts(&self, memory: &mut Memory) -> Decision<()> {
        if self.migration().mode != Mode::Forced || self.is_forced_now() {
            return Ok(());
        }
        for group in self.migrating_groups().filter(|group| !self.without_offsets.contains(group.name)) {
            if !self.has_sdk_consumers(group.name) {
                self.ensure_start_offsets(group, memory)?;
            } else if !self.has_start_offsets(group)? {
                return Err(wait(Blocker::GroupAboutToMove {
                    group: group.name.clone(),
                    cluster: self.to.clone(),
                }));
            }
        }
        Ok(())
    }

    /// Ends a copy that cannot finish. Groups start behind the records that were copied.
    pub(super) fn abandon_copy(&self, copy: HistoryCopy, memory: &mut Memory) -> Decision {
        if memory.copy.epoch != Some(copy.epoch) {
            return Ok(self.claim_copy(copy, memory));
        }
        if memory.copy.copier != Copier::Fenced {
            memory.copy.order = Some(CopyOrder::Fence);
            return Ok(Step::Wait(Vec::new()));
        }
        let offsets = CutoverOffsets {
            id: self.migration().id.clone(),
            ..self.cutover_offsets().cloned().unwrap_or_default()
        };
        let mode = if self.is_forced() { Mode::Forced } else { self.migration().mode.clone() };
        let record = Record { mode, ..self.migration().clone() }
            .with_history_copy(Some(HistoryCopy { is_abandoned: true, ..copy }));
        Ok(self.commit(self.purpose("abandon the history copy"), record, self.put_cutover_offsets(offsets)?))
    }

    fn complete_group_records(&self, start_at: &[i64]) -> Vec<WriteOp> {
        let (mut writes, mut bytes) = (Vec::new(), 0);
        for group in self.migrating_groups().filter(|group| group.record.value.is_pending()) {
            let (id, start_at) = (self.migration().id.clone(), start_at.to_vec());
            let group_record = GroupRecord { id, start_at, ..group.record.value.clone() };
            let write = self.put_group_record(group.name, &group_record);
            bytes += write.path().len() + group_record.encode().len();
            writes.push(write);
            // The record and the offsets share the write. Later writes complete the other groups.
            if bytes >= self.write_limit.batch / 4 {
                break;
            }
        }
        writes
    }
}
