//! The offsets of the groups: where each starts on the target, and how far it has read a cluster.
//!
//! Phase `init` stores each group's start offsets on the target, and then reopens the target if it was
//! closed. The order matters. While the target is closed, no record can appear above the offsets being read.
//! And because the offsets are stored first, an abort can tell whether the target may have been reopened.
//!
//! A stopped group has not read the records from which its consumers would start. That offset is never above
//! the one that [`StartQuery::decide`](crate::consumer::start_offset::StartQuery::decide) chooses.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::{
    Blocker, BrokerAction, BrokerQuery, Coordinator, GroupMembers, NodeState, ObservedState, PartitionEnds,
    Safeguard, Step,
    context::{Decision, MigratingGroup, StepContext, is_broadcast, wait, wait_for_all},
    memory::Memory,
    reads::start_queries,
    without,
};
use crate::{
    consumer::start_offset::unread_offsets,
    metadata::{
        ConsumeFrom,
        name::{ClusterName, GroupName},
    },
    migration::{
        AckPhase, CutoverOffsets, GroupKind, GroupRecord, GroupState, History, Mode, OtherFields, Phase,
        Record, member::covers,
    },
};

/// For each timestamp and partition of the source, an offset below which every record is older. Appends keep
/// this true.
pub(super) type TimeOffsets = BTreeMap<(i64, usize), i64>;

impl PartitionEnds {
    /// Returns the [`unread_offsets`] of this partition.
    pub fn unread(&self, position: Option<i64>) -> Range<i64> {
        unread_offsets(position, self.start..self.high)
    }
}

impl Coordinator {
    /// Returns the timestamps to look up on the source together with `queries`, for
    /// [`found_time_offsets`](Self::found_time_offsets). Without the lookup, a group that starts at a
    /// timestamp has to consume from the log start.
    pub fn timestamps_to_look_up(state: &ObservedState, queries: &[BrokerQuery]) -> BTreeSet<i64> {
        let Some(source) = source(state) else { return BTreeSet::new() };
        if !queries
            .iter()
            .any(|query| matches!(query, BrokerQuery::Remainder { cluster, .. } if cluster == source))
        {
            return BTreeSet::new();
        }
        let timestamps = state.groups.values().filter_map(|entry| match entry.value.consume_from {
            ConsumeFrom::Timestamp(timestamp_ms) => Some(timestamp_ms),
            ConsumeFrom::Earliest | ConsumeFrom::Latest => None,
        });
        timestamps.collect()
    }

    /// Records each partition's first offset at or after a timestamp; `None` if it has no such record. The
    /// lookup must follow the reading of the end offsets in `state`.
    pub fn found_time_offsets(
        &mut self,
        state: &ObservedState,
        timestamp_ms: i64,
        offsets: &[(i32, Option<i64>)],
    ) {
        let Some(Ok(ends)) = source(state).map(|source| state.ends(source)) else { return };
        self.time_offsets.extend(offsets.iter().filter_map(|&(partition, offset)| {
            let partition = usize::try_from(partition).ok()?;
            Some(((timestamp_ms, partition), offset.unwrap_or(ends.get(partition)?.high)))
        }));
    }
}

fn source(state: &ObservedState) -> Option<&ClusterName> {
    state.migration()?.from.as_ref()
}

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
        let wants_former_stay = self.wants_former_stay(group);
        let start = |(partition, ends): (usize, &PartitionEnds)| {
            let commit =
                committed.get(partition).and_then(Option::as_ref).filter(|commit| self.is_valid(commit));
            match commit {
                Some(commit) if !without(Safeguard::OwnStart) => ends.unread(Some(commit.offset)).start,
                _ if wants_former_stay => ends.start,
                _ => ends.high,
            }
        };
        let starts = ends.iter().enumerate().map(start);
        Ok(self.new_group_record(
            group,
            if without(Safeguard::FixedStart) { Vec::new() } else { starts.collect() },
        ))
    }

    /// Returns whether the group has never run, and will begin with the topic's older records when it does.
    /// Its only offsets on the source are then those that the previous migration has committed for it.
    fn awaits_history(&self, group: &GroupName) -> bool {
        let Ok(commits) = self.state.committed(self.from, group) else { return false };
        let previous = self.state.parts.get(group).and_then(NodeState::content);
        let is_unchanged = previous.is_some_and(|it| it.value.had_never_run()) && !self.is_running(group);
        self.wants_history(group)
            && commits.iter().flatten().all(|commit| is_unchanged && commit.tag.is_some())
    }

    fn wants_history(&self, group: &GroupName) -> bool {
        let consume_from = self.state.groups.get(group).map(|entry| entry.value.consume_from);
        consume_from.is_some_and(|from| from != ConsumeFrom::Latest) && self.kind_of(group) == GroupKind::Sdk
    }

    /// Returns whether a group without a commit on the target still needs the records of the topic's earlier
    /// stay there. A migration has waited for each group that had run, and a manual switch for none.
    fn wants_former_stay(&self, group: &GroupName) -> bool {
        let Some(history) = self.state.history.content() else { return false };
        let History { moves, switches } = &history.value;
        (moves.iter().any(|it| it.from == *self.to) && self.awaits_history(group))
            || (switches.iter().any(|it| it.from == *self.to) && self.wants_history(group))
    }

    /// Creates the group record, including the group's committed offsets on the source if they were read.
    pub(super) fn new_group_record(&self, group: &GroupName, start_at: Vec<i64>) -> GroupRecord {
        let from_at = self.state.committed(self.from, group).map(|commits| {
            let has_run = !self.awaits_history(group);
            let offset =
                |commit: &Option<super::Commit>| commit.as_ref().filter(|_| has_run).map(|it| it.offset);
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

    /// Succeeds if the group has consumed `cluster` up to `offsets`, and otherwise waits for the lagging partitions.
    ///
    /// SDK consumers commit the cutover offsets themselves, even across gaps in the log. For other groups, the range
    /// between the committed offset and the cutover offset is read to see whether it holds a record.
    pub(super) fn await_consumed(
        &self,
        group: &GroupName,
        cluster: &ClusterName,
        offsets: &[i64],
    ) -> Decision<()> {
        let mut behind = Vec::new();
        let mut pending_queries = Vec::new();
        let mut read_error = None;
        for (partition, mark) in offsets.iter().enumerate() {
            let position = self.resume_offset(group, cluster, partition, *mark)?;
            if position.is_some_and(|position| position >= *mark) || *mark <= 0 {
                continue;
            }
            let suspended = self.state.groups.get(group).is_some_and(|node| node.value.suspend);
            let lag = || Blocker::GroupBehind {
                group: group.clone(),
                cluster: cluster.clone(),
                partition,
                position,
                mark: *mark,
                suspended,
            };
            match self.has_no_records_left(group, cluster, partition, position, *mark) {
                Ok(true) => {}
                Ok(false) => behind.push(lag()),
                Err(Step::Look(queries)) => pending_queries.extend(queries),
                Err(Step::Wait(found)) => {
                    let [Blocker::NoAnswer { fact: BrokerQuery::Remainder { .. }, reason }] = &found[..]
                    else {
                        return Err(Step::Wait(found));
                    };
                    read_error.get_or_insert_with(|| reason.clone());
                    behind.push(lag());
                }
                Err(step) => return Err(step),
            }
        }
        if !pending_queries.is_empty() {
            pending_queries.dedup();
            return Err(Step::Look(pending_queries));
        }
        if let Some(reason) = read_error {
            let has_members = self.may_have_members(group, cluster)?;
            let (group, cluster) = (group.clone(), cluster.clone());
            behind.insert(0, Blocker::BacklogUnchecked { group, cluster, reason, has_members });
        }
        wait_for_all(behind)
    }

    /// Returns `true` if the blockers from [`await_consumed`](Self::await_consumed) prove an unread record,
    /// rather than an unreadable range.
    pub(super) fn confirms_backlog(&self, blockers: &[Blocker]) -> bool {
        blockers.iter().any(|blocker| match blocker {
            Blocker::GroupBehind { group, cluster, partition, position, mark, .. } => {
                matches!(self.has_no_records_left(group, cluster, *partition, *position, *mark), Ok(false))
            }
            _ => false,
        })
    }

    /// Registered Java consumers use only the group's current cluster. Unregistered ones are known only to the brokers.
    fn may_have_members(&self, group: &GroupName, cluster: &ClusterName) -> Decision<bool> {
        let is_current = self.state.groups.get(group).is_some_and(|node| node.value.cluster == *cluster);
        if is_current && self.state.members_of(group).next().is_some() {
            return Ok(true);
        }
        match self.state.live_members(cluster, group) {
            Ok(members) => Ok(members.count > 0),
            Err(look @ Step::Look(_)) => Err(look),
            Err(_) => Ok(true),
        }
    }

    /// Returns `true` if there is no record between the committed offset and the cutover offset.
    fn has_no_records_left(
        &self,
        group: &GroupName,
        cluster: &ClusterName,
        partition: usize,
        position: Option<i64>,
        mark: i64,
    ) -> Decision<bool> {
        if self.has_sdk_consumers(group) {
            return Ok(false);
        }
        let start = self.state.ends(cluster)?.get(partition).map_or(0, |ends| ends.start);
        let from =
            if position.is_some() { position } else { self.initial_offset(group, cluster, partition)? };
        if from.is_none_or(|from| from >= mark) {
            return Ok(true);
        }
        let from = unread_offsets(from, start..mark).start;
        if from >= mark {
            return Ok(true);
        }
        let query = BrokerQuery::Remainder { cluster: cluster.clone(), partition, from, to: mark };
        Ok(!self.state.has_remainder(query)?)
    }

    /// Succeeds once every broadcast consumer of the group has acknowledged `phase`. One that does not
    /// support migrations never does: it must be stopped, or the group skipped.
    pub(super) fn await_broadcast_acks(&self, group: &GroupName, phase: AckPhase) -> Decision<()> {
        let record = self.migration();
        let cluster = if phase == AckPhase::Closing { record.tail.as_ref() } else { record.from.as_ref() };
        let cluster = cluster.unwrap_or(self.from);
        let has_acknowledged = |client: &super::Client| {
            let ack = client.as_ref().and_then(|data| data.ack.as_ref());
            ack.is_some_and(|ack| ack.phase == phase && ack.round.id == record.id)
        };
        let all = self.is_broadcast(group);
        let members = self.state.members_of(group).filter(|(_, client)| all || is_broadcast(client));
        let late = members.filter(|(_, client)| !has_acknowledged(client));
        let behind: Vec<_> = late
            .map(|(client, _)| Blocker::BroadcastBehind {
                group: group.clone(),
                client: client.clone(),
                cluster: cluster.clone(),
            })
            .collect();
        wait_for_all(behind)
    }

    /// Returns `true` if the group has committed at least its start offset in every partition of the target.
    pub(super) fn has_start_offsets(&self, group: MigratingGroup<'_>) -> Decision<bool> {
        if self.without_offsets.contains(group.name) {
            return Ok(true);
        }
        let committed = self.state.committed(self.to, group.name)?;
        let valid = committed
            .iter()
            .map(|commit| commit.as_ref().filter(|commit| self.is_valid(commit)).map(|commit| commit.offset));
        Ok(covers(&valid.collect::<Vec<_>>(), &group.record.value.start_at))
    }

    /// Commits the start offsets of a group without SDK consumers. This precedes its switch, because a Java
    /// consumer without a committed offset reads from the log start.
    pub(super) fn ensure_start_offsets(
        &self,
        group: MigratingGroup<'_>,
        memory: &mut Memory,
    ) -> Decision<()> {
        if self.is_broadcast(group.name) || self.has_start_offsets(group)? {
            return Ok(());
        }
        let members = self.state.live_members(self.to, group.name)?;
        if members.count > 0 {
            return Err(wait(Blocker::GroupBusy {
                group: group.name.clone(),
                cluster: self.to.clone(),
                count: members.count,
                names: members.names.join(", "),
            }));
        }
        let mut offsets = Vec::new();
        for (partition, start) in group.record.value.start_at.iter().enumerate() {
            offsets.push(self.committed_offset(group.name, self.to, partition)?.unwrap_or(*start));
        }
        let (cluster, group) = (self.to.clone(), group.name.clone());
        let (tag, aborted) = (self.migration().tag(), self.migration().aborted());
        let action = BrokerAction::CommitAsMember { cluster, group, offsets, tag, aborted };
        Err(self.act(action, memory))
    }

    /// Returns the group's offset, or the log start if the offset is beyond the log end and a consumer would
    /// reset it.
    pub(super) fn resume_offset(
        &self,
        group: &GroupName,
        cluster: &ClusterName,
        partition: usize,
        cutover_offset: i64,
    ) -> Decision<Option<i64>> {
        let offset = self.committed_offset(group, cluster, partition)?;
        if offset <= Some(cutover_offset) || cluster != self.from || self.is_running(group) {
            return Ok(offset);
        }
        Ok(self.state.ends(cluster)?.get(partition).map(|ends| ends.unread(offset).start).or(offset))
    }

    /// Returns where the group starts a partition on which it has no offset; `None` for the log end.
    pub(super) fn initial_offset(
        &self,
        group: &GroupName,
        cluster: &ClusterName,
        partition: usize,
    ) -> Decision<Option<i64>> {
        let consume_from = self.state.groups.get(group).map(|entry| entry.value.consume_from);
        // `consumeFrom` applies only to a group that has never started.
        Ok(match consume_from {
            _ if self.has_started(group, cluster)? => Some(0),
            Some(ConsumeFrom::Latest) => None,
            Some(ConsumeFrom::Timestamp(timestamp_ms)) if cluster == self.from => {
                Some(self.time_offsets.get(&(timestamp_ms, partition)).copied().unwrap_or(0))
            }
            _ => Some(0),
        })
    }

    fn has_started(&self, group: &GroupName, cluster: &ClusterName) -> Decision<bool> {
        let was_started = self.group_record(group).is_some_and(|record| record.value.had_started());
        let has_offsets = self.state.committed(cluster, group)?.iter().any(Option::is_some);
        Ok(was_started || has_offsets || self.is_running(group))
    }

    fn is_running(&self, group: &GroupName) -> bool {
        self.state.members_of(group).next().is_some()
    }
}
