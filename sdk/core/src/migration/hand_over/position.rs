//! A plain group's position in the topic on one cluster.

use std::{collections::BTreeMap, ops::Range};

use crate::{
    metadata::name::ClusterName,
    migration::{Commit, PartitionEnds},
};

/// The brokers' facts about a group and its topic on one cluster. The commits are read before the logs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct CopyState {
    pub commits: Vec<Option<Commit>>,
    pub logs: Vec<PartitionEnds>,
    pub has_members: bool,
    /// A group of this name uses topics here that the remembered group is not known to use.
    pub has_other_topics: bool,
    /// The brokers store the tag of a start offset.
    pub keeps_tags: bool,
    /// A migration may lift the fence again, so that only its end makes the logs final.
    pub has_seal: bool,
    /// The brokers have yet to redeliver messages that the group has failed.
    pub has_retries: bool,
}

/// The state of a group's start offsets on one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Start {
    /// They have not been committed, or have expired.
    Missing,
    /// Like `Missing`, and the records below them are copies that the group must not read again.
    AfterCopy,
    /// The topic has returned to the cluster on which the group last ran, so its own offsets apply. Its owner
    /// may have changed its settings since, so it has not moved until it runs.
    Kept,
    /// A manual switch has recorded none.
    Unrecorded,
    /// They were committed at this time, in Unix milliseconds.
    Committed(u64),
    /// The group has started from them.
    Used,
    /// The group has started without them, and may have skipped records.
    Bypassed,
}

/// Whether a group still needs the records on one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Backlog {
    Open,
    /// The topic has left, and the group has read every record.
    Read,
    /// An operator has given the records up.
    Dismissed,
}

/// Everything that is remembered about a group on one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Position {
    pub cluster: ClusterName,
    /// The first unread offset of each partition. A partition without one is unread from its log start.
    pub next: Vec<i64>,
    pub start: Start,
    pub backlog: Backlog,
    /// The time from which the topic has had unread records here, in Unix milliseconds.
    pub since_ms: u64,
    /// The group has run here at some time, so the group of this name is not another team's.
    pub(super) was_used: bool,
    /// The group's own commits at the last reading. A change shows that it has run.
    pub(super) seen: Vec<Option<i64>>,
    /// A changed commit may be old, because the last reading has failed or precedes the topic's return.
    pub(super) is_outdated: bool,
}

impl Position {
    pub(super) fn new(cluster: ClusterName, start: Start) -> Self {
        Self {
            cluster,
            next: Vec::new(),
            start,
            backlog: Backlog::Open,
            since_ms: 0,
            was_used: start == Start::Used,
            seen: Vec::new(),
            is_outdated: false,
        }
    }

    /// Returns the unread offsets of each partition that has some.
    pub fn unread(&self, copy: &CopyState) -> BTreeMap<usize, Range<i64>> {
        let ranges =
            copy.logs.iter().enumerate().map(|(at, log)| (at, log.unread(self.next.get(at).copied())));
        ranges.filter(|(_, range)| self.backlog == Backlog::Open && !range.is_empty()).collect()
    }

    /// Counts the [`unread`](Self::unread) offsets, some of which may hold no record.
    pub fn unread_count(&self, copy: &CopyState) -> u64 {
        self.unread(copy).values().map(|range| range.end.abs_diff(range.start)).sum()
    }

    /// Returns the start offsets to commit, by partition. Those from before `renew_before_ms` are due again.
    pub fn due_commits(&self, copy: &CopyState, renew_before_ms: u64) -> BTreeMap<usize, i64> {
        let is_due = |partition: &usize| match self.start {
            Start::Missing | Start::AfterCopy => true,
            Start::Committed(at_ms) => at_ms < renew_before_ms,
            Start::Kept => copy.offset(*partition).is_none(),
            Start::Unrecorded | Start::Used | Start::Bypassed => false,
        };
        let may_commit = self.backlog == Backlog::Open && !copy.has_members && !self.is_taken(copy);
        self.next
            .iter()
            .copied()
            .enumerate()
            .filter(|(partition, _)| may_commit && is_due(partition))
            .collect()
    }

    /// Notes that the brokers have accepted the [`due_commits`](Self::due_commits).
    pub fn committed(&mut self, now_ms: u64) {
        if self.start != Start::Kept {
            self.start = Start::Committed(now_ms);
            self.seen.clear();
        }
    }

    /// Returns whether the group of this name on the cluster may be another team's.
    pub(super) fn is_taken(&self, copy: &CopyState) -> bool {
        copy.has_other_topics && !self.was_used && matches!(self.start, Start::Missing | Start::AfterCopy)
    }

    /// Returns whether the brokers have dropped a commit of the group, which may have advanced before that.
    pub(super) fn has_lost_commits(&self, copy: &CopyState) -> bool {
        self.start == Start::Used
            && self.seen.iter().enumerate().any(|(at, seen)| seen.is_some() && copy.offset(at).is_none())
    }

    /// Counts the unread offsets that retention has deleted since the last reading.
    pub(super) fn expired(&self, copy: &CopyState) -> u64 {
        if self.backlog != Backlog::Open || self.has_lost_commits(copy) {
            return 0;
        }
        let gaps = self.next.iter().zip(&copy.logs).enumerate().map(|(at, (next, log))| {
            log.start.saturating_sub(copy.offset(at).unwrap_or(0).max(*next)).max(0).unsigned_abs()
        });
        gaps.sum()
    }

    /// Takes in a reading, and returns whether the group has run here since the last one.
    pub(super) fn observe(&mut self, copy: &CopyState, was_outdated: bool) -> bool {
        let known = std::mem::take(&mut self.next);
        self.next
            .extend(copy.logs.iter().enumerate().map(|(at, log)| log.unread(known.get(at).copied()).start));
        self.seen.resize(copy.logs.len(), None);
        if self.is_taken(copy) {
            return false;
        }
        // Its owner may have pointed it to another cluster after a commit from before the topic's return.
        let counts_commits = !was_outdated || self.start != Start::Kept;
        let has_run = copy.has_members
            || (counts_commits && (0..copy.logs.len()).any(|at| self.is_new_commit(copy, at)));
        self.start = if has_run { self.start_of_run(copy) } else { self.start_at_rest(copy) };
        self.was_used |= has_run;
        for (at, log) in copy.logs.iter().enumerate() {
            let Some(offset) = copy.offset(at) else { continue };
            self.seen[at] = copy.own_offset(at);
            match self.start {
                Start::Used | Start::Kept => self.next[at] = log.unread(Some(offset)).start,
                // The group has left records unread in an earlier stay of the topic.
                Start::Missing if self.seen[at].is_some() && (log.start..self.next[at]).contains(&offset) => {
                    self.next[at] = offset;
                }
                _ => {}
            }
        }
        has_run
    }

    fn is_new_commit(&self, copy: &CopyState, at: usize) -> bool {
        let Some(offset) = copy.own_offset(at).filter(|it| Some(*it) != self.seen[at]) else { return false };
        match self.start {
            // Any other offset may be left from an earlier stay, or from a copy that was deleted.
            Start::Missing | Start::AfterCopy | Start::Unrecorded => {
                offset > self.next[at] && offset <= copy.logs[at].high
            }
            _ => copy.keeps_tags || offset != self.next[at],
        }
    }

    fn start_of_run(&self, copy: &CopyState) -> Start {
        let mut partitions = 0..copy.logs.len();
        let skips_nothing =
            |at| copy.offset(at).is_some_and(|it| (copy.logs[at].start..=self.next[at]).contains(&it));
        match self.start {
            Start::Kept | Start::Committed(_) | Start::Used => Start::Used,
            _ if partitions.clone().all(skips_nothing) => Start::Used,
            _ if partitions.any(|at| copy.offset(at) > Some(self.next[at])) => Start::Bypassed,
            // A member without a commit would start somewhere else after its next restart.
            start => start,
        }
    }

    /// Offsets that happen to be right do not count as committed. Unless that is stored before the group
    /// starts, no later reading can tell where it has started.
    fn start_at_rest(&self, copy: &CopyState) -> Start {
        let mut partitions = 0..copy.logs.len();
        let is_start = |at| copy.offset(at) == Some(self.next[at]);
        match self.start {
            Start::Committed(_) if !partitions.all(is_start) => Start::Missing,
            start => start,
        }
    }
}

impl CopyState {
    fn offset(&self, partition: usize) -> Option<i64> {
        Some(self.commits.get(partition)?.as_ref()?.offset)
    }

    /// Leaves out a start offset, if the brokers can tell it from the group's own commit.
    fn own_offset(&self, partition: usize) -> Option<i64> {
        self.commits.get(partition)?.as_ref().filter(|it| it.tag.is_none()).map(|it| it.offset)
    }
}
