//! Tracks which messages of a partition are done, and derives the offset that is safe to commit.

use std::{collections::VecDeque, ops::Range};

use crate::consumer::{
    backpressure::Load,
    commit_metadata::{CommitMetadata, DoneSet, StartTag},
};

/// Identifies one assignment of one partition. Epochs are never reused, so work from an earlier assignment of the same
/// partition can be told apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

/// Tracks the messages of one partition assignment, which may complete out of order.
///
/// The *position* is the committable offset: every message delivered below it is done. It is not Kafka's fetch
/// position, which is [`next`](Self::next). Done offsets above the position are committed as [`CommitMetadata`], so the
/// next owner can skip them.
///
/// ```text
///   done  done | unfinished  done  done  unfinished |
///   ───────────┼────────────── window ──────────────┼──▶ offsets
///           position                               next
/// ```
///
/// Pass each fetched message to [`deliver`](Self::deliver), and to [`complete`](Self::complete) once it is done. To
/// commit, send the result of [`due`](Self::due) and [`acknowledge`](Self::acknowledge) it when the broker has. On
/// revocation, call [`stop`](Self::stop), wait for running handlers, commit, and [`close`](Self::close).
///
/// Counting handler calls with [`begin`](Self::begin), [`abandon`](Self::abandon) and [`running`](Self::running) is
/// optional and does not affect offsets. The SDK counts them outside the tracker.
///
/// The position follows the sequence of delivered messages rather than consecutive offsets, because compaction and
/// transactions leave gaps in a log.
///
/// Delivery and completion take constant amortized time, and allocate only when the window reaches a new peak size.
#[derive(Debug)]
pub struct Tracker {
    epoch: Epoch,
    /// The messages delivered at or above `position`, in offset order. The first is always unfinished.
    window: VecDeque<TrackedMessage>,
    /// The committable offset.
    position: i64,
    /// The offset after the last delivered message.
    next: i64,
    done_in_window: usize,
    unfinished_bytes: usize,
    /// The optional count of handler calls; see [`begin`](Self::begin).
    running: usize,
    resumed: ResumedOffsets,
    /// The start offset and the migration that fixed it, if any.
    tagged_start: Option<(i64, StartTag)>,
    /// The number of completions, used to detect progress since the last commit.
    completions: u64,
    committed: LastCommit,
    stage: Stage,
}

// There is one per message in the window, so it is kept to 24 bytes.
#[derive(Debug)]
struct TrackedMessage {
    offset: i64,
    delivered_at: u64,
    bytes: u32,
    done: bool,
}

/// Offsets that the previous owner completed above its committed offset.
#[derive(Debug, Default)]
struct ResumedOffsets {
    done: DoneSet,
    /// The index of the first range that delivery has not passed.
    cursor: usize,
}

#[derive(Debug)]
struct LastCommit {
    position: Option<i64>,
    metadata: String,
    completions: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd)]
enum Stage {
    Active,
    Stopped,
    Closed,
}

/// The result of [`Tracker::deliver`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivered {
    /// The message must be handled.
    Accepted,
    /// A previous owner has handled the message. Skip it.
    AlreadyDone,
    /// The tracker is stopped. Drop the message; the next owner will fetch it.
    Stopped,
    /// The offset is not above the last one delivered, because the log was replaced or the consumer moved back. The
    /// partition needs a new tracker.
    Backwards,
}

/// The result of [`Tracker::complete`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Completed {
    /// The message is now done.
    Counted,
    /// Ignored, because the tracker is closed.
    Late,
    /// Ignored, because no unfinished message has this offset.
    Unknown,
}

/// The unfinished message with the lowest offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Oldest {
    /// The message's offset.
    pub offset: i64,
    /// The time given to [`Tracker::deliver`].
    pub delivered_at: u64,
}

/// An offset and its metadata, ready to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetCommit {
    /// Every message delivered below this offset is done.
    pub offset: i64,
    /// The encoded [`CommitMetadata`], or an empty string if there is none.
    pub metadata: String,
    completions: u64,
}

impl Tracker {
    /// Creates a tracker that starts at `start`. `committed` is the group's committed offset, if it has one.
    pub fn new(epoch: Epoch, start: i64, committed: Option<i64>) -> Self {
        Self {
            epoch,
            window: VecDeque::new(),
            position: start,
            next: start,
            done_in_window: 0,
            unfinished_bytes: 0,
            running: 0,
            resumed: ResumedOffsets::default(),
            tagged_start: None,
            completions: 0,
            committed: LastCommit { position: committed, metadata: String::new(), completions: 0 },
            stage: Stage::Active,
        }
    }

    /// Sets the offsets that a previous owner has completed. Call it before the first delivery.
    pub fn resume(&mut self, done: DoneSet) {
        self.resumed = ResumedOffsets { done, cursor: 0 };
    }

    /// Tags commits of the start offset with the migration that fixed it. Call it before the first delivery.
    pub fn set_start_tag(&mut self, tag: StartTag) {
        self.tagged_start = Some((self.position, tag));
    }

    /// Records a fetched message. `now` can be in any unit, and is returned by [`oldest`](Self::oldest).
    pub fn deliver(&mut self, offset: i64, bytes: usize, now: u64) -> Delivered {
        if self.stage != Stage::Active {
            return Delivered::Stopped;
        }
        if offset < self.next {
            return Delivered::Backwards;
        }
        self.next = offset.saturating_add(1);
        if self.resumed.contains(offset) {
            self.deliver_done(offset, now);
            return Delivered::AlreadyDone;
        }
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.unfinished_bytes += bytes as usize;
        self.window.push_back(TrackedMessage { offset, delivered_at: now, bytes, done: false });
        Delivered::Accepted
    }

    /// Optionally counts a handler call as running. Returns `false` if the tracker is stopped and the call must be skipped.
    #[must_use]
    pub fn begin(&mut self) -> bool {
        // Adding the comparison's result as a number is miscompiled in release builds: rust-lang/rust#158206.
        if self.is_stopped() {
            return false;
        }
        self.running += 1;
        true
    }

    /// Ends a call that [`begin`](Self::begin) counted, without completing a message.
    pub fn abandon(&mut self) {
        self.running = self.running.saturating_sub(1);
    }

    /// Marks a message as done. Also ends its handler call, if [`begin`](Self::begin) counted one.
    pub fn complete(&mut self, offset: i64) -> Completed {
        self.running = self.running.saturating_sub(1);
        if self.stage == Stage::Closed {
            return Completed::Late;
        }
        match self.index_of(offset) {
            Some(index) if !self.window[index].done => self.mark_done(index),
            _ => return Completed::Unknown,
        }
        Completed::Counted
    }

    /// Rejects new deliveries and handler calls. Running calls can still complete.
    pub fn stop(&mut self) {
        self.stage = if self.stage == Stage::Closed { Stage::Closed } else { Stage::Stopped };
    }

    /// Ignores all later completions. No commit is due afterwards.
    pub fn close(&mut self) {
        self.stage = Stage::Closed;
    }

    /// Records that every message below `end` has been delivered. The position advances over the gap, up to the first
    /// unfinished message.
    pub fn advance_to(&mut self, end: i64) {
        if self.stage == Stage::Active {
            let first_unfinished = self.window.front().map_or(end, |message| message.offset.min(end));
            self.position = self.position.max(first_unfinished);
            self.next = self.next.max(end);
        }
    }

    /// Records that the broker has acknowledged `commit`. An outdated acknowledgement is ignored.
    pub fn acknowledge(&mut self, commit: OffsetCommit) {
        let OffsetCommit { offset, metadata, completions } = commit;
        if Some(offset) >= self.committed.position && completions >= self.committed.completions {
            self.committed = LastCommit { position: Some(offset), metadata, completions };
        }
    }

    /// Returns a commit if the position has advanced, or if more offsets above it are done.
    ///
    /// The metadata is at most `limit` bytes long. Building it takes time linear in the window size.
    pub fn due(&self, limit: usize) -> Option<OffsetCommit> {
        let committed = &self.committed;
        let has_advanced = Some(self.position) > committed.position;
        let has_completions =
            Some(self.position) == committed.position && self.completions > committed.completions;
        if !has_advanced && !has_completions {
            return None;
        }
        self.current_commit(limit).filter(|commit| has_advanced || commit.metadata != committed.metadata)
    }

    /// Like [`due`](Self::due), even if the broker already has the commit. Repeating it keeps the offset from expiring.
    pub fn current_commit(&self, limit: usize) -> Option<OffsetCommit> {
        (self.stage != Stage::Closed).then(|| OffsetCommit {
            offset: self.position,
            metadata: self.metadata(limit),
            completions: self.completions,
        })
    }

    /// Returns the assignment's epoch.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the committable offset: every message delivered below it is done.
    pub fn position(&self) -> i64 {
        self.position
    }

    /// Returns the offset after the last delivered message.
    pub fn next(&self) -> i64 {
        self.next
    }

    /// Returns the last acknowledged offset.
    pub fn committed(&self) -> Option<i64> {
        self.committed.position
    }

    /// Returns the number of calls that [`begin`](Self::begin) counted and that have not ended.
    pub fn running(&self) -> usize {
        self.running
    }

    /// Whether [`stop`](Self::stop) or [`close`](Self::close) was called.
    pub fn is_stopped(&self) -> bool {
        self.stage != Stage::Active
    }

    /// Whether [`close`](Self::close) was called.
    pub fn is_closed(&self) -> bool {
        self.stage == Stage::Closed
    }

    /// Returns the number and size of the unfinished messages.
    pub fn load(&self) -> Load {
        Load { messages: self.window.len() - self.done_in_window, bytes: self.unfinished_bytes }
    }

    /// Returns the size of the window, which includes done messages that follow an unfinished one.
    pub fn window_len(&self) -> usize {
        self.window.len()
    }

    /// The unfinished message with the lowest offset.
    pub fn oldest(&self) -> Option<Oldest> {
        let message = self.window.front()?;
        Some(Oldest { offset: message.offset, delivered_at: message.delivered_at })
    }

    /// Returns the done offsets above the position. A gap in the log between two done messages counts as done.
    pub fn done_ahead(&self) -> DoneSet {
        let mut done = DoneSet::default();
        let mut from = None;
        for message in &self.window {
            if message.done {
                done.push(from.unwrap_or(message.offset)..message.end());
            }
            from = message.done.then_some(message.end());
        }
        self.resumed.remaining(self.next).for_each(|range| done.push(range));
        done
    }

    fn metadata(&self, limit: usize) -> String {
        let start = self.tagged_start.as_ref().filter(|(start, _)| *start == self.position);
        if start.is_none() && self.done_in_window == 0 && self.resumed.is_exhausted() {
            return String::new();
        }
        let start = start.map(|(_, tag)| tag.clone());
        CommitMetadata { start, done: self.done_ahead() }.encode(self.position, limit)
    }

    fn deliver_done(&mut self, offset: i64, now: u64) {
        if self.window.is_empty() {
            self.position = self.next;
        } else {
            self.done_in_window += 1;
            self.window.push_back(TrackedMessage { offset, delivered_at: now, bytes: 0, done: true });
        }
    }

    /// Finds a message in the window. Without gaps, its index is its distance from the first offset. Each missing
    /// offset lowers the index by at most one, which bounds the binary search.
    fn index_of(&self, offset: i64) -> Option<usize> {
        let (first, last) = (self.window.front()?.offset, self.window.back()?.offset);
        if !(first..=last).contains(&offset) {
            return None;
        }
        let newest = self.window.len() - 1;
        let distance = usize::try_from(offset - first).unwrap_or(usize::MAX);
        let missing = usize::try_from(last - first).unwrap_or(usize::MAX).saturating_sub(newest);
        let (mut low, mut high) = (distance.saturating_sub(missing), distance.min(newest));
        while low < high {
            let middle = low.midpoint(high);
            if self.window[middle].offset < offset {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        (self.window[low].offset == offset).then_some(low)
    }

    fn mark_done(&mut self, index: usize) {
        self.completions += 1;
        let message = &mut self.window[index];
        message.done = true;
        self.unfinished_bytes -= message.bytes as usize;
        self.done_in_window += 1;
        if index > 0 {
            return;
        }
        while let Some(message) = self.window.front().filter(|message| message.done) {
            self.position = message.end();
            self.done_in_window -= 1;
            self.window.pop_front();
        }
    }
}

impl TrackedMessage {
    fn end(&self) -> i64 {
        self.offset.saturating_add(1)
    }
}

impl ResumedOffsets {
    /// Returns `true` if `offset` is done. Offsets must be passed in ascending order.
    fn contains(&mut self, offset: i64) -> bool {
        let ranges = self.done.ranges();
        while ranges.get(self.cursor).is_some_and(|range| range.end <= offset) {
            self.cursor += 1;
        }
        ranges.get(self.cursor).is_some_and(|range| range.start <= offset)
    }

    fn is_exhausted(&self) -> bool {
        self.cursor == self.done.ranges().len()
    }

    /// Returns the done ranges from `next` on.
    fn remaining(&self, next: i64) -> impl Iterator<Item = Range<i64>> {
        self.done.ranges()[self.cursor..].iter().map(move |range| range.start.max(next)..range.end)
    }
}

#[cfg(test)]
mod tests;
