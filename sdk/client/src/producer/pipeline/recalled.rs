//! Blocks that were recalled from a client and wait to be sent again.
//!
//! The old client keeps a block until it has reported its records, so the block keeps its whole charge. A
//! record is copied out only when it is about to be sent, and is charged a second time then. If the buffer
//! has no room for that, the charge goes to a small reserve, which its acknowledgement frees for the next.

use std::{collections::VecDeque, sync::Arc, time::Instant};

use zms_core::{
    metadata::name::ClusterName,
    producer::pool::{Percent, Shares},
};

use super::{
    delivery::InFlightBlock,
    record::{Attempt, PendingRecord, PreviousAttempt},
};
use crate::{
    engine::{EngineError, FailureKind, RecordBlock},
    producer::buffer::{BufferPermit, BufferPool, TopicQuota, footprint_of},
};

/// The reserve is this part of the buffer, within the bounds below.
const RESERVE_DIVISOR: usize = 32;
const MIN_RESERVE: usize = 64 << 10;
const MAX_RESERVE: usize = 2 << 20;
/// The memory of a record's [`PreviousAttempt`].
const ATTEMPT_OVERHEAD: usize = 160;

/// The memory for resent records that do not fit into the buffer.
pub(super) struct ResendReserve {
    quota: TopicQuota,
    size: usize,
}

impl ResendReserve {
    pub(super) fn new(buffer: usize) -> Self {
        let size = (buffer / RESERVE_DIVISOR).clamp(MIN_RESERVE, MAX_RESERVE);
        let all = Percent::new(100).expect("100 is a percentage");
        let shares = Shares { topic_cap: all, cluster_floor: all, cluster_ceiling: all };
        Self { quota: TopicQuota::open(&Arc::new(BufferPool::new(size, size, shares))), size }
    }

    /// Charges a resent record to its topic or else to the reserve. A record that exceeds the reserve takes
    /// all of it.
    pub(super) fn charge(&self, topic: &TopicQuota, bytes: usize) -> Option<BufferPermit> {
        topic.try_acquire(bytes).or_else(|_| self.quota.try_acquire(bytes.min(self.size))).ok()
    }

    /// Waits until half of the reserve is free, or until `deadline`.
    pub(super) async fn await_room(&self, deadline: tokio::time::Instant) {
        drop(self.quota.acquire(self.size / 2, || deadline).await);
    }
}

/// A block whose sends have no result yet. It is small, because every message may be a block.
pub(super) struct RecalledBlock {
    block: Arc<InFlightBlock>,
    /// The cluster that may have stored the records.
    cluster: ClusterName,
    /// The position of the first record among those of its topic.
    sequence: u64,
    deadline: Instant,
    /// The index of the first record that has not been taken.
    next: usize,
}

impl RecalledBlock {
    pub(super) fn new(
        block: Arc<InFlightBlock>,
        attempt: &Attempt,
        cluster: ClusterName,
        deadline: Instant,
    ) -> Self {
        Self { block, cluster, sequence: attempt.sequence, deadline, next: 0 }
    }

    /// Returns `None` for a record that was reported before the recall.
    fn take_next(&mut self) -> Option<PendingRecord> {
        self.next += 1;
        let mut record = self.block.take_recalled(self.next - 1)?;
        let reason = "no response before the record was recalled".to_owned();
        record.context.attempt.previous = Some(Box::new(PreviousAttempt {
            cluster: self.cluster.clone(),
            error: EngineError { kind: FailureKind::Unreachable, reason },
            is_in_doubt: true,
            is_refreshed: false,
            oversized: None,
        }));
        Some(record)
    }

    fn into_records(mut self) -> impl Iterator<Item = PendingRecord> {
        (self.next..self.block.records().len()).filter_map(move |_| self.take_next())
    }
}

/// A topic's recalled blocks, in the order of their sends.
#[derive(Default)]
pub(super) struct RecalledQueue {
    blocks: VecDeque<RecalledBlock>,
    records: usize,
}

impl RecalledQueue {
    pub(super) fn push(&mut self, block: RecalledBlock, records: usize) {
        self.records += records;
        self.blocks.insert(self.blocks.partition_point(|queued| queued.sequence <= block.sequence), block);
    }

    /// Returns the number of records.
    pub(super) fn len(&self) -> usize {
        self.records
    }

    /// Returns when the first block was accepted.
    pub(super) fn accepted_at(&self) -> Option<tokio::time::Instant> {
        self.blocks.front()?.block.accepted_at()
    }

    /// Returns the position of the next record among those of its topic.
    pub(super) fn next_sequence(&self) -> Option<u64> {
        self.blocks.front().map(|first| first.sequence + first.next as u64)
    }

    /// Removes the next record, unless `charge` finds no memory for that many bytes.
    pub(super) fn pop(&mut self, charge: impl Fn(usize) -> Option<BufferPermit>) -> Option<PendingRecord> {
        loop {
            let first = self.blocks.front_mut()?;
            let permit = charge(footprint_of(&first.block.records().get(first.next)) + ATTEMPT_OVERHEAD)?;
            let record = first.take_next();
            if first.next == first.block.records().len() {
                self.blocks.pop_front();
            }
            let Some(mut record) = record else { continue };
            record.context.permit = permit;
            self.uncount(1);
            return Some(record);
        }
    }

    /// Later blocks were accepted later, or nearly so.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.blocks.front().map(|first| first.deadline)
    }

    /// Removes the records whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<PendingRecord> {
        self.remove(self.blocks.iter().take_while(|block| block.deadline <= now).count())
    }

    pub(super) fn drain(&mut self) -> Vec<PendingRecord> {
        self.remove(self.blocks.len())
    }

    fn remove(&mut self, blocks: usize) -> Vec<PendingRecord> {
        let records: Vec<_> = self.blocks.drain(..blocks).flat_map(RecalledBlock::into_records).collect();
        self.uncount(records.len());
        records
    }

    /// The last block may end in records that were reported.
    fn uncount(&mut self, records: usize) {
        self.records -= records;
        if self.records == 0 {
            self.blocks = VecDeque::new();
        }
    }
}
