//! Packs the small records of a busy topic into blocks.
//!
//! A topic has at most one open block. It is sent when it is full, before any record that cannot join it, and otherwise
//! by the client within about a millisecond. Its records have not passed the gate yet, so a change of route need not wait
//! for them.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{
    block::OpenBlock,
    failed::FailedSends,
    record::{PendingRecord, SendContext},
    reply::{Caller, Reply, Respond},
    report_scope::ReportScope,
    topic::TopicPipeline,
};
use crate::{
    engine::{PackedRecords, StagedBlock},
    message::{Message, MessageRef},
    producer::buffer::{BufferPermit, PackedFootprint},
    trace::{self, SendSpan},
};

/// A topic stages records only while it has this many in flight.
const MIN_IN_FLIGHT: usize = 16;
/// A block has space for at least this many records. Larger ones are sent by themselves.
const MIN_RECORDS: usize = 3;
/// Bounds the memory of one block, whatever `block_size` is.
const MAX_BLOCK_SIZE: usize = 1 << 30;

/// The lock of a topic's open block. Held while the block is sent, which keeps the topic's blocks in order.
pub(super) struct StagingGuard<'a> {
    block: MutexGuard<'a, Option<Box<OpenBlock>>>,
    /// Dropped after the lock, because a callback may send.
    failed: FailedSends<'a>,
}

/// Space for one message in the open block.
pub(crate) struct Reservation<'a> {
    staging: StagingGuard<'a>,
    footprint: PackedFootprint,
}

impl Reservation<'_> {
    /// Copies the message for which the space was reserved.
    #[inline]
    pub(crate) fn fill(self, message: &mut Message, reply: impl Respond) {
        let trace = SendSpan::begin(self.staging.failed.pipeline.name.as_str(), message);
        self.push(&(&*message).into(), Caller { reply, trace });
    }

    /// Like [`fill`](Self::fill), for a borrowed message.
    #[inline]
    pub(crate) fn fill_borrowed(self, message: MessageRef<'_>, reply: impl Respond) {
        match trace::UNTRACED {
            Some(trace) => self.push(&message, Caller { reply, trace }),
            // A span adds headers.
            None => self.fill(&mut message.into(), reply),
        }
    }

    #[inline]
    fn push(mut self, message: &MessageRef<'_>, caller: Caller<impl Respond>) {
        let block = self.staging.block.as_mut().expect("a reservation is made in an open block");
        block.push(message, self.footprint, caller);
    }
}

impl TopicPipeline {
    /// Reserves space for `message` in the open block. If that returns `None`, all staged records have been submitted, and
    /// the message has to be sent by itself.
    #[inline]
    pub(crate) fn reserve<'a>(
        self: &'a Arc<Self>,
        message: &MessageRef<'_>,
        is_awaited: bool,
    ) -> Option<Reservation<'a>> {
        let (footprint, is_valid) =
            (PackedFootprint::of(message, is_awaited), PackedRecords::accepts(message));
        let mut staging = self.lock_staging();
        let block = staging.block.as_mut().filter(|block| is_valid && block.fits(footprint));
        if !block.is_some_and(|block| block.covers(footprint) || self.extend(block, footprint)) {
            self.send_open_block(&mut staging);
            *staging.block = Some(self.open_block(footprint, is_valid)?);
        }
        Some(Reservation { staging, footprint })
    }

    /// Acquires memory for `block` until it covers `record`. Returns `false` if there is none.
    fn extend(&self, block: &mut OpenBlock, record: PackedFootprint) -> bool {
        while !block.covers(record) {
            if !self.quota.try_acquire_block().is_some_and(|mut more| block.permit.absorb(&mut more)) {
                return false;
            }
        }
        true
    }

    fn open_block(self: &Arc<Self>, first: PackedFootprint, is_valid: bool) -> Option<Box<OpenBlock>> {
        if !is_valid || self.in_flight() < MIN_IN_FLIGHT {
            return None;
        }
        let max_length = self.max_packed_length().filter(|max| first.length <= *max)?;
        if !self.active().as_ref()?.binding.lease.client().stage(self.clone()) {
            return None;
        }
        let mut block = Box::new(self.new_block(self.quota.try_acquire_block()?, first, max_length));
        self.extend(&mut block, first).then_some(block)
    }

    fn new_block(&self, permit: BufferPermit, first: PackedFootprint, max_length: usize) -> OpenBlock {
        let pool = &self.shared.pool;
        let memory =
            pool.reuse_block().unwrap_or_else(|| Vec::with_capacity(pool.block_size().min(MAX_BLOCK_SIZE)));
        OpenBlock::new(permit, memory, first, max_length)
    }

    /// Returns the length of the largest record to pack, or `None` if none is packed now. The limit is far below
    /// `message.max.bytes`, so that the caller of an oversized send gets its error at once.
    fn max_packed_length(&self) -> Option<usize> {
        let active = self.active();
        let active = active.as_ref().filter(|_| !self.is_held())?;
        let max_message = active.limits.max_message;
        Some((self.shared.pool.block_size().min(MAX_BLOCK_SIZE) / MIN_RECORDS).min(max_message / 2))
    }

    pub(super) fn lock_staging(&self) -> StagingGuard<'_> {
        StagingGuard { block: self.open_block.lock(), failed: FailedSends::new(self) }
    }

    pub(super) fn send_open_block(self: &Arc<Self>, staging: &mut StagingGuard<'_>) {
        if let Some(block) = staging.block.take().and_then(|block| block.close()) {
            self.submit_block(block, &mut staging.failed);
            staging.failed.pass_to_client(self);
        }
    }

    /// Submits the staged records.
    pub(crate) fn flush_staged(self: &Arc<Self>) {
        self.send_open_block(&mut self.lock_staging());
    }

    /// Returns the number of staged records.
    pub(crate) fn staged(&self) -> usize {
        self.open_block.lock().as_ref().map_or(0, |block| block.len())
    }

    /// Submits several records in order, and packs the small ones.
    pub(crate) fn submit_all(self: &Arc<Self>, records: Vec<PendingRecord>) {
        self.flush_staged();
        let mut open: Option<OpenBlock> = None;
        let submit = |open: Option<OpenBlock>| {
            if let Some(block) = open.and_then(OpenBlock::close) {
                self.submit_block(block, &mut FailedSends::new(self));
            }
        };
        let max_length = self.max_packed_length().filter(|_| records.len() > 1);
        for mut record in records {
            let message = MessageRef::from(&record.message);
            let footprint =
                PackedFootprint::of(&message, matches!(record.context.caller.reply, Reply::Future(_)));
            let max_length =
                max_length.filter(|max| footprint.length <= *max && PackedRecords::accepts(&message));
            let permit = &mut record.context.permit;
            if !open
                .as_mut()
                .is_some_and(|it| max_length.is_some() && it.fits(footprint) && it.permit.absorb(permit))
            {
                submit(open.take());
                open = max_length.map(|max| self.new_block(permit.split(usize::MAX), footprint, max));
            }
            match &mut open {
                Some(block) => {
                    let SendContext { caller, .. } = record.context;
                    block.push(&message, footprint, caller);
                }
                None => self.submit(record),
            }
        }
        submit(open);
    }
}

impl StagedBlock for TopicPipeline {
    fn send_staged(self: Arc<Self>) {
        let _scope = ReportScope::enter();
        self.flush_staged();
    }
}
