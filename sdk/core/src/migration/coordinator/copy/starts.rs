//! Start offsets of a migration that copies history: the target's log end offsets at the cutover.

use super::{
    super::{Blocker, Safeguard, Step, memory::Memory, without},
    memory::Copier,
};
use crate::migration::coordinator::context::{Decision, StepContext, wait};
use crate::migration::{CopyOrder, CutoverOffsets, GroupRecord, HistoryCopy, Mode, Record, WriteOp};

impl StepContext<'_> {
    /// Returns the writes of the cutover offsets and, after a history copy, of the start offsets.
    pub(in super::super) fn put_cutover_offsets(
        &self,
        mut offsets: CutoverOffsets,
    ) -> Decision<Vec<WriteOp>> {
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

    /// Forced mode switches groups before they have offsets on the target. The migration must not end that way, or a consumer
    /// that starts later would read the copied records.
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
