//! Keeps the leader epoch with a position, so that a truncation is noticed by whichever client continues.
//!
//! librdkafka validates its position when a leader changes, but not a position that it is given. A client
//! that takes over therefore compares the epoch of its first record with that of the position. If they are
//! equal, one leader has written both, and the log cannot have changed in between. Only otherwise does the
//! member ask the leader where the position's epoch ends.

use std::time::Instant;

use crate::kafka::ffi::MessageRef;

/// A commit lags behind the polled records by at most the buffer, which seldom spans two leaders.
const MAX_EPOCHS: usize = 16;

/// The next offset to fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: i64,
    /// The epoch of the record before the offset or at it. It is unknown after a seek to unread records, and
    /// on brokers before Kafka 2.1.
    pub(super) epoch: Option<i32>,
}

impl Position {
    /// Returns `false` if the log may have been truncated below this position.
    pub(super) fn is_continued_by(self, first: MessageRef<'_>) -> bool {
        first.offset() >= self.offset && self.epoch.is_none_or(|epoch| first.leader_epoch() == Some(epoch))
    }
}

/// Whether the member's next record continues a partition's position.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Continuity {
    /// The member has been given the position, and has not received a record since.
    #[default]
    Unchecked,
    /// Its first record did not match. Its records are dropped until it validates the position.
    Doubted,
    /// It has asked the leader at this time, and continues wherever the answer leads.
    Validating(Instant),
    /// It has fetched without a break, so librdkafka notices a truncation by itself.
    Proven,
}

/// The epochs of the records that have been polled, for commits and seeks.
#[derive(Debug, Default)]
pub(super) struct EpochHistory {
    /// The first offset of each epoch, in ascending order.
    starts: Vec<(i64, i32)>,
    /// The offset after the last one that is covered.
    end: i64,
}

impl EpochHistory {
    /// Creates the history that a commit has stored.
    pub(super) fn of_commit(offset: i64, epoch: i32) -> Self {
        Self { starts: vec![(offset - 1, epoch)], end: offset }
    }

    /// Adds the records `first..end`. They replace any at these offsets, as after a truncation.
    pub(super) fn record(&mut self, first: i64, end: i64, epoch: Option<i32>) {
        let Some(epoch) = epoch else { return self.starts.clear() };
        self.starts.retain(|(start, _)| *start < first);
        if self.starts.last().is_none_or(|(_, last)| *last != epoch) {
            if self.starts.len() == MAX_EPOCHS {
                self.starts.remove(0);
            }
            self.starts.push((first, epoch));
        }
        self.end = end;
    }

    /// Covers the offsets up to `end`, which hold no record.
    pub(super) fn extend_to(&mut self, end: i64) {
        self.end = self.end.max(end);
    }

    /// Returns the epoch of the last record before `offset`.
    pub(super) fn epoch_before(&self, offset: i64) -> Option<i32> {
        let last = self.starts.iter().rfind(|(start, _)| *start < offset);
        last.filter(|_| offset <= self.end).map(|(_, epoch)| *epoch)
    }

    /// Forgets the records from `offset` on, and returns the position there. A seek over unread records
    /// forgets all, because a validation with an earlier epoch could undo that seek.
    pub(super) fn seek(&mut self, offset: i64) -> Position {
        let epoch = self.epoch_before(offset);
        self.starts.retain(|(start, _)| epoch.is_some() && *start < offset);
        self.end = offset;
        Position { offset, epoch }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs_before<const N: usize>(history: &EpochHistory, offsets: [i64; N]) -> [Option<i32>; N] {
        offsets.map(|offset| history.epoch_before(offset))
    }

    #[test]
    fn a_position_has_the_epoch_of_the_record_before_it() {
        let mut history = EpochHistory::of_commit(10, 3);
        history.record(10, 20, Some(4));
        assert_eq!(epochs_before(&history, [9, 10, 11, 20, 21]), [None, Some(3), Some(4), Some(4), None]);
        history.extend_to(21);
        assert_eq!(history.epoch_before(21), Some(4));
    }

    #[test]
    fn the_records_after_a_truncation_replace_the_lost_ones() {
        let mut history = EpochHistory::default();
        history.record(0, 50, Some(1));
        history.record(50, 90, Some(2));
        history.record(30, 40, Some(3));
        assert_eq!(epochs_before(&history, [30, 40, 60]), [Some(1), Some(3), None]);
    }

    #[test]
    fn only_a_seek_among_the_polled_records_keeps_an_epoch() {
        let mut history = EpochHistory::default();
        history.record(0, 50, Some(1));
        assert_eq!(history.seek(20).epoch, Some(1));
        assert_eq!(history.seek(21).epoch, None);
        assert_eq!(history.epoch_before(21), None);
    }
}
