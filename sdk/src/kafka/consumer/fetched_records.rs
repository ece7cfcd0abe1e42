//! The records of one partition that have been fetched and not yet polled.
//!
//! They are copied out of librdkafka on arrival. There, their size is unknown, each keeps its whole response
//! in memory, and every pause and rebalance discards them.

use std::collections::VecDeque;

use zms_core::consumer::prefetch::Fetched;

use super::records::next_records;
use crate::{
    engine::{Record, Records},
    kafka::ffi::MessageRef,
};

/// The size of a record batch's header on the wire.
const BATCH_HEADER: usize = 61;

#[derive(Default)]
pub(super) struct FetchedRecords {
    chunks: VecDeque<Records>,
    /// How many records of the first chunk have been polled.
    polled: usize,
    /// The next offset to fetch, or `None` while only librdkafka knows it.
    next: Option<i64>,
    /// The address at which the last record ended in librdkafka's memory.
    last_end: usize,
}

impl FetchedRecords {
    pub(super) fn starting_at(next: Option<i64>) -> Self {
        Self { next, ..Self::default() }
    }

    pub(super) fn next_offset(&self) -> Option<i64> {
        self.next
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    #[cfg(all(test, feature = "testing"))]
    pub(super) fn len(&self) -> usize {
        self.chunks.iter().map(Records::len).sum::<usize>() - self.polled
    }

    /// Copies `messages`, none of which is an error.
    pub(super) fn append(&mut self, messages: &[MessageRef<'_>]) -> Fetched {
        let mut fetched = Fetched::default();
        while let Some(chunk) = next_records(&mut messages[fetched.records..].iter().copied()) {
            let copies = chunk.iter().zip(&messages[fetched.records..]);
            let batches = copies.filter(|(copy, message)| self.begins_batch(**message, copy)).count();
            fetched += Fetched { bytes: chunk.footprint(), records: chunk.len(), batches };
            self.next = Some(chunk.offset(chunk.len() - 1) + 1);
            self.chunks.push_back(chunk);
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
        while let Some(chunk) = self.chunks.pop_front() {
            let rest = self.polled..chunk.len();
            if rest.len() > *left {
                if may_split && freed == 0 {
                    self.polled += *left;
                    into.push(chunk.copy_of(rest.start..self.polled));
                }
                self.chunks.push_front(chunk);
                *left = 0;
                break;
            }
            *left -= rest.len();
            freed += chunk.footprint();
            self.polled = 0;
            into.push(if rest.start == 0 { chunk } else { chunk.copy_of(rest) });
        }
        freed
    }

    /// Drops the newest records until at most `keep` bytes remain. Returns the bytes that this frees.
    pub(super) fn truncate(&mut self, keep: usize) -> usize {
        let excess = self.chunks.iter().map(Records::footprint).sum::<usize>().saturating_sub(keep);
        let mut freed = 0;
        while freed < excess
            && let Some(chunk) = self.chunks.pop_back()
        {
            let first = if self.chunks.is_empty() { std::mem::take(&mut self.polled) } else { 0 };
            self.next = Some(chunk.offset(first));
            freed += chunk.footprint();
        }
        freed
    }
}
