//! Memory that has been acquired from the send buffer.

use std::sync::Arc;

use bytes::BytesMut;
use tokio::time::Instant;
use zms_core::producer::pool::{self, Charge};

use super::blocks::Block;

/// The send buffer of one handle.
pub(crate) type BufferPool = pool::BufferPool<BytesMut, Instant>;

/// A share of the send buffer. Dropping it releases the bytes and wakes the sends that can now proceed.
#[derive(Debug)]
#[must_use]
pub(crate) enum BufferPermit {
    /// The charge is empty once it has been released.
    Bytes { pool: Arc<BufferPool>, charge: Charge },
    /// Part of a block, which is released as a whole with its last part.
    InBlock(Arc<Block>),
}

impl BufferPermit {
    pub(crate) fn is_in_block(&self) -> bool {
        matches!(self, Self::InBlock(_))
    }

    /// Splits off a separate permit for up to `bytes`.
    pub(crate) fn split(&mut self, bytes: usize) -> Self {
        match self {
            Self::Bytes { pool, charge } => Self::Bytes { pool: pool.clone(), charge: charge.split(bytes) },
            Self::InBlock(block) => Self::InBlock(block.clone()),
        }
    }

    /// Releases many permits, locking the pool once for each run of permits of the same topic. Parts of blocks are
    /// released only when they are dropped.
    pub(crate) fn release_all<'a>(permits: impl IntoIterator<Item = &'a mut Self>) {
        let mut run: Option<(&Arc<BufferPool>, Charge)> = None;
        for permit in permits {
            let Self::Bytes { pool, charge } = permit else { continue };
            let unmerged = match &mut run {
                Some((same, sum)) if Arc::ptr_eq(same, pool) => sum.join(charge.take()),
                _ => Some(charge.take()),
            };
            if let Some(charge) = unmerged
                && let Some((pool, sum)) = run.replace((pool, charge))
            {
                pool.release(sum);
            }
        }
        if let Some((pool, sum)) = run {
            pool.release(sum);
        }
    }

    /// Releases the permit of a block, and offers its memory for reuse unless a payload still refers to it.
    pub(super) fn release_block(&mut self, mut memory: BytesMut) {
        if let Self::Bytes { pool, charge } = self {
            let is_reusable = memory.try_reclaim(pool.block_size());
            pool.release_block(charge.take(), is_reusable.then_some(memory));
        }
    }
}

impl Drop for BufferPermit {
    fn drop(&mut self) {
        if let Self::Bytes { pool, charge } = self
            && !charge.is_empty()
        {
            pool.release(charge.take());
        }
    }
}
