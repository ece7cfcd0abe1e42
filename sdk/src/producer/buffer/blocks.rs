//! Blocks of the send buffer, into which the small payloads of one topic are serialized.
//!
//! A block belongs to one topic, so that a stuck record pins no other topic's memory. It is charged as a whole, which
//! includes the overhead of its records, and is released when its last record completes, even if it is not full. The pool
//! then keeps its memory for reuse. A payload that fits no block gets an allocation of its own.
//!
//! Payloads that services pass as `Bytes` are only counted, not copied into blocks.

use std::{
    io,
    sync::{Arc, Weak},
};

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    permit::BufferPermit,
    wait_for_memory::{AcquireError, TopicQuota},
};

/// The open blocks of one topic.
#[derive(Debug, Default)]
pub(crate) struct OpenBlocks {
    open: Mutex<Vec<Weak<Block>>>,
}

/// A block in use. Each of its records holds a reference, and the last one releases it.
#[derive(Debug)]
pub(crate) struct Block {
    permit: BufferPermit,
    free: Mutex<FreeSpace>,
}

#[derive(Debug)]
struct FreeSpace {
    memory: BytesMut,
    /// Bytes not yet charged to a record. `memory` has at least this capacity.
    remaining: usize,
}

/// A serialized payload and the permit for its memory. Drop the payload first.
#[derive(Debug)]
pub(crate) struct WrittenPayload {
    pub(crate) payload: Bytes,
    pub(crate) permit: BufferPermit,
}

#[derive(Debug)]
pub(crate) enum WriteError {
    /// The send buffer could not provide `bytes`.
    Acquire {
        error: AcquireError,
        bytes: usize,
    },
    Serialize(io::Error),
}

impl From<io::Error> for WriteError {
    fn from(error: io::Error) -> Self {
        Self::Serialize(error)
    }
}

/// A block is no longer written to once less than an eighth of it is free.
const MIN_FREE_DIVISOR: usize = 8;
/// Bounds the calls of a serializer that writes more each time.
const MAX_ATTEMPTS: usize = 3;

type Fill<'a> = dyn FnMut(&mut dyn io::Write) -> io::Result<()> + 'a;

impl OpenBlocks {
    /// Serializes a payload with `fill`, which is called again with more memory if the payload does not fit.
    /// `overhead` is the record's footprint without its payload.
    ///
    /// Dropping the future releases everything.
    pub(crate) async fn write(
        &self,
        quota: &TopicQuota,
        overhead: usize,
        deadline: Instant,
        mut fill: impl FnMut(&mut dyn io::Write) -> io::Result<()>,
    ) -> Result<WrittenPayload, WriteError> {
        let size = quota.pool.block_size();
        let mut length = 0;
        if let Some(block) = self.open_block(overhead + size / MIN_FREE_DIVISOR) {
            match block.write(overhead, &mut fill)? {
                Ok(payload) => return Ok(WrittenPayload { payload, permit: BufferPermit::InBlock(block) }),
                Err(needed) => length = needed,
            }
        }
        for _ in 0..MAX_ATTEMPTS {
            let bytes = length.saturating_add(overhead).max(size);
            let permit = quota.acquire(bytes, || deadline).await;
            let permit = permit.map_err(|error| WriteError::Acquire { error, bytes })?;
            let (written, permit) = if bytes == size {
                let block = self.new_block(quota, permit);
                (block.write(overhead, &mut fill)?, BufferPermit::InBlock(block))
            } else {
                let mut own = FreeSpace { memory: BytesMut::with_capacity(length), remaining: bytes };
                (own.write(overhead, &mut fill)?, permit)
            };
            match written {
                Ok(payload) => return Ok(WrittenPayload { payload, permit }),
                Err(needed) => length = needed,
            }
        }
        Err(io::Error::other("the serializer writes more on each call").into())
    }

    /// Returns an open block that has `least` bytes free and is not being written to.
    fn open_block(&self, least: usize) -> Option<Arc<Block>> {
        let mut open = self.open.lock();
        open.retain(|block| block.strong_count() > 0);
        open.iter()
            .filter_map(Weak::upgrade)
            .find(|block| block.free.try_lock().is_some_and(|free| free.remaining >= least))
    }

    fn new_block(&self, quota: &TopicQuota, permit: BufferPermit) -> Arc<Block> {
        let size = quota.pool.block_size();
        let memory = quota.pool.reuse_block().unwrap_or_else(|| BytesMut::with_capacity(size));
        let free = Mutex::new(FreeSpace { memory, remaining: size });
        let block = Arc::new(Block { permit, free });
        self.open.lock().push(Arc::downgrade(&block));
        block
    }
}

impl Block {
    fn write(&self, overhead: usize, fill: &mut Fill<'_>) -> io::Result<Result<Bytes, usize>> {
        self.free.lock().write(overhead, fill)
    }
}

impl Drop for Block {
    /// The memory is reused unless a payload in it is still alive, for example inside a `SendError`.
    fn drop(&mut self) {
        let mut memory = std::mem::take(&mut self.free.get_mut().memory);
        memory.clear();
        self.permit.release_block(memory);
    }
}

impl FreeSpace {
    /// Returns the payload, or its length if it does not fit.
    fn write(&mut self, overhead: usize, fill: &mut Fill<'_>) -> io::Result<Result<Bytes, usize>> {
        let limit = self.remaining.saturating_sub(overhead).min(self.memory.capacity());
        // A serializer that panicked may have left bytes behind.
        self.memory.clear();
        let mut writer = BoundedWriter { memory: &mut self.memory, limit, length: 0 };
        let filled = fill(&mut writer);
        let length = writer.length;
        if filled.is_err() || length > limit || self.remaining < overhead {
            self.memory.clear();
            return filled.map(|()| Err(length));
        }
        self.remaining -= length + overhead;
        Ok(Ok(self.memory.split().freeze()))
    }
}

/// Writes up to `limit` bytes, and only counts any beyond that.
struct BoundedWriter<'a> {
    memory: &'a mut BytesMut,
    limit: usize,
    length: usize,
}

impl io::Write for BoundedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.length = self.length.saturating_add(bytes.len());
        if self.length <= self.limit {
            self.memory.put_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use zms_core::producer::pool::{Percent, Shares};

    use super::*;
    use crate::producer::buffer::BufferPool;

    const SIZE: usize = 1_000;
    const TOTAL: usize = 10 * SIZE;

    fn quota() -> TopicQuota {
        let part = |percent| Percent::new(percent).unwrap();
        let shares = Shares { topic_cap: part(100), cluster_floor: part(0), cluster_ceiling: part(100) };
        TopicQuota::open(&Arc::new(BufferPool::new(TOTAL, SIZE, shares)))
    }

    async fn write(quota: &TopicQuota, payload: &[u8]) -> WrittenPayload {
        let deadline = Instant::now() + Duration::from_secs(600);
        let written = quota.blocks.write(quota, 50, deadline, |to| to.write_all(payload)).await.unwrap();
        assert_eq!(written.payload, payload);
        written
    }

    fn free(quota: &TopicQuota) -> usize {
        quota.pool.usage().0.free
    }

    #[tokio::test]
    async fn small_payloads_share_a_block_until_the_last_is_dropped() {
        let quota = quota();
        let mut written = Vec::new();
        for number in 0..5_u8 {
            written.push(write(&quota, &[number; 100]).await);
        }
        assert_eq!(free(&quota), TOTAL - SIZE);
        let last = written.remove(3);
        drop(written);
        assert_eq!(free(&quota), TOTAL - SIZE);
        assert_eq!(last.payload, [3; 100][..]);
        drop(last);
        assert_eq!((free(&quota), quota.pool.usage().0.idle_blocks), (TOTAL, 1));
    }

    #[tokio::test]
    async fn block_memory_is_reused() {
        let quota = quota();
        let first = write(&quota, &[1; 900]).await;
        let address = first.payload.as_ptr();
        drop(first);
        for number in 2..9_u8 {
            let next = write(&quota, &vec![number; 950 - usize::from(number)]).await;
            assert_eq!(next.payload.as_ptr(), address);
        }
        assert_eq!(quota.pool.usage().0.idle_blocks, 1);
    }

    #[tokio::test]
    async fn a_block_is_not_reused_while_a_payload_is_alive() {
        let quota = quota();
        let first = write(&quota, &[1; 100]).await;
        let kept = first.payload.clone();
        drop(first);
        assert_eq!((free(&quota), quota.pool.usage().0.idle_blocks), (TOTAL, 0));
        let _other = write(&quota, &[2; 100]).await;
        assert_eq!(kept, [1; 100][..]);
    }

    #[tokio::test]
    async fn a_payload_larger_than_a_block_gets_memory_of_its_own() {
        let quota = quota();
        let large = write(&quota, &[1; 5_000]).await;
        assert_eq!(free(&quota), TOTAL - 5_050);
        drop(large);
        let (usage, _) = quota.pool.usage();
        assert_eq!((usage.free, usage.oversize), (TOTAL, 1));
    }

    #[tokio::test]
    async fn a_payload_that_does_not_fit_opens_another_block() {
        let quota = quota();
        let first = write(&quota, &[1; 500]).await;
        let second = write(&quota, &[2; 500]).await;
        let third = write(&quota, &[3; 300]).await;
        assert_eq!(free(&quota), TOTAL - 2 * SIZE, "the third fits in the first one's block");
        drop((first, second, third));
        assert_eq!((free(&quota), quota.pool.usage().0.idle_blocks), (TOTAL, 2));
    }

    #[tokio::test]
    async fn a_failed_serializer_leaks_no_memory() {
        let quota = quota();
        let keeps_it_open = write(&quota, &[1; 100]).await;
        let deadline = Instant::now() + Duration::from_secs(600);
        for _ in 0..100 {
            let failed = quota.blocks.write(&quota, 50, deadline, |to| {
                to.write_all(&[9; 100])?;
                Err(io::Error::other("a field that cannot be written"))
            });
            assert!(matches!(failed.await, Err(WriteError::Serialize(_))));
        }
        let mut length = 2_000;
        let growing = quota.blocks.write(&quota, 50, deadline, |to| {
            length += 100;
            to.write_all(&vec![9; length])
        });
        assert!(matches!(growing.await, Err(WriteError::Serialize(_))));
        let next = write(&quota, &[2; 100]).await;
        assert_eq!(free(&quota), TOTAL - SIZE);
        drop((keeps_it_open, next));
        assert_eq!(free(&quota), TOTAL);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn payloads_written_at_the_same_time_do_not_mix() {
        let quota = Arc::new(quota());
        let tasks: Vec<_> = (0..16_u8)
            .map(|number| {
                let quota = quota.clone();
                tokio::spawn(async move {
                    for round in 0..500_usize {
                        let length = (round * 31 + usize::from(number)) % 1_200;
                        let written = write(&quota, &vec![number; length]).await;
                        tokio::task::yield_now().await;
                        assert!(written.payload.iter().all(|byte| *byte == number));
                    }
                })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(free(&quota), TOTAL);
    }
}
