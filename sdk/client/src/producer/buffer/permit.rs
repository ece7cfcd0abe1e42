//! Memory that has been acquired from the send buffer.

use std::sync::Arc;

use tokio::time::Instant;
use zms_core::producer::pool::{self, Charge};

/// The send buffer of one handle.
pub(crate) type BufferPool = pool::BufferPool<Vec<u8>, Instant>;

/// A share of the send buffer. Dropping it releases the bytes and wakes the sends that can now proceed.
#[derive(Debug)]
#[must_use]
pub(crate) struct BufferPermit {
    pub(super) pool: Arc<BufferPool>,
    pub(super) charge: Charge,
}

impl BufferPermit {
    pub(crate) fn bytes(&self) -> usize {
        self.charge.bytes()
    }

    /// Splits off a separate permit for up to `bytes`.
    pub(crate) fn split(&mut self, bytes: usize) -> Self {
        Self { pool: self.pool.clone(), charge: self.charge.split(bytes) }
    }

    /// Moves the bytes of `other`, a permit of the same pool, into this one. Returns `false` if they count against
    /// different accounts.
    pub(crate) fn absorb(&mut self, other: &mut Self) -> bool {
        self.charge.join(other.charge.take()).map(|charge| other.charge = charge).is_none()
    }

    /// Offers the memory of a block to the pool for reuse.
    pub(crate) fn recycle(&mut self, mut memory: Vec<u8>) {
        if memory.capacity() == self.pool.block_size() {
            memory.clear();
            self.pool.release_block(self.charge.split(0), Some(memory));
        }
    }
}

impl Drop for BufferPermit {
    fn drop(&mut self) {
        if !self.charge.is_empty() {
            self.pool.release(self.charge.take());
        }
    }
}
