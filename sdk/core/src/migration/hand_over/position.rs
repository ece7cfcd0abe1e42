//! A plain group's position in the topic on one cluster.
//!
//! The position's [`Start`] is a state machine. Each reading of the brokers is one `Event`, and the first row
//! of this table that applies decides. Without such a row, the state stays as it is.
//!
//! | event | from | to |
//! |---|---|---|
//! | `MayHaveSkipped`, with an open backlog | `Committed`, `Kept`, `Used` | `Bypassed` |
//! | `LostOwnOffsets` | `Used`; `Committed` or `Kept` without an open backlog | `Unrecorded` |
//! | `LostStartOffsets` | `Committed` or `Kept` with an open backlog | `Missing` |
//! | `Ran` | `Committed`, `Kept`, `Used` | `Used` |
//! | `Ran`, and every partition has an offset that skips nothing | any other | `Used` |
//! | `Ran`, and some offset is above the first unread one | any other | `Bypassed` |
//! | `Rested`, and some offset is not the start offset | `Committed` | `Missing` |
//!
//! The first three events do not occur for a group that is settled, and none occurs while the group of this
//! name may be another team's. The other transitions have these causes:
//!
//! | cause | from | to |
//! |---|---|---|
//! | [`Position::committed`] | any but `Kept` | `Committed` |
//! | the topic arrives with a history copy | any | `AfterCopy` |
//! | it returns to the log on which the group still runs | `Used`, `Kept` | `Kept` |
//! | it returns to a log on which the group has a backlog | `Committed`, `Bypassed` | unchanged |
//! | it arrives in any other way | any | `Missing` |
//! | a manual switch takes it to a new cluster | none | `Unrecorded` |
//! | the group runs on a former cluster again | `Used`, on the topic's cluster | `Kept` |
//! | it is found on a former cluster, and had moved before | any, on the topic's cluster | `Kept` |
//! | it leaves the target before the cutover | `Kept` | `Missing` |
//! | a dismissed group runs on the topic's cluster | any | `Used` |
//! | a group that never commits runs there | `AfterCopy` | `Used`, or `Bypassed` if it has unread records |
//! | an operator dismisses the group | `Bypassed`, `Unrecorded` | `Used` |
//! | the former copy is deleted | any | `Missing` |
//!
//! [`PlainGroup`](super::PlainGroup) makes all of these but the first, and it changes the [`Backlog`].

use std::{collections::BTreeMap, ops::Range};

use crate::{
    consumer::commit_metadata::StartTag,
    metadata::name::ClusterName,
    migration::{Commit, PartitionEnds},
};

/// How often in one retention period the time of a running group's activity is stored. Noting it at every
/// reading would write the node each second while a command waits.
const ACTIVITY_NOTES: u64 = 100;

/// The brokers' facts about a group and its topic on one cluster. The commits are read before the logs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct CopyState {
    /// The group's commit in each partition.
    pub commits: Vec<Option<Commit>>,
    /// The offsets that each partition holds.
    pub logs: Vec<PartitionEnds>,
    /// The group has a running member here.
    pub has_members: bool,
    /// A group of this name uses topics here that the remembered group is not known to use.
    pub has_other_topics: bool,
    /// The brokers store the tag of a start offset.
    pub keeps_tags: bool,
    /// A migration may lift the fence again, so that only its end makes the logs final.
    pub has_seal: bool,
    /// The brokers have yet to redeliver messages that the group has failed.
    pub has_retries: bool,
    /// The group deletes the records that it has read, as Kafka Streams does in a repartition topic.
    pub is_purged: bool,
    /// The time of this reading, in Unix milliseconds.
    pub read_at_ms: u64,
    /// How long the brokers keep the offsets of a group that is not running. `None` means for ever.
    pub offset_retention_ms: Option<u64>,
}

/// The state of a group's start offsets on one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Start {
    /// They have not been committed, or have expired.
    Missing,
    /// Like `Missing`, and the records below them are copies that the group must not read again.
    AfterCopy,
    /// The group has run here before, so its own offsets apply. Either the topic has returned to the group,
    /// whose settings may have changed since, or the group has left again. It has not moved until it runs.
    Kept,
    /// A manual switch has recorded none, or the brokers have dropped the group's own offsets.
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
    /// The group has unread records here, or may still get some.
    Open,
    /// The topic has left, and the group has read every record.
    Read,
    /// An operator has given the records up.
    Dismissed,
}

/// What a reading shows about the time since the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    /// The group has advanced in a partition in which it may have had no valid offset.
    MayHaveSkipped,
    /// An offset has vanished that is not committed again, because its owner may have deleted it on purpose.
    LostOwnOffsets,
    /// An offset has vanished that the group has yet to start from. It is committed again.
    LostStartOffsets,
    /// The group has members or a new commit.
    Ran,
    /// It has neither.
    Rested,
}

/// What the rest of the group's state means for a reading of one position.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Circumstances {
    /// A changed commit may be older than the topic's return to this cluster.
    pub(super) was_outdated: bool,
    /// The group needs nothing from a migration, so the expiry of its offsets is not recorded.
    pub(super) is_settled: bool,
}

/// Everything that is remembered about a group on one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Position {
    /// The cluster that holds this copy of the topic.
    pub cluster: ClusterName,
    /// The first unread offset of each partition. A partition without one is unread from its log start.
    pub next: Vec<i64>,
    /// What is known about the offsets at which the group starts here.
    pub start: Start,
    /// Whether the group still needs the records here.
    pub backlog: Backlog,
    /// The time from which the topic has had unread records here, in Unix milliseconds.
    pub since_ms: u64,
    /// The group has run here at some time, so the group of this name is not another team's.
    pub(super) was_used: bool,
    /// The committed offsets at the last reading. A change shows that the group has run. Start offsets are
    /// included, so that their loss is noticed too.
    pub(super) seen: Vec<Option<i64>>,
    /// A changed commit may be old, because the last reading has failed or precedes the topic's return.
    pub(super) is_outdated: bool,
    /// The start is `Unrecorded` because the brokers have dropped the group's own offsets.
    pub(super) has_lost_commits: bool,
    /// The time from which the retention of the group's own offsets is counted, in Unix milliseconds. It is 0
    /// until the group needs those offsets to follow its topic.
    pub(super) renewed_ms: u64,
    /// The stored form of `seen`, if the codec has had to complete it. Only the codec uses it.
    pub(super) stored_seen: Option<Vec<Option<i64>>>,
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
            has_lost_commits: false,
            renewed_ms: 0,
            stored_seen: None,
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
            Start::Committed(at_ms) => at_ms < renew_before_ms || copy.has_other_tag(),
            Start::Kept => copy.offset(*partition).is_none(),
            Start::Unrecorded | Start::Used | Start::Bypassed => false,
        };
        // A commit would move the offsets of running consumers, or those of another team's group.
        let is_in_use = copy.has_members || self.is_taken(copy);
        let may_commit = self.backlog == Backlog::Open && !is_in_use;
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
        let seen = |(at, next): (usize, &i64)| self.seen.get(at).copied().flatten().or(Some(*next));
        self.seen = self.next.iter().enumerate().map(seen).collect();
    }

    /// Returns whether the group's own offsets are older than `renew_before_ms`, and still needed.
    pub fn needs_renewal(&self, copy: &CopyState, renew_before_ms: u64) -> bool {
        let are_needed = matches!(self.start, Start::Used | Start::Kept) && self.backlog == Backlog::Open;
        // The brokers keep the offsets of a group that has members.
        let can_expire = !copy.has_members && copy.offset_retention_ms.is_some();
        let has_offsets = copy.commits.iter().any(Option::is_some);
        // The time is 0 until the group needs its offsets to follow its topic.
        let are_old = (1..renew_before_ms).contains(&self.renewed_ms);
        are_needed && can_expire && has_offsets && are_old
    }

    /// Notes that the brokers count the retention of the group's own offsets from this time on.
    pub fn renewed(&mut self, now_ms: u64) {
        self.renewed_ms = self.renewed_ms.max(now_ms);
    }

    /// Returns whether [`PlainGroup::forget_copy`](super::PlainGroup::forget_copy) has been called for it.
    pub(super) fn is_deleted(&self) -> bool {
        self.backlog == Backlog::Dismissed && self.start == Start::Missing
    }

    /// Returns whether a start offset would keep a reader from a record that the log holds.
    pub(super) fn hides_records(&self, copy: &CopyState) -> bool {
        self.next.iter().zip(&copy.logs).any(|(next, log)| *next > log.start)
    }

    /// Returns whether the group has offsets here from which it can start.
    pub fn has_start(&self) -> bool {
        matches!(self.start, Start::Committed(_) | Start::Kept | Start::Used)
    }

    /// Returns whether the group of this name on the cluster may be another team's.
    pub(super) fn is_taken(&self, copy: &CopyState) -> bool {
        copy.has_other_topics && !self.was_used && matches!(self.start, Start::Missing | Start::AfterCopy)
    }

    /// Counts the unread offsets that retention has deleted since the last reading.
    pub(super) fn expired(&self, copy: &CopyState) -> u64 {
        if self.backlog != Backlog::Open {
            return 0;
        }
        let gaps = self.next.iter().zip(&copy.logs).enumerate().map(|(at, (next, log))| {
            let first_unread = copy.offset(at).unwrap_or(0).max(*next);
            log.start.saturating_sub(first_unread).max(0).unsigned_abs()
        });
        gaps.sum()
    }

    /// Takes in a reading, and returns whether the group has run here since the last one.
    pub(super) fn observe(&mut self, copy: &CopyState, circumstances: Circumstances) -> bool {
        let Circumstances { was_outdated, is_settled } = circumstances;
        let known = self.fit_to_logs(copy);
        if self.is_taken(copy) {
            return false;
        }
        let has_run = copy.has_members || self.has_committed(copy, was_outdated);
        let fault = if is_settled { None } else { self.fault(copy, &known) };
        let activity = if has_run { Event::Ran } else { Event::Rested };
        self.handle(fault.unwrap_or(activity), copy);
        self.was_used |= has_run;
        let needs_own_offsets = !is_settled && matches!(self.start, Start::Used | Start::Kept);
        if needs_own_offsets {
            self.note_activity(copy, has_run);
        }
        self.follow_commits(copy);
        has_run
    }

    /// Gives every partition a first unread offset within its log, and returns those that were known before.
    fn fit_to_logs(&mut self, copy: &CopyState) -> Vec<i64> {
        let first_unread = |(at, log): (usize, &PartitionEnds)| log.unread(self.next.get(at).copied()).start;
        let next = copy.logs.iter().enumerate().map(first_unread).collect();
        self.seen.resize(copy.logs.len(), None);
        std::mem::replace(&mut self.next, next)
    }

    fn has_committed(&self, copy: &CopyState, was_outdated: bool) -> bool {
        // Its owner may have pointed it to another cluster after a commit from before the topic's return.
        let may_precede_return = was_outdated && self.start == Start::Kept;
        !may_precede_return && (0..copy.logs.len()).any(|at| self.is_new_commit(copy, at))
    }

    /// Returns the event that takes the group's start away, if the reading shows one.
    fn fault(&self, copy: &CopyState, known: &[i64]) -> Option<Event> {
        let has_backlog = self.backlog == Backlog::Open;
        if has_backlog && self.may_have_skipped(copy, known) {
            return Some(Event::MayHaveSkipped);
        }
        let has_yet_to_start = has_backlog && self.start != Start::Used;
        let loss = if has_yet_to_start { Event::LostStartOffsets } else { Event::LostOwnOffsets };
        self.has_lost_an_offset(copy).then_some(loss)
    }

    /// Makes the transition in the first table of this file.
    fn handle(&mut self, event: Event, copy: &CopyState) {
        self.start = match event {
            Event::MayHaveSkipped => Start::Bypassed,
            Event::LostOwnOffsets => Start::Unrecorded,
            Event::LostStartOffsets => Start::Missing,
            Event::Ran => self.start_of_run(copy),
            Event::Rested => self.start_at_rest(copy),
        };
        // The flag gives the cause of `Unrecorded`, so it ends with that state.
        let is_still_lost = self.has_lost_commits && self.start == Start::Unrecorded;
        self.has_lost_commits = event == Event::LostOwnOffsets || is_still_lost;
    }

    /// Remembers the committed offsets. Those that show what the group has read become the first unread ones.
    fn follow_commits(&mut self, copy: &CopyState) {
        for (at, log) in copy.logs.iter().enumerate() {
            let is_own = self.own_offset(copy, at).is_some();
            self.seen[at] = copy.offset(at);
            let Some(offset) = self.seen[at] else { continue };
            match self.start {
                Start::Used | Start::Kept => self.next[at] = log.unread(Some(offset)).start,
                // The group has left records unread in an earlier stay of the topic.
                Start::Missing if is_own && (log.start..self.next[at]).contains(&offset) => {
                    self.next[at] = offset;
                }
                _ => {}
            }
        }
    }

    fn note_activity(&mut self, copy: &CopyState, has_run: bool) {
        let Some(kept_ms) = copy.offset_retention_ms else { return };
        let is_due = copy.read_at_ms.saturating_sub(self.renewed_ms) > kept_ms / ACTIVITY_NOTES;
        if self.renewed_ms == 0 || (has_run && is_due) {
            self.renewed(copy.read_at_ms);
        }
    }

    /// Returns whether the group has advanced in a partition in which it may have had no valid offset. Its
    /// reset policy has then decided where it started, which no broker shows. `known` are the positions
    /// before.
    fn may_have_skipped(&self, copy: &CopyState, known: &[i64]) -> bool {
        let may_have_expired = self.may_have_expired(copy);
        let has_lost_one = self.has_lost_an_offset(copy);
        let has_skipped = |(at, log): (usize, &PartitionEnds)| {
            // A partition that was added after the start offsets were committed has none.
            let was_added = at >= known.len() && matches!(self.start, Start::Committed(_));
            let had_offset = self.seen[at].is_some();
            let last_offset = self.seen[at].or(known.get(at).copied());
            // A group that purges its records moves the log start itself, after it has read them.
            let was_out_of_range = !copy.is_purged && last_offset < Some(log.start);
            let may_have_become_invalid = may_have_expired || has_lost_one || was_out_of_range;
            let is_unguarded = was_added || (had_offset && may_have_become_invalid);
            let first_unread = known.get(at).copied().unwrap_or(log.start);
            let has_advanced = copy.offset(at) > Some(first_unread);
            is_unguarded && has_advanced
        };
        self.has_start() && copy.logs.iter().enumerate().any(has_skipped)
    }

    /// Returns whether the offsets that the last reading found are old enough to have expired since.
    fn may_have_expired(&self, copy: &CopyState) -> bool {
        let since_ms = match self.start {
            // The start offsets of all partitions expire together, so one that remains rules it out.
            Start::Committed(_) if self.has_unused_start(copy) => return false,
            Start::Committed(at_ms) => at_ms,
            _ if self.renewed_ms == 0 => return false,
            _ => self.renewed_ms,
        };
        copy.offset_retention_ms.is_some_and(|kept_ms| copy.read_at_ms.saturating_sub(since_ms) > kept_ms)
    }

    fn has_unused_start(&self, copy: &CopyState) -> bool {
        (0..copy.logs.len()).any(|at| copy.offset(at).is_some() && self.own_offset(copy, at).is_none())
    }

    fn has_lost_an_offset(&self, copy: &CopyState) -> bool {
        let is_lost = |at: usize| self.seen[at].is_some() && copy.offset(at).is_none();
        self.has_start() && (0..copy.logs.len()).any(is_lost)
    }

    fn is_new_commit(&self, copy: &CopyState, at: usize) -> bool {
        let Some(offset) = self.own_offset(copy, at) else { return false };
        let has_changed = Some(offset) != self.seen[at];
        match self.start {
            Start::Committed(_) if copy.keeps_tags => true,
            Start::Unrecorded if self.has_lost_commits => has_changed,
            // Any other offset may be left from an earlier stay, or from a copy that was deleted.
            Start::Missing | Start::AfterCopy | Start::Unrecorded => {
                let is_among_new_records = offset > self.next[at] && offset <= copy.logs[at].high;
                has_changed && is_among_new_records
            }
            // Without tags, a commit of the first unread offset may be a start offset.
            _ => has_changed && (copy.keeps_tags || offset != self.next[at]),
        }
    }

    /// Leaves out a start offset, if the brokers can tell it from the group's own commit. Some clients copy
    /// the tag into their own commits, so it counts only beside an offset that has not advanced.
    pub(super) fn own_offset(&self, copy: &CopyState, partition: usize) -> Option<i64> {
        let Commit { offset, tag } = copy.commits.get(partition)?.as_ref()?;
        let is_copied = |tag: &StartTag| tag.is_of_plain_group() && Some(offset) > self.next.get(partition);
        tag.as_ref().is_none_or(is_copied).then_some(*offset)
    }

    fn start_of_run(&self, copy: &CopyState) -> Start {
        let mut partitions = 0..copy.logs.len();
        let skips_nothing = |at| {
            copy.offset(at).is_some_and(|offset| (copy.logs[at].start..=self.next[at]).contains(&offset))
        };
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

    /// Returns whether an offset has a tag that some plain clients cannot read, such as that of a migration.
    fn has_other_tag(&self) -> bool {
        let mut tags = self.commits.iter().flatten().filter_map(|commit| commit.tag.as_ref());
        tags.any(|tag| *tag != StartTag::of_plain_group())
    }
}
