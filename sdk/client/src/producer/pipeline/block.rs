//! Blocks, the unit in which records pass the gate and go to a client.
//!
//! A block has one permit, one reference to the route and one timestamp for all of its records. It belongs to one topic, so
//! a stuck record pins no other topic's memory.

use std::mem;

use tokio::time::Instant;

use super::{
    record::{Attempt, PendingRecord, SendContext},
    reply::{Caller, Callers, Respond},
};
use crate::{
    engine::{BlockRecords, PackedRecords},
    message::MessageRef,
    producer::buffer::{BLOCK_OVERHEAD, BufferPermit, PackedFootprint},
};

/// A block that small records are being copied into.
pub(super) struct OpenBlock {
    records: PackedRecords,
    /// `None` until the first record decides the callers' type.
    callers: Option<Callers>,
    pub(super) permit: BufferPermit,
    /// The part of the permit that the records need.
    used: usize,
    /// The part of `used` that is released record by record.
    until_report: usize,
    /// The expected number of records.
    capacity: usize,
    /// The length of the largest record that may be packed.
    pub(super) max_length: usize,
    opened_at: Instant,
}

impl OpenBlock {
    /// Opens a block in `memory`, for records like `first`.
    pub(super) fn new(
        permit: BufferPermit,
        memory: Vec<u8>,
        first: PackedFootprint,
        max_length: usize,
    ) -> Self {
        let capacity = (memory.capacity() / first.length.max(1)).min(BlockRecords::MAX);
        Self {
            records: PackedRecords::new(memory, capacity),
            callers: None,
            permit,
            used: BLOCK_OVERHEAD,
            until_report: 0,
            capacity,
            max_length,
            opened_at: Instant::now(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns whether the block's memory has space for a record.
    #[inline]
    pub(super) fn fits(&self, record: PackedFootprint) -> bool {
        let free = self.records.bytes.capacity() - self.records.bytes.len();
        self.len() < BlockRecords::MAX && record.length <= free.min(self.max_length)
    }

    /// Returns whether the permit covers one more record.
    #[inline]
    pub(super) fn covers(&self, record: PackedFootprint) -> bool {
        self.used + record.total() <= self.permit.bytes()
    }

    #[inline]
    pub(super) fn push<R: Respond>(
        &mut self,
        message: &MessageRef<'_>,
        footprint: PackedFootprint,
        caller: Caller<R>,
    ) {
        let callers = self.callers.get_or_insert_with(|| Callers::with_capacity::<R>(self.capacity));
        callers.push(caller, self.records.len());
        self.records.push(message);
        self.used += footprint.total();
        self.until_report += footprint.until_report;
    }

    /// Ends the block, and releases the memory that it does not need. Returns `None` if it is empty.
    pub(super) fn close(self) -> Option<Block> {
        let Self { mut records, callers, mut permit, mut used, until_report, opened_at, .. } = self;
        let unused = records.bytes.capacity() - records.bytes.len();
        if unused > records.bytes.len() / 2 || used + unused > permit.bytes() {
            let exact = records.bytes.clone();
            permit.recycle(mem::replace(&mut records.bytes, exact));
        } else {
            used += unused;
        }
        let mut callers = callers?;
        callers.shrink();
        records.shrink_entries();
        let (count, permit) = (records.len(), permit.split(used));
        let sends = BlockSends {
            callers,
            count,
            permit,
            share: until_report / count,
            attempt: Attempt::at(opened_at),
        };
        Some(Block { records: BlockRecords::Packed(records), sends })
    }
}

/// Records that are ready to be sent.
pub(super) struct Block {
    pub(super) records: BlockRecords,
    pub(super) sends: BlockSends,
}

impl From<PendingRecord> for Block {
    fn from(record: PendingRecord) -> Self {
        let SendContext { permit, caller, attempt } = record.context;
        let sends = BlockSends { callers: Callers::One(Some(caller)), count: 1, permit, share: 0, attempt };
        Self { records: BlockRecords::One(record.message), sends }
    }
}

impl Block {
    /// Splits the block into separate records, which can be held.
    pub(super) fn into_records(mut self) -> Vec<PendingRecord> {
        (0..self.records.len()).filter_map(|index| self.sends.take_record(&self.records, index)).collect()
    }
}

/// The state of a block's sends that have no result yet.
pub(super) struct BlockSends {
    callers: Callers,
    /// The number of callers.
    pub(super) count: usize,
    pub(super) permit: BufferPermit,
    /// The bytes that each record releases. The last one releases the rest.
    share: usize,
    pub(super) attempt: Attempt,
}

impl BlockSends {
    /// Takes a record out of the block. Returns `None` if it has been taken before.
    pub(super) fn take_record(&mut self, records: &BlockRecords, index: usize) -> Option<PendingRecord> {
        let mut record = self.copy_record(records, index)?;
        record.context.permit = self.take_permit(1, record.message.size());
        Some(record)
    }

    /// Like [`take_record`](Self::take_record), but leaves the record's memory with the block.
    pub(super) fn copy_record(&mut self, records: &BlockRecords, index: usize) -> Option<PendingRecord> {
        let caller = self.callers.take(index)?;
        let attempt = Attempt { sequence: self.attempt.sequence + index as u64, ..self.attempt.clone() };
        Some(PendingRecord::new(
            records.message(index),
            SendContext { permit: self.permit.split(0), caller, attempt },
        ))
    }

    /// Takes the callers of `indices` and their memory. Also returns how many of them were still there.
    pub(super) fn take_callers(
        &mut self,
        indices: &mut dyn ExactSizeIterator<Item = usize>,
    ) -> (Callers, usize, BufferPermit) {
        let (callers, count) = self.callers.take_all(indices);
        (callers, count, self.take_permit(count, 0))
    }

    fn take_permit(&mut self, count: usize, extra: usize) -> BufferPermit {
        self.count -= count;
        self.permit.split(if self.count == 0 { usize::MAX } else { self.share * count + extra })
    }
}
