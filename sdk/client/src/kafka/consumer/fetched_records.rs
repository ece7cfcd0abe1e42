//! The records of one partition that have been fetched and not yet polled.
//!
//! They are copied out of librdkafka on arrival. There, their size is unknown, each keeps its whole response
//! in memory, and every pause and rebalance discards them.

use std::collections::VecDeque;

use zms_core::consumer::prefetch::Fetched;

use super::{
    leader_epoch::{EpochHistory, Position},
    records::next_records,
};
use crate::{
    engine::{Record, Records},
    kafka::ffi::MessageRef,
};

/// The size of a record batch's header on the wire.
const BATCH_HEADER: usize = 61;

#[derive(Default)]
pub(super) struct FetchedRecords {
    /// The records of a chunk have one leader epoch.
    chunks: VecDeque<(Records, Option<i32>)>,
    /// How many records of the first chunk have been polled.
    polled: usize,
    /// `None` while only librdkafka knows it.
    next: Option<Position>,
    /// The epochs of the records that have been polled.
    pub(super) epochs: EpochHistory,
    /// The address at which the last record ended in librdkafka's memory.
    last_end: usize,
}

impl FetchedRecords {
    /// Drops all records, and continues at `offset`.
    pub(super) fn restart(&mut self, offset: Option<i64>) {
        let mut epochs = offset.map_or_default(|_| std::mem::take(&mut self.epochs));
        *self = Self { next: offset.map(|offset| epochs.seek(offset)), epochs, ..Self::default() };
    }

    pub(super) fn position(&self) -> Option<Position> {
        self.next
    }

    pub(super) fn next_offset(&self) -> Option<i64> {
        self.next.map(|next| next.offset)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    #[cfg(all(test, feature = "testing"))]
    pub(super) fn len(&self) -> usize {
        self.chunks.iter().map(|(chunk, _)| chunk.len()).sum::<usize>() - self.polled
    }

    /// Copies `messages`, none of which is an error.
    pub(super) fn append(&mut self, messages: &[MessageRef<'_>]) -> Fetched {
        // Nearly every run has one epoch, which two calls show.
        if messages.first().map(|it| it.leader_epoch()) == messages.last().map(|it| it.leader_epoch()) {
            return self.append_of_one_epoch(messages);
        }
        let mut fetched = Fetched::default();
        for run in messages.chunk_by(|one, next| one.leader_epoch() == next.leader_epoch()) {
            fetched += self.append_of_one_epoch(run);
        }
        fetched
    }

    fn append_of_one_epoch(&mut self, messages: &[MessageRef<'_>]) -> Fetched {
        let epoch = messages.first().and_then(|first| first.leader_epoch());
        let mut fetched = Fetched::default();
        while let Some(chunk) = next_records(&mut messages[fetched.records..].iter().copied()) {
            let copies = chunk.iter().zip(&messages[fetched.records..]);
            let batches = copies.filter(|(copy, message)| self.begins_batch(**message, copy)).count();
            fetched += Fetched { bytes: chunk.footprint(), records: chunk.len(), batches };
            self.next = Some(Position { offset: chunk.offset(chunk.len() - 1) + 1, epoch });
            self.chunks.push_back((chunk, epoch));
        }
        fetched
    }

    /// librdkafka does not say where a batch begins, but the records of one batch follow each other in its
    /// memory. A wrong result only leads to a less suitable fetch size.
    fn begins_batch(&mut self, message: MessageRef<'_>, copy: &Record<'_>) -> bool {
        let Some(first) = message.key().or(message.payload()).filter(|it| !it.is_empty()) else {
            return false;
        };
        let start = first.as_ptr().addr();
        // Each header has two lengths of at least one byte.
        let end = start + copy.size() + 2 * copy.headers.len();
        start.wrapping_sub(std::mem::replace(&mut self.last_end, end)) >= BATCH_HEADER
    }

    /// Moves up to `left` records to `into`, and subtracts their number. Returns the bytes that this frees.
    ///
    /// Splitting a chunk costs a copy, so it is done only if `may_split` and no whole chunk fits.
    pub(super) fn take(&mut self, left: &mut usize, may_split: bool, into: &mut Vec<Records>) -> usize {
        let mut freed = 0;
        while let Some((chunk, epoch)) = self.chunks.pop_front() {
            let rest = self.polled..chunk.len();
            if rest.len() > *left {
                if may_split && freed == 0 {
                    self.polled += *left;
                    self.hand_out(chunk.copy_of(rest.start..self.polled), epoch, into);
                }
                self.chunks.push_front((chunk, epoch));
                *left = 0;
                break;
            }
            *left -= rest.len();
            freed += chunk.footprint();
            self.polled = 0;
            self.hand_out(if rest.start == 0 { chunk } else { chunk.copy_of(rest) }, epoch, into);
        }
        freed
    }

    /// The history changes only now, because a commit may lie among records that a later fetch has replaced.
    fn hand_out(&mut self, records: Records, epoch: Option<i32>, into: &mut Vec<Records>) {
        if let Some(last) = records.len().checked_sub(1) {
            self.epochs.record(records.offset(0), records.offset(last) + 1, epoch);
            into.push(records);
        }
    }

    pub(super) fn first_chunk_size(&self) -> usize {
        self.chunks.front().map_or(0, |(chunk, _)| chunk.footprint())
    }

    /// Drops the newest records until at most `keep` bytes remain. Returns the bytes that this frees.
    pub(super) fn truncate(&mut self, keep: usize) -> usize {
        let excess =
            self.chunks.iter().map(|(chunk, _)| chunk.footprint()).sum::<usize>().saturating_sub(keep);
        let mut freed = 0;
        while freed < excess
            && let Some((chunk, epoch)) = self.chunks.pop_back()
        {
            let first = if self.chunks.is_empty() { std::mem::take(&mut self.polled) } else { 0 };
            self.next = Some(Position { offset: chunk.offset(first), epoch });
            freed += chunk.footprint();
        }
        freed
    }
}
