//! Phase `init`: stores each group's start offsets on the target, and then reopens the target if it was closed.
//!
//! The order matters. While the target is closed, no record can appear above the offsets being read. And because the
//! offsets are stored first, an abort can tell whether the target may have been reopened.

use super::{
    Blocker, GroupMembers, PartitionEnds, Safeguard, Step,
    context::{Decision, StepContext},
    memory::Memory,
    reads::start_queries,
    without,
};
use crate::{
    metadata::name::GroupName,
    migration::{CutoverOffsets, GroupKind, GroupRecord, GroupState, Mode, OtherFields, Phase, Record},
};

impl<'a> StepContext<'a> {
    pub(super) fn init(&self, memory: &mut Memory) -> Decision {
        let foreign = self.group_conflicts(&[self.from]);
        if !foreign.is_empty() {
            return Ok(Step::Wait(foreign));
        }
        let missing = self.groups_without_record();
        if self.cutover_offsets().is_none() || !missing.is_empty() {
            return self.store_start_offsets(&missing);
        }
        // Sends are waiting, and no acknowledgement of `prepare` is needed.
        if self.migration().mode == Mode::Forced {
            return self.force(memory);
        }
        let record = self.in_phase(Phase::Prepare);
        if self.migration().was_closed && self.may_open_now() {
            return match self.reopen_target(memory)? {
                Some(step) => Ok(step),
                None => self.enter_prepare(self.as_opened(record)),
            };
        }
        self.enter_prepare(record)
    }

    /// Strict mode reopens the target only in `cut`. An unreachable producer could otherwise write there
    /// while the source still accepts writes.
    fn may_open_now(&self) -> bool {
        self.migration().mode != Mode::Strict || without(Safeguard::LateOpening)
    }

    /// Removes the target's fence from `record`.
    pub(super) fn as_opened(&self, mut record: Record) -> Record {
        record.forget_fence(self.to);
        record
    }

    fn enter_prepare(&self, record: Record) -> Decision {
        Ok(self.commit(self.purpose("prepare"), record, vec![self.check_topic()?]))
    }

    /// Returns the groups on the source that have no group record in this migration yet.
    pub(super) fn groups_without_record(&self) -> Vec<&'a GroupName> {
        let groups = self.state.groups.iter();
        let missing = groups
            .filter(|(group, node)| self.group_record(group).is_none() && node.value.cluster == *self.from);
        missing.map(|(group, _)| group).collect()
    }

    fn store_start_offsets(&self, groups: &[&GroupName]) -> Decision {
        self.state.ask(start_queries(self.from, self.to, groups, self.is_forced()))?;
        let busy = self.busy_on_target(groups)?;
        if !busy.is_empty() {
            return Ok(Step::Wait(busy));
        }
        let ends = self.state.ends(self.to)?;
        let mut others = vec![self.check_topic()?];
        for group in groups {
            others.push(self.put_group_record(group, &self.initial_group_record(group, ends)?));
        }
        if self.cutover_offsets().is_none() {
            let base_start = ends.iter().map(|ends| ends.high).collect();
            let offsets =
                CutoverOffsets { id: self.migration().id.clone(), base_start, ..CutoverOffsets::default() };
            others.push(self.put_offsets(&offsets));
        }
        Ok(self.commit(self.purpose("store start offsets"), self.migration(), others))
    }

    /// No consumer has been told to join the target yet, so every member there is foreign. A forced
    /// migration does not wait for them to leave.
    fn busy_on_target(&self, groups: &[&GroupName]) -> Decision<Vec<Blocker>> {
        if self.is_forced() {
            return Ok(Vec::new());
        }
        self.unexpected_members(groups.iter().map(|&group| (group, 0)))
    }

    fn initial_group_record(&self, group: &GroupName, ends: &[PartitionEnds]) -> Decision<GroupRecord> {
        let committed = self.state.committed(self.to, group)?;
        let start = |(partition, ends): (usize, &PartitionEnds)| {
            let commit =
                committed.get(partition).and_then(Option::as_ref).filter(|commit| self.is_valid(commit));
            match commit {
                Some(commit) if !without(Safeguard::OwnStart) => ends.unread(Some(commit.offset)).start,
                _ => ends.high,
            }
        };
        let starts = ends.iter().enumerate().map(start);
        Ok(self.new_group_record(
            group,
            if without(Safeguard::FixedStart) { Vec::new() } else { starts.collect() },
        ))
    }

    /// Creates the group record, including the group's committed offsets on the source if they were read.
    pub(super) fn new_group_record(&self, group: &GroupName, start_at: Vec<i64>) -> GroupRecord {
        let from_at = self.state.committed(self.from, group).map(|commits| {
            let offset = |commit: &Option<super::Commit>| commit.as_ref().map(|commit| commit.offset);
            commits.iter().map(offset).collect()
        });
        let group_record = GroupRecord {
            id: self.migration().id.clone(),
            kind: self.kind_of(group),
            start_at,
            from_at: from_at.unwrap_or_default(),
            state: GroupState::Draining,
            others: OtherFields::default(),
        };
        if self.migration().is_copying() { group_record.into_pending() } else { group_record }
    }

    pub(super) fn kind_of(&self, group: &GroupName) -> GroupKind {
        if self.is_broadcast(group) {
            GroupKind::Broadcast
        } else if !self.has_sdk_consumers(group) && self.state.members_of(group).next().is_some() {
            GroupKind::Java
        } else {
            GroupKind::Sdk
        }
    }

    /// Finds groups that have more members on the target than this migration has told to join.
    pub(super) fn foreign_members(&self) -> Decision<Vec<Blocker>> {
        let groups = self.state.groups.keys();
        self.unexpected_members(groups.map(|group| (group, self.state.sdk_consumers(group).count())))
    }

    fn unexpected_members<'g>(
        &self,
        expected: impl Iterator<Item = (&'g GroupName, usize)>,
    ) -> Decision<Vec<Blocker>> {
        let mut found = Vec::new();
        for (group, expected) in expected {
            let GroupMembers { count, names } = self.state.live_members(self.to, group)?;
            if *count > expected {
                let (group, cluster, names) = (group.clone(), self.to.clone(), names.join(", "));
                found.push(Blocker::ForeignMembers { group, cluster, count: *count, expected, names });
            }
        }
        Ok(found)
    }
}
