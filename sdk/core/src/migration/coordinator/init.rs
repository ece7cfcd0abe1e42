//! Phase `init`: stores each group's start offsets on the target, and then reopens the target if it was
//! closed.
//!
//! The order matters. While the target is closed, no record can appear above the offsets being read. And
//! because the offsets are stored first, an abort can tell whether the target may have been reopened.

use std::collections::BTreeSet;

use super::{
    Blocker, BrokerQuery, PartitionEnds, Step,
    context::{Decision, StepContext},
    memory::Memory,
};
use crate::{
    metadata::name::GroupName,
    migration::{CutoverOffsets, GroupKind, GroupRecord, GroupState, Mode, OtherFields, Phase, Record},
};

impl<'a> StepContext<'a> {
    pub(super) fn init(&self, memory: &mut Memory) -> Decision {
        let foreign = self.foreign_groups(&[self.from]);
        if !foreign.is_empty() {
            return Ok(Step::Wait(foreign));
        }
        let missing = self.groups_without_part();
        if self.marks().is_none() || !missing.is_empty() {
            return self.fix_starts(&missing);
        }
        let record = self.in_phase(Phase::Prepare);
        if self.move_().was_closed && self.may_open_now() {
            return match self.reopen_target(memory)? {
                Some(step) => Ok(step),
                None => self.prepare_begins(self.as_opened(record)),
            };
        }
        self.prepare_begins(record)
    }

    /// Strict mode reopens the target only in `cut`. An unreachable producer could otherwise write there
    /// while the source still accepts writes.
    fn may_open_now(&self) -> bool {
        self.move_().mode != Mode::Strict || super::without(super::Safeguard::LateOpening)
    }

    /// Removes the target's fence from `record`.
    pub(super) fn as_opened(&self, mut record: Record) -> Record {
        record.forget_fence(self.to);
        record
    }

    fn prepare_begins(&self, record: Record) -> Decision {
        Ok(self.commit(self.purpose("prepare"), record, vec![self.check_topic()?]))
    }

    /// Returns the groups on the source that have no group record in this migration yet.
    pub(super) fn groups_without_part(&self) -> Vec<&'a GroupName> {
        let groups = self.world.groups.iter();
        let missing =
            groups.filter(|(group, node)| self.part(group).is_none() && node.value.cluster == *self.from);
        missing.map(|(group, _)| group).collect()
    }

    fn fix_starts(&self, groups: &[&GroupName]) -> Decision {
        self.world.ask(self.facts_of_starts(groups))?;
        let busy = self.busy_on_target(groups)?;
        if !busy.is_empty() && !self.is_forced() {
            return Ok(Step::Wait(busy));
        }
        let ends = self.world.ends(self.to)?;
        let mut others = vec![self.check_topic()?];
        for group in groups {
            others.push(self.put_part(group, &self.first_part(group, ends)?));
        }
        if self.marks().is_none() {
            let base_start = ends.iter().map(|ends| ends.high).collect();
            let marks =
                CutoverOffsets { id: self.move_().id.clone(), base_start, ..CutoverOffsets::default() };
            others.push(self.put_marks(&marks));
        }
        Ok(self.commit(self.purpose("store start offsets"), self.move_(), others))
    }

    fn facts_of_starts(&self, groups: &[&GroupName]) -> Vec<BrokerQuery> {
        let mut facts = vec![BrokerQuery::Ends { cluster: self.to.clone() }];
        for group in groups {
            let (to, from) = (self.to.clone(), self.from.clone());
            facts.push(BrokerQuery::Members { cluster: to.clone(), group: (*group).clone() });
            facts.push(BrokerQuery::Committed { cluster: to, group: (*group).clone() });
            if !self.is_forced() {
                facts.push(BrokerQuery::Committed { cluster: from, group: (*group).clone() });
            }
        }
        facts
    }

    /// No consumer has been told to join the target yet, so every member there is foreign.
    fn busy_on_target(&self, groups: &[&GroupName]) -> Decision<Vec<Blocker>> {
        let mut found = Vec::new();
        for group in groups {
            let members = self.world.live_members(self.to, group)?;
            if members.count > 0 {
                found.push(Blocker::ForeignMembers {
                    group: (*group).clone(),
                    cluster: self.to.clone(),
                    count: members.count,
                    expected: 0,
                    names: members.names.join(", "),
                });
            }
        }
        Ok(found)
    }

    fn first_part(&self, group: &GroupName, ends: &[PartitionEnds]) -> Decision<GroupRecord> {
        let committed = self.world.committed(self.to, group)?;
        let start = |(partition, ends): (usize, &PartitionEnds)| {
            let commit =
                committed.get(partition).and_then(Option::as_ref).filter(|commit| self.is_valid(commit));
            match commit {
                Some(commit) if !super::without(super::Safeguard::OwnStart) => within(commit.offset, ends),
                _ => ends.high,
            }
        };
        let starts = ends.iter().enumerate().map(start);
        Ok(self.new_part(
            group,
            if super::without(super::Safeguard::FixedStart) { Vec::new() } else { starts.collect() },
        ))
    }

    /// Creates the group record, including the group's committed offsets on the source if they were read.
    pub(super) fn new_part(&self, group: &GroupName, start_at: Vec<i64>) -> GroupRecord {
        let from_at = self.world.committed(self.from, group).map(|commits| {
            let offset = |commit: &Option<super::Commit>| commit.as_ref().map(|commit| commit.offset);
            commits.iter().map(offset).collect()
        });
        let part = GroupRecord {
            id: self.move_().id.clone(),
            kind: self.kind_of(group),
            start_at,
            from_at: from_at.unwrap_or_default(),
            state: GroupState::Draining,
            others: OtherFields::default(),
        };
        if self.move_().is_copying() { part.into_pending() } else { part }
    }

    pub(super) fn kind_of(&self, group: &GroupName) -> GroupKind {
        if self.is_broadcast(group) {
            GroupKind::Broadcast
        } else if !self.has_parties(group) && self.world.members_of(group).next().is_some() {
            GroupKind::Java
        } else {
            GroupKind::Sdk
        }
    }

    /// Finds groups that have more members on the target than this migration has told to join.
    pub(super) fn foreign_members(&self) -> Decision<Vec<Blocker>> {
        let mut found = Vec::new();
        for group in self.world.groups.keys() {
            let members = self.world.live_members(self.to, group)?;
            let expected: BTreeSet<&String> = self.world.parties_of(group).map(|(name, _)| name).collect();
            if members.count > expected.len() {
                found.push(Blocker::ForeignMembers {
                    group: group.clone(),
                    cluster: self.to.clone(),
                    count: members.count,
                    expected: expected.len(),
                    names: members.names.join(", "),
                });
            }
        }
        Ok(found)
    }
}

/// Resets an offset that is out of range to the log start. Retention may have passed it, or the topic may
/// have been recreated.
fn within(offset: i64, ends: &PartitionEnds) -> i64 {
    if offset < ends.start || offset > ends.high { ends.start } else { offset }
}
