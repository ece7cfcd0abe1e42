//! Rebuilds a topic's migration nodes, so that they describe its copies as they are now.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{CopyEvidence, CopyState, Evidence, GroupEvidence};
use crate::{
    metadata::{
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{
        CopyNote, CutoverOffsets, GroupKind, GroupRecord, GroupState, History, Mode, OtherFields,
        PastCutoverOffsets, PastOutcome, Phase, Record,
    },
};

/// The coordinator's name in a migration that a repair has inferred.
const COORDINATOR: &str = "a repair of the registry";

/// The nodes of a topic after a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// The cluster for the topic's entry.
    pub home: ClusterName,
    /// The migration record. It is running if groups have yet to finish another copy.
    pub record: Record,
    /// The offsets of that migration, if they must be written.
    pub offsets: Option<CutoverOffsets>,
    /// The offsets of past migrations.
    pub history: History,
    /// The cluster for each group's entry.
    pub groups: BTreeMap<GroupName, ClusterName>,
    /// The group records that must be written.
    pub parts: BTreeMap<GroupName, GroupRecord>,
}

impl Repair {
    /// Returns the path and the data of each child of the record that must be written. Empty data needs no node.
    pub fn children(&self, topic: &TopicName) -> Vec<(String, Bytes)> {
        let history = if self.history == History::default() { Bytes::new() } else { self.history.encode() };
        let offsets = self.offsets.iter().map(|offsets| (path::migration_offsets(topic), offsets.encode()));
        let parts =
            self.parts.iter().map(|(group, part)| (path::migration_group(topic, group), part.encode()));
        std::iter::once((path::migration_history(topic), history)).chain(offsets).chain(parts).collect()
    }
}

/// Returns the nodes that put the topic on `home`. `id` is new and random, and `now_ms` is the Unix time.
pub fn rebuild(evidence: &Evidence, home: &ClusterName, id: &str, now_ms: u64) -> Repair {
    // A client that keeps its route has seen a later state than the registry's, so it wins a tie.
    let records = [&evidence.record].into_iter().chain(evidence.claims.iter().map(|claim| &claim.record));
    let record = records.max_by_key(|record| record.recency()).cloned().unwrap_or_default();
    // Clients compare this time with the last event that they know, whichever clock that came from.
    let now_ms = now_ms.max(record.last_event_ms() + 1);
    let with_history =
        evidence.claims.iter().filter_map(|it| Some((it.record.recency(), it.history.as_ref()?)));
    let histories = [(evidence.record.recency(), &evidence.history)].into_iter().chain(with_history);
    let history = histories.max_by_key(|(recency, _)| *recency).map_or_default(|(_, it)| it.clone());
    let mut builder = Builder {
        evidence,
        home,
        id,
        now_ms,
        repair: Repair {
            home: home.clone(),
            record,
            offsets: None,
            history,
            groups: BTreeMap::new(),
            parts: BTreeMap::new(),
        },
    };
    if !builder.is_resumable() {
        builder.settle_migration();
        builder.note_copies();
    }
    builder.repair.record.topic.repaired_at_ms = now_ms;
    builder.repair
}

struct Builder<'a> {
    evidence: &'a Evidence,
    home: &'a ClusterName,
    id: &'a str,
    now_ms: u64,
    repair: Repair,
}

impl Builder<'_> {
    /// Returns whether the registry has a running migration that nothing contradicts.
    fn is_resumable(&self) -> bool {
        let Evidence { record, claims, .. } = self.evidence;
        let is_as_recorded = |cluster: &ClusterName| match self.evidence.state(cluster) {
            CopyState::Missing => false,
            CopyState::Fenced => record.has_fenced(cluster),
            CopyState::Open | CopyState::Unread => true,
        };
        record.is_running()
            && claims.is_empty()
            && self.evidence.listed() == Some(self.home)
            && record.from.iter().chain(&record.to).all(is_as_recorded)
    }

    /// Ends the migration in the record, or leaves one running that finishes another copy.
    fn settle_migration(&mut self) {
        self.end_growth();
        let record = &self.repair.record;
        let (from, to) = (record.from.clone(), record.to.clone());
        if record.is_running() && !record.mode.is_grow() {
            let is_on_target = to.as_ref() == Some(self.home);
            // An aborted migration closes a target that it has reopened.
            let other =
                if is_on_target { from.as_ref() } else { record.tail.as_ref() }.filter(|it| *it != self.home);
            let is_own = is_on_target || from.as_ref() == Some(self.home);
            match other.filter(|other| is_own && self.is_unfinished(other)).cloned() {
                Some(tail) => return self.finish_later(&tail),
                None if is_on_target || record.switched_to() == to.as_ref() => self.end(PastOutcome::Moved),
                None => self.end(PastOutcome::Aborted),
            }
        }
        let listed = self.evidence.listed().filter(|listed| *listed != self.home);
        let others = listed.into_iter().chain(self.evidence.copies.keys().filter(|it| *it != self.home));
        if let Some(tail) = others.into_iter().find(|cluster| self.needs_draining(cluster)) {
            self.begin(tail);
            return self.finish_later(tail);
        }
        if let Some(listed) = listed.filter(|listed| !self.is_known_former(listed)) {
            self.begin(listed);
            self.end(PastOutcome::Moved);
        }
        for (name, group) in self.evidence.groups.iter().filter(|(_, group)| !group.is_unregistered) {
            // A group on another open copy is where an operator has put it.
            let stays = |it: &&ClusterName| {
                Some(*it) != listed && matches!(self.evidence.state(it), CopyState::Open | CopyState::Unread)
            };
            self.repair
                .groups
                .insert(name.clone(), group.cluster.as_ref().filter(stays).unwrap_or(self.home).clone());
        }
    }

    /// A partition increase in `cut` may have added its partitions, so only a resume can end it.
    fn end_growth(&mut self) {
        let record = &mut self.repair.record;
        let must_resume = record.phase == Phase::Cut && record.from.as_ref() == Some(self.home);
        if record.mode.is_grow() && record.is_running() && !must_resume {
            *record = record.clone().without_growth();
        }
    }

    /// Returns whether a running migration still has work on the `cluster` that it leaves.
    fn is_unfinished(&self, cluster: &ClusterName) -> bool {
        match self.evidence.state(cluster) {
            CopyState::Missing => false,
            CopyState::Open | CopyState::Unread => true,
            CopyState::Fenced => self.is_awaited(cluster),
        }
    }

    /// Returns whether groups must read `cluster`, although no known migration is running.
    fn needs_draining(&self, cluster: &ClusterName) -> bool {
        let evidence = self.evidence;
        let is_listed = evidence.listed() == Some(cluster);
        let has_group = evidence.groups.values().any(|group| group.cluster.as_ref() == Some(cluster));
        let is_in_use =
            !is_listed && (has_group || evidence.copies.get(cluster).is_some_and(|it| it.is_gated));
        match evidence.state(cluster) {
            _ if is_in_use || self.repair.record.is_running() => false,
            // Services that have started without a snapshot use the listed copy.
            CopyState::Open if is_listed => evidence.has_followers || self.is_awaited(cluster),
            // Another team's topic of this name has unread records too.
            _ if !is_listed && !evidence.copies.get(cluster).is_some_and(|copy| copy.is_ours) => false,
            CopyState::Open | CopyState::Fenced => !self.is_as_left(cluster) && self.is_awaited(cluster),
            CopyState::Missing | CopyState::Unread => false,
        }
    }

    /// Returns whether a known migration has ended with the copy as it is now. An operator has then chosen to
    /// leave its unread records behind.
    fn is_as_left(&self, cluster: &ClusterName) -> bool {
        let past = self.repair.history.left(cluster).filter(|past| !past.final_to.is_empty());
        self.is_known_former(cluster) && past.is_none_or(|past| past.final_to == self.ends(cluster))
    }

    fn is_known_former(&self, cluster: &ClusterName) -> bool {
        let Repair { record, history, .. } = &self.repair;
        let is_last_source = record.from.as_ref() == Some(cluster) && !record.was_aborted(&record.id);
        record.has_left(history, cluster) || record.has_retired(cluster) || is_last_source
    }

    /// Returns whether a group has unread records on `cluster`, or has yet to get its start offsets.
    fn is_awaited(&self, cluster: &ClusterName) -> bool {
        let has_moved = self.evidence.listed() != Some(self.home) || self.repair.record.is_running();
        self.evidence.groups.values().any(|group| {
            let lacks_start = group.offsets.contains_key(cluster) && !group.offsets.contains_key(self.home);
            self.has_unread(group, cluster) || (lacks_start && has_moved && !group.is_unregistered)
        })
    }

    fn has_unread(&self, group: &GroupEvidence, cluster: &ClusterName) -> bool {
        let (Some(offsets), Some(copy)) = (group.offsets.get(cluster), self.evidence.copies.get(cluster))
        else {
            return false;
        };
        let position = |partition| offsets.get(&partition).copied().unwrap_or(0);
        copy.logs.iter().enumerate().any(|(partition, log)| position(partition).max(log.start) < log.end)
    }

    /// Replaces the record by that of a migration from `source`, of which no record was left.
    fn begin(&mut self, source: &ClusterName) {
        let last = &self.repair.record;
        self.repair.record = Record {
            phase: Phase::Drain,
            coordinator: COORDINATOR.to_owned(),
            started_at_ms: self.now_ms,
            // The operator may have chosen to leave this source without a fence.
            fence_plan: last.fence_plan.clone().filter(|_| last.from.as_ref() == Some(source)),
            ..last.next_migration(self.id, source, self.home)
        };
    }

    fn end(&mut self, outcome: PastOutcome) {
        let record = &mut self.repair.record;
        *record = record.ended(outcome, self.now_ms).with_rollback(None);
        if let (PastOutcome::Moved, Some(from), Some(to)) = (outcome, record.from.clone(), record.to.clone())
        {
            let id = record.id.clone();
            self.add_move(id, &from, &to);
        }
    }

    fn add_move(&mut self, id: String, from: &ClusterName, to: &ClusterName) {
        let (final_to, base_start) = (self.ends(from), self.known_starts(&id, to));
        let (from, to, drain_to) = (from.clone(), to.clone(), final_to.clone());
        let past = PastCutoverOffsets {
            id,
            from,
            to,
            drain_to,
            final_to,
            base_start,
            is_copied: None,
            expires_at_ms: None,
        };
        self.repair.history = self.repair.history.with(past);
    }

    /// Leaves the migration in a phase after the cutover, from which a coordinator can finish `tail`.
    fn finish_later(&mut self, tail: &ClusterName) {
        let record = self.repair.record.clone().with_rollback(None);
        let target = record.to.clone().unwrap_or_else(|| self.home.clone());
        // Groups cannot wait for a source that does not respond.
        let is_closing = record.phase == Phase::Closing
            || record.mode == Mode::Forced
            || self.evidence.state(tail) == CopyState::Unread;
        let base_start = self.known_starts(&record.id, &target);
        for (name, group) in &self.evidence.groups {
            if group.is_unregistered && !self.has_unread(group, tail) {
                continue;
            }
            // The coordinator commits the start offsets of a group before it switches it.
            let lacks_start = !group.offsets.contains_key(self.home) && target == *self.home;
            let is_draining =
                !group.is_broadcast && (lacks_start || (!is_closing && self.has_unread(group, tail)));
            let on = |cluster: Option<&ClusterName>, partition| {
                group.offsets.get(cluster?)?.get(&partition).copied()
            };
            let starts = base_start.iter().enumerate();
            let part = GroupRecord {
                id: record.id.clone(),
                kind: if group.is_broadcast { GroupKind::Broadcast } else { GroupKind::Sdk },
                start_at: starts
                    .map(|(partition, base)| on(Some(&target), partition).unwrap_or(*base))
                    .collect(),
                from_at: (0..base_start.len()).map(|partition| on(record.from.as_ref(), partition)).collect(),
                state: if is_draining { GroupState::Draining } else { GroupState::Moved },
                others: OtherFields::default(),
            };
            self.repair.parts.insert(name.clone(), part);
            self.repair.groups.insert(name.clone(), if is_draining { tail } else { self.home }.clone());
        }
        // The ends include the cutover offsets, and the coordinator reads the final offsets again.
        let drain_to = if record.mode == Mode::Forced { Vec::new() } else { self.ends(tail) };
        self.repair.offsets =
            Some(CutoverOffsets { id: record.id.clone(), drain_to, base_start, ..CutoverOffsets::default() });
        let phase = if is_closing { Phase::Closing } else { Phase::Drain };
        self.repair.record = Record { phase, tail: is_closing.then(|| tail.clone()), ..record };
    }

    fn ends(&self, cluster: &ClusterName) -> Vec<i64> {
        self.evidence.copies.get(cluster).iter().flat_map(|copy| &copy.logs).map(|log| log.end).collect()
    }

    /// Returns where the records of migration `id` begin on its `target`. If nobody knows, the log's start
    /// may repeat records but skips none.
    fn known_starts(&self, id: &str, target: &ClusterName) -> Vec<i64> {
        let Evidence { offsets, claims, copies, .. } = self.evidence;
        let mut known = offsets.iter().chain(claims.iter().filter_map(|claim| claim.offsets.as_ref()));
        let known = known.find(|offsets| offsets.id == id && !offsets.base_start.is_empty());
        let logs = copies.get(target).into_iter().flat_map(|copy| &copy.logs).enumerate();
        let start = |partition| known.and_then(|it| it.base_start.get(partition)).copied();
        logs.map(|(partition, log)| start(partition).unwrap_or(log.start)).collect()
    }

    /// Records the fences and deletions that the brokers show, so that each copy can be reopened or retired.
    fn note_copies(&mut self) {
        for (cluster, copy) in &self.evidence.copies {
            let is_listed = self.evidence.listed() == Some(cluster);
            let is_ours =
                is_listed || copy.is_ours || self.is_known_former(cluster) || self.may_have_passed(cluster);
            let record = &mut self.repair.record;
            match copy.state {
                CopyState::Open if cluster == self.home => record.forget_fence(cluster),
                CopyState::Fenced if is_ours => self.note_fence(cluster, copy),
                CopyState::Missing if is_listed || record.has_fenced(cluster) => {
                    record.forget_fence(cluster);
                    record.forget_barriers(cluster);
                    record.set_copy_note(cluster, Some(&CopyNote::Retired));
                }
                _ => {}
            }
        }
        let exists = self.evidence.state(self.home) != CopyState::Missing;
        if exists && self.repair.record.copy_note(self.home) == Some(CopyNote::Retired) {
            self.repair.record.set_copy_note(self.home, None);
        }
    }

    /// Returns whether a topic that has moved may have passed through `cluster`, which nobody else has read.
    fn may_have_passed(&self, cluster: &ClusterName) -> bool {
        let Evidence { groups, copies, .. } = self.evidence;
        let has_others =
            groups.values().any(|group| group.is_unregistered && group.offsets.contains_key(cluster));
        self.evidence.listed() != Some(self.home)
            && !has_others
            && copies.get(cluster).is_some_and(|it| !it.has_other_readers)
    }

    fn note_fence(&mut self, cluster: &ClusterName, copy: &CopyEvidence) {
        let record = &mut self.repair.record;
        if !record.has_fenced(cluster) {
            let config = copy.fence.as_ref().and_then(|fence| fence.config.as_ref());
            record
                .topic
                .previous_limits
                .insert(cluster.clone(), config.and_then(|it| it.previous_limit.clone()));
            record.set_write_fence(cluster, copy.fence.as_ref());
            record.closed.from |= !record.is_running() && record.from.as_ref() == Some(cluster);
        }
        let is_tail = record.is_running() && record.from.iter().chain(&record.to).any(|it| it == cluster);
        // An aborted migration closes its target again without a move.
        let is_aborted_target = record.to.as_ref() == Some(cluster) && record.was_aborted(&record.id);
        let is_in_history = self.repair.history.left(cluster).is_some();
        if !is_in_history && !is_tail && !is_aborted_target && cluster != self.home {
            let id = if record.from.as_ref() == Some(cluster) {
                record.id.clone()
            } else {
                format!("{}-{cluster}", self.id)
            };
            self.add_move(id, cluster, self.home);
        }
    }
}
