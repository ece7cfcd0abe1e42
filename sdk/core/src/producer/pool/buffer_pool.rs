//! The thread-safe buffer pool. This file locks and wakes; [`PoolAccounting`] in `accounting.rs` enforces the limits.

#[cfg(not(loom))]
use std::sync::{Mutex, MutexGuard};
use std::{
    pin::Pin,
    sync::PoisonError,
    task::{Context, Poll, Waker},
};

#[cfg(loom)]
use ::loom::sync::{Mutex, MutexGuard};
use slab::Slab;

use super::{
    accounting::{Grant, PoolAccounting, Rebalanced, Rejection},
    accounts::{Charge, Level, TopicKey, Usage, WaiterId},
    error::{AcquireError, Cause, TryAcquireError},
    shares::Shares,
};
use crate::metadata::name::ClusterName;

/// A pool of memory kept under a given limit, shared by the topics of one producer handle.
///
/// A send calls [`acquire`](Self::acquire) for the size of its record, and [`release`](Self::release) when the delivery
/// report arrives. The pool has these properties:
///
/// 1. It is fair. Freed memory goes to the longest-waiting request, within the per-topic and per-cluster limits that the
///    [module](super) describes.
/// 2. It only counts bytes; callers own the memory. The exception is blocks of one size, which it keeps for reuse.
/// 3. A wait can be cancelled at any time. Granting and cancelling take the same lock, so a waiter either finds its grant
///    or leaves the queue before it can get one. No bytes are lost in between.
///
/// `B` is the memory of a block, and `S` is the caller's timestamp type.
#[derive(Debug)]
pub struct BufferPool<B, S> {
    block_size: usize,
    state: Mutex<State<B, S>>,
}

/// The result of a request that may have to wait.
#[derive(Debug)]
pub enum Acquisition<'a, B, S> {
    /// The memory was acquired without waiting.
    Taken(Charge),
    /// The request has been queued.
    Wait(PendingAcquire<'a, B, S>),
}

impl<B, S: Copy> BufferPool<B, S> {
    /// Creates a pool of `total` bytes that keeps blocks of `block_size` bytes for reuse.
    pub fn new(total: usize, block_size: usize, shares: Shares) -> Self {
        let accounting = PoolAccounting::new(total, block_size, shares);
        Self {
            block_size,
            state: Mutex::new(State { accounting, waiters: Slab::new(), idle_blocks: Vec::new() }),
        }
    }

    /// Acquires `bytes` for a topic, or queues the request if they are not available. `now` is called only in that case.
    ///
    /// # Errors
    /// Fails if the request could never be granted, or if the pool is closed.
    pub fn acquire(
        &self,
        topic: TopicKey,
        bytes: usize,
        now: impl FnOnce() -> S,
    ) -> Result<Acquisition<'_, B, S>, AcquireError> {
        self.update(|state, deferred| {
            let acquisition = match state.accounting.acquire(topic, bytes) {
                Ok(charge) => Acquisition::Taken(charge),
                Err(TryAcquireError::Wait) => {
                    let slot = state.waiters.insert(Waiter { since: now(), waker: None, result: None });
                    let id = state.accounting.enqueue(topic, bytes, slot);
                    Acquisition::Wait(PendingAcquire {
                        pool: self,
                        request: Some(QueuedRequest { id, slot, bytes }),
                    })
                }
                Err(TryAcquireError::TooLarge { limit, bound }) => {
                    return Err(AcquireError::TooLarge { limit, bound });
                }
                Err(TryAcquireError::Closed) => return Err(AcquireError::Closed),
            };
            state.shed_idle_blocks(deferred);
            Ok(acquisition)
        })
    }

    /// Acquires `bytes` for a topic without waiting.
    ///
    /// # Errors
    /// [`TryAcquireError`] tells whether waiting would help.
    pub fn try_acquire(&self, topic: TopicKey, bytes: usize) -> Result<Charge, TryAcquireError> {
        self.update(|state, deferred| {
            let result = state.accounting.acquire(topic, bytes);
            state.shed_idle_blocks(deferred);
            result
        })
    }

    /// Acquires the bytes of one block without waiting. A failure does not count as an exhaustion, because the caller
    /// then asks for the bytes of one record.
    pub fn try_acquire_block(&self, topic: TopicKey) -> Option<Charge> {
        self.update(|state, deferred| {
            let charge = state.accounting.acquire_block(topic);
            state.shed_idle_blocks(deferred);
            charge
        })
    }

    /// Releases a charge, and wakes the waiters that can now be served.
    pub fn release(&self, charge: Charge) {
        self.update(|state, deferred| state.release(charge, deferred));
    }

    /// Returns an idle block, if there is one. The caller must have acquired the bytes for it.
    pub fn reuse_block(&self) -> Option<B> {
        let mut state = self.lock();
        if state.accounting.reuse_block() { state.idle_blocks.pop() } else { None }
    }

    /// Releases a block's charge. Keeps its memory for reuse, unless idle blocks would then exceed the pool's free bytes.
    pub fn release_block(&self, charge: Charge, mut memory: Option<B>) {
        self.update(|state, deferred| {
            state.release(charge, deferred);
            state.idle_blocks.extend(memory.take_if(|_| state.accounting.keep_block()));
        });
    }

    /// Opens an account for a topic that has no cluster yet.
    pub fn open_topic(&self) -> TopicKey {
        self.lock().accounting.open_topic()
    }

    /// Closes a topic's account and fails its waiters. The key must not be used again.
    pub fn close_topic(&self, topic: TopicKey) {
        self.update(|state, deferred| {
            let (waiters, rebalanced) = state.accounting.close_topic(topic);
            state.apply(rebalanced, deferred);
            state.fail_closed(waiters, deferred);
        });
    }

    /// Charges a topic's waiting and future requests to `cluster`.
    pub fn assign_cluster(&self, topic: TopicKey, cluster: &ClusterName) {
        self.rebalance(|accounting| accounting.assign_cluster(topic, cluster));
    }

    /// Gives a topic its whole cap again. The memory that it holds still counts against its cluster.
    pub fn reset_topic(&self, topic: TopicKey) {
        self.rebalance(|accounting| Rebalanced {
            grants: accounting.reset_topic(topic),
            refused: Vec::new(),
        });
    }

    /// Changes the size of the pool. A reduction takes effect as memory is released. Waiters that can no longer be served
    /// fail at once.
    pub fn resize(&self, total: usize) {
        self.rebalance(|accounting| accounting.resize(total));
    }

    /// Closes the pool. All waiting and future requests fail, but memory can still be released.
    pub fn close(&self) {
        self.update(|state, deferred| {
            let waiters = state.accounting.close();
            state.fail_closed(waiters, deferred);
            state.shed_idle_blocks(deferred);
        });
    }

    /// Returns the limit that a topic's request for `bytes` would wait on now.
    pub fn wait_cause(&self, topic: TopicKey, bytes: usize) -> Cause {
        self.lock().accounting.wait_cause(topic, bytes)
    }

    /// Returns the total and the free memory.
    pub fn memory_level(&self) -> Level {
        self.lock().accounting.memory_level()
    }

    /// Returns the largest request that can be granted on any cluster.
    pub fn max_request_size(&self) -> usize {
        self.lock().accounting.max_request_size()
    }

    /// Returns the size of a block in bytes.
    pub fn block_size(&self) -> usize {
        self.block_size
    }

    /// Returns a snapshot of the pool, and the time at which its oldest waiter was queued.
    pub fn usage(&self) -> (Usage, Option<S>) {
        let state = self.lock();
        (state.accounting.usage(), state.accounting.oldest().map(|slot| state.waiters[*slot].since))
    }
}

impl<B, S> BufferPool<B, S> {
    fn rebalance(&self, change: impl FnOnce(&mut PoolAccounting<usize>) -> Rebalanced<usize>) {
        self.update(|state, deferred| {
            let rebalanced = change(&mut state.accounting);
            state.apply(rebalanced, deferred);
            state.shed_idle_blocks(deferred);
        });
    }

    /// Runs `change` under the lock, and then the work that it has deferred.
    #[inline]
    fn update<T>(&self, change: impl FnOnce(&mut State<B, S>, &mut Deferred<B>) -> T) -> T {
        let mut deferred = Deferred { wake: Vec::new(), drop_waker: None, drop_blocks: Vec::new() };
        let result = change(&mut self.lock(), &mut deferred);
        drop(deferred.drop_blocks);
        deferred.wake.into_iter().for_each(Waker::wake);
        result
    }

    /// This is a standard mutex so that loom can replace it. No panic can leave the state half changed.
    fn lock(&self) -> MutexGuard<'_, State<B, S>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A queued request. Tasks await it, and threads poll it with a waker of their own.
///
/// Dropping it leaves the queue, and releases any memory that was granted in the meantime.
#[derive(Debug)]
#[must_use = "dropping this leaves the wait queue"]
pub struct PendingAcquire<'a, B, S> {
    pool: &'a BufferPool<B, S>,
    /// `None` once the result has been returned.
    request: Option<QueuedRequest>,
}

#[derive(Debug, Clone, Copy)]
struct QueuedRequest {
    id: WaiterId,
    slot: usize,
    bytes: usize,
}

impl<B, S: Copy> PendingAcquire<'_, B, S> {
    /// Stops waiting. Returns the request's result if that has arrived just now.
    ///
    /// # Errors
    /// Fails with the error that has just ended the request, or else with `timed_out` of the limit that it was waiting on.
    pub fn cancel<E: From<AcquireError>>(mut self, timed_out: impl FnOnce(Cause) -> E) -> Result<Charge, E> {
        let request = self.request.take().ok_or(AcquireError::Closed)?;
        let (cause, result) = self.pool.update(|state, deferred| {
            let cause = state.accounting.wait_cause(request.id.topic, request.bytes);
            (cause, state.cancel(request, deferred))
        });
        match result {
            Some(result) => result.map_err(E::from),
            None => Err(timed_out(cause)),
        }
    }
}

impl<B, S: Copy> Future for PendingAcquire<'_, B, S> {
    type Output = Result<Charge, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(request) = self.request else { return Poll::Ready(Err(AcquireError::Closed)) };
        let pool = self.pool;
        pool.update(|state, deferred| {
            let waiter = &mut state.waiters[request.slot];
            let Some(result) = waiter.result.take() else {
                deferred.drop_waker = waiter.waker.replace(context.waker().clone());
                return Poll::Pending;
            };
            state.waiters.remove(request.slot);
            self.request = None;
            Poll::Ready(result)
        })
    }
}

impl<B, S> Drop for PendingAcquire<'_, B, S> {
    fn drop(&mut self) {
        let Some(request) = self.request.take() else { return };
        self.pool.update(|state, deferred| {
            if let Some(Ok(charge)) = state.cancel(request, deferred) {
                state.release(charge, deferred);
            }
        });
    }
}

#[derive(Debug)]
struct State<B, S> {
    /// Identifies each waiter by its slot in `waiters`.
    accounting: PoolAccounting<usize>,
    waiters: Slab<Waiter<S>>,
    idle_blocks: Vec<B>,
}

#[derive(Debug)]
struct Waiter<S> {
    since: S,
    waker: Option<Waker>,
    result: Option<Result<Charge, AcquireError>>,
}

/// Work that must wait until the lock is released. Waking or dropping a waker can run any code, including code that uses
/// the pool, and freeing memory is slow.
struct Deferred<B> {
    wake: Vec<Waker>,
    drop_waker: Option<Waker>,
    drop_blocks: Vec<B>,
}

impl<B, S> State<B, S> {
    fn release(&mut self, charge: Charge, deferred: &mut Deferred<B>) {
        let grants = self.accounting.release(charge);
        self.grant(grants, deferred);
    }

    /// Removes a waiter. Returns its result if it had one; otherwise the waiters behind it may now be served.
    fn cancel(
        &mut self,
        request: QueuedRequest,
        deferred: &mut Deferred<B>,
    ) -> Option<Result<Charge, AcquireError>> {
        let Waiter { waker, result, .. } = self.waiters.remove(request.slot);
        deferred.drop_waker = waker;
        if result.is_none() {
            let grants = self.accounting.withdraw(request.id).unwrap_or_default();
            self.grant(grants, deferred);
        }
        result
    }

    fn apply(&mut self, rebalanced: Rebalanced<usize>, deferred: &mut Deferred<B>) {
        self.grant(rebalanced.grants, deferred);
        for Rejection { reach: slot, limit, bound } in rebalanced.refused {
            self.complete(slot, Err(AcquireError::TooLarge { limit, bound }), deferred);
        }
    }

    fn grant(&mut self, grants: Vec<Grant<usize>>, deferred: &mut Deferred<B>) {
        for Grant { reach: slot, charge } in grants {
            self.complete(slot, Ok(charge), deferred);
        }
    }

    fn fail_closed(&mut self, slots: Vec<usize>, deferred: &mut Deferred<B>) {
        for slot in slots {
            self.complete(slot, Err(AcquireError::Closed), deferred);
        }
    }

    fn complete(&mut self, slot: usize, result: Result<Charge, AcquireError>, deferred: &mut Deferred<B>) {
        let waiter = &mut self.waiters[slot];
        waiter.result = Some(result);
        deferred.wake.extend(waiter.waker.take());
    }

    /// Frees idle blocks until their total size is within the pool's free bytes.
    fn shed_idle_blocks(&mut self, deferred: &mut Deferred<B>) {
        if !self.idle_blocks.is_empty() {
            let keep = self.idle_blocks.len() - self.accounting.shed_blocks();
            deferred.drop_blocks = self.idle_blocks.split_off(keep);
        }
    }
}
