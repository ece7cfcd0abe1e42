//! Decides the offset at which a consumer starts a partition.
//!
//! [`StartQuery::decide`] serves group members, broadcast instances and standalone readers, at assignment and when
//! their offset goes out of range. When in doubt it chooses the log start: handling a record twice is better than
//! skipping it. [`unread_offsets`] tells an operator's tools which records follow from that decision.

mod rule;
mod unread;

use std::ops::Range;

pub use self::{rule::StartRule, unread::unread_offsets};
use crate::{
    consumer::commit_metadata::{
        ClusterHash, CommitContext, CommitMetadata, CommitOrigin, DoneSet, GroupStart, StartTag, TopicId,
    },
    metadata::ConsumeFrom,
};

/// The inputs of the decision for one partition.
#[derive(Debug, Clone)]
pub struct StartQuery<'a> {
    /// The partition's number.
    pub partition: i32,
    /// From the log start offset to the log end offset.
    pub log: Range<i64>,
    /// The topic's current id, if the broker has topic ids.
    pub topic_id: Option<TopicId>,
    /// The topic's cluster, if the broker has a cluster id.
    pub cluster: Option<ClusterHash>,
    /// The group's offset on this partition.
    pub committed: Option<ObservedCommit<'a>>,
    /// The start policy for a new group.
    pub consume_from: ConsumeFrom,
    /// The group's history on this topic and cluster.
    pub history: GroupHistory<'a>,
    /// The first offset at or after [`timestamp`](Self::timestamp); `None` if the log has no such record.
    pub timestamp_offset: Option<i64>,
}

/// A stored offset.
#[derive(Debug, Clone, Copy)]
pub struct ObservedCommit<'a> {
    /// The next offset to handle.
    pub offset: i64,
    /// The metadata committed with it.
    pub metadata: &'a str,
    /// The application passed it to `start_at`, where an offset beyond the log means the log end.
    pub is_explicit: bool,
}

/// A group's history on one topic and cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupHistory<'a> {
    /// The group has no offsets on the topic.
    New,
    /// The group's first assignment is known.
    Started(GroupStart),
    /// The group has offsets on the topic, but its first assignment is unknown.
    Established,
    /// The consumer comes from another cluster. Holds the offset of each partition from which records are new to the
    /// group, where known.
    Switched(&'a [i64]),
    /// The consumer has read an earlier topic of this name.
    TopicRecreated,
    /// A running migration has fixed the start offsets.
    Migrating(&'a StartRule),
}

/// The decision for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartOffset {
    /// The first offset to fetch.
    pub offset: i64,
    /// The committed offset if it is valid; `None` if `offset` must be committed.
    pub committed: Option<i64>,
    /// Offsets above `offset` that are already handled.
    pub done: DoneSet,
    /// The migration that fixed `offset`. Every commit of that offset carries it.
    pub tag: Option<StartTag>,
    /// The condition that the consumer must log and count.
    pub notice: Option<StartNotice>,
}

/// A start that passes over records or discards an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartNotice {
    /// `consumeFrom` or `start_at` passes over this many offsets of the log.
    PassedOver(u64),
    /// This many offsets were deleted before the group handled them.
    Deleted(u64),
    /// This offset is beyond the log end.
    BeyondLogEnd(i64),
    /// The group's offsets belong to a deleted topic of the same name.
    TopicRecreated,
}

impl StartOffset {
    /// A start at an offset that is not committed yet.
    pub fn uncommitted(offset: i64) -> Self {
        Self { offset, committed: None, done: DoneSet::default(), tag: None, notice: None }
    }
}

impl StartQuery<'_> {
    /// The query for a running consumer at `offset` that finds only `log` available.
    pub fn running(partition: i32, offset: i64, log: Range<i64>) -> Self {
        Self {
            partition,
            log,
            topic_id: None,
            cluster: None,
            committed: Some(ObservedCommit { offset, metadata: "", is_explicit: false }),
            consume_from: ConsumeFrom::Earliest,
            history: GroupHistory::Established,
            timestamp_offset: None,
        }
    }

    /// The timestamp that the caller must look up for [`timestamp_offset`](Self::timestamp_offset), if any.
    pub fn timestamp(&self) -> Option<i64> {
        match (self.history, self.consume_from) {
            _ if self.committed.is_some() => None,
            (GroupHistory::Started(start), _) if self.partition >= start.partitions => None,
            (GroupHistory::Started(start), ConsumeFrom::Latest) => Some(start.timestamp_ms),
            (GroupHistory::Started(start), ConsumeFrom::Timestamp(ms)) => Some(ms.min(start.timestamp_ms)),
            (GroupHistory::New, ConsumeFrom::Timestamp(ms)) => Some(ms),
            _ => None,
        }
    }

    /// Decides where the partition starts.
    pub fn decide(&self) -> StartOffset {
        let valid = self.committed.and_then(|commit| self.trusted(commit));
        let index = usize::try_from(self.partition).unwrap_or(usize::MAX);
        match (valid, self.history) {
            (_, GroupHistory::Migrating(rule)) => self.migrate(rule, index, valid),
            (Some(commit), GroupHistory::Switched(_) | GroupHistory::TopicRecreated) => self.resume(commit),
            (Some(commit), _) if commit.is_explicit && commit.offset > self.log.end => {
                self.skip_to(self.log.end)
            }
            (Some(commit), _) => self.resume(commit),
            (None, history) if self.committed.is_some() || history == GroupHistory::TopicRecreated => {
                self.reset(StartNotice::TopicRecreated)
            }
            (None, GroupHistory::Switched(arrival)) => self.within_log(
                arrival.get(index).copied().filter(|offset| *offset >= 0).unwrap_or(self.log.start),
            ),
            (None, GroupHistory::New) if self.consume_from == ConsumeFrom::Latest => {
                self.skip_to(self.log.end)
            }
            (None, _) if self.timestamp().is_some() => {
                self.skip_to(self.timestamp_offset.unwrap_or(self.log.end))
            }
            (None, _) => StartOffset::uncommitted(self.log.start),
        }
    }

    /// Returns as much of a commit as applies to this log.
    fn trusted<'a>(&self, commit: ObservedCommit<'a>) -> Option<ObservedCommit<'a>> {
        match CommitContext::decode(commit.offset, commit.metadata).origin(self.topic_id, self.cluster) {
            CommitOrigin::ThisTopic => Some(commit),
            CommitOrigin::DeletedTopic => None,
            // It says nothing about the records that producers have sent here since the cutover.
            CommitOrigin::OtherCluster if matches!(self.history, GroupHistory::Migrating(_)) => None,
            // The tool has translated only the offset. The done offsets above it may be other records here.
            CommitOrigin::OtherCluster => Some(ObservedCommit { metadata: "", ..commit }),
        }
    }

    fn migrate(&self, rule: &StartRule, index: usize, commit: Option<ObservedCommit<'_>>) -> StartOffset {
        let commit = commit.filter(|commit| !commit.progress().start.is_some_and(|tag| rule.voids(&tag)));
        let start = self.within_log(rule.position(index, commit.map(|commit| (commit.offset, None))));
        match commit.filter(|commit| commit.offset == start.offset) {
            Some(commit) => self.resume(commit),
            None => StartOffset { tag: Some(rule.tag.clone()), ..start },
        }
    }

    fn resume(&self, commit: ObservedCommit<'_>) -> StartOffset {
        let start = self.within_log(commit.offset);
        if start.offset != commit.offset {
            return start;
        }
        let CommitMetadata { start: tag, done } = commit.progress();
        // A handled offset beyond the log end means that the log was truncated and its offsets may have been reused.
        let done = if done.end().is_none_or(|end| end <= self.log.end) { done } else { DoneSet::default() };
        StartOffset { committed: Some(commit.offset), done, tag, ..start }
    }

    fn within_log(&self, offset: i64) -> StartOffset {
        let offset = offset.max(0);
        if offset < self.log.start {
            self.reset(StartNotice::Deleted(self.log.start.abs_diff(offset)))
        } else if offset > self.log.end {
            self.reset(StartNotice::BeyondLogEnd(offset))
        } else {
            StartOffset::uncommitted(offset)
        }
    }

    fn reset(&self, notice: StartNotice) -> StartOffset {
        StartOffset { notice: Some(notice), ..StartOffset::uncommitted(self.log.start) }
    }

    /// `offset` may be beyond `log.end`, which was read earlier.
    fn skip_to(&self, offset: i64) -> StartOffset {
        let notice =
            (offset > self.log.start).then(|| StartNotice::PassedOver(offset.abs_diff(self.log.start)));
        StartOffset { notice, ..StartOffset::uncommitted(offset.max(self.log.start)) }
    }
}

impl ObservedCommit<'_> {
    fn progress(&self) -> CommitMetadata {
        CommitMetadata::decode(self.offset, self.metadata).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
