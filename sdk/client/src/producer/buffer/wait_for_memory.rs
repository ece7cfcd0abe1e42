//! Acquires memory from the send buffer. When there is none, tasks and threads wait here, in one FIFO queue.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

use tokio::time::{Instant, timeout_at};
use zms_core::{
    metadata::name::ClusterName,
    producer::pool::{self, Acquisition, Bound, Cause, Charge, TopicKey, TryAcquireError},
};

use super::permit::{BufferPermit, BufferPool};

/// One topic's account in the send buffer.
#[derive(Debug)]
pub(crate) struct TopicQuota {
    pub(super) pool: Arc<BufferPool>,
    key: TopicKey,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AcquireError {
    /// The memory was not available by the deadline.
    Full(Cause),
    /// The request exceeds a limit, so waiting cannot help.
    TooLarge {
        limit: usize,
        bound: Bound,
    },
    Closed,
}

impl From<pool::AcquireError> for AcquireError {
    fn from(error: pool::AcquireError) -> Self {
        match error {
            pool::AcquireError::TooLarge { limit, bound } => Self::TooLarge { limit, bound },
            pool::AcquireError::Closed => Self::Closed,
        }
    }
}

impl TopicQuota {
    /// Opens an account for a topic that has no cluster yet.
    pub(crate) fn open(pool: &Arc<BufferPool>) -> Self {
        Self { pool: pool.clone(), key: pool.open_topic() }
    }

    /// Acquires `bytes` without waiting.
    pub(crate) fn try_acquire(&self, bytes: usize) -> Result<BufferPermit, AcquireError> {
        match self.pool.try_acquire(self.key, bytes) {
            Ok(charge) => Ok(self.permit(charge)),
            Err(TryAcquireError::Wait) => Err(AcquireError::Full(self.wait_cause(bytes))),
            Err(TryAcquireError::TooLarge { limit, bound }) => Err(AcquireError::TooLarge { limit, bound }),
            Err(TryAcquireError::Closed) => Err(AcquireError::Closed),
        }
    }

    /// Acquires the bytes of one block without waiting.
    pub(crate) fn try_acquire_block(&self) -> Option<BufferPermit> {
        self.pool.try_acquire_block(self.key).map(|charge| self.permit(charge))
    }

    /// Acquires `bytes`, waiting until the deadline. `deadline` is called only if there is a wait, so that most sends do
    /// not read the clock.
    ///
    /// Dropping the future leaves the queue, and releases any memory that was granted in the meantime.
    pub(crate) async fn acquire(
        &self,
        bytes: usize,
        deadline: impl FnOnce() -> Instant,
    ) -> Result<BufferPermit, AcquireError> {
        let mut pending = match self.pool.acquire(self.key, bytes, Instant::now)? {
            Acquisition::Taken(charge) => return Ok(self.permit(charge)),
            Acquisition::Wait(pending) => pending,
        };
        let charge = match timeout_at(deadline(), &mut pending).await {
            Ok(result) => result?,
            Err(_) => pending.cancel(AcquireError::Full)?,
        };
        Ok(self.permit(charge))
    }

    /// Like [`acquire`](Self::acquire), but blocks the thread. Must not be called on a runtime's thread.
    pub(crate) fn acquire_blocking(
        &self,
        bytes: usize,
        deadline: Instant,
    ) -> Result<BufferPermit, AcquireError> {
        let mut pending = match self.pool.acquire(self.key, bytes, Instant::now)? {
            Acquisition::Taken(charge) => return Ok(self.permit(charge)),
            Acquisition::Wait(pending) => pending,
        };
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let charge = loop {
            if let Poll::Ready(result) = Pin::new(&mut pending).poll(&mut Context::from_waker(&waker)) {
                break result?;
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                break pending.cancel(AcquireError::Full)?;
            }
            thread::park_timeout(remaining);
        };
        Ok(self.permit(charge))
    }

    /// Returns the limit that a request for `bytes` would wait on now.
    pub(crate) fn wait_cause(&self, bytes: usize) -> Cause {
        self.pool.wait_cause(self.key, bytes)
    }

    /// Charges the topic's waiting and future requests to `cluster`.
    pub(crate) fn assign_cluster(&self, cluster: &ClusterName) {
        self.pool.assign_cluster(self.key, cluster);
    }

    /// Gives the topic its whole cap again, so that records stuck on an abandoned client do not block new ones.
    pub(crate) fn reset(&self) {
        self.pool.reset_topic(self.key);
    }

    fn permit(&self, charge: Charge) -> BufferPermit {
        BufferPermit { pool: self.pool.clone(), charge }
    }
}

impl Drop for TopicQuota {
    fn drop(&mut self) {
        self.pool.close_topic(self.key);
    }
}

/// Wakes a parked thread.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::task::JoinHandle;
    use zms_core::producer::pool::{Percent, Shares};

    use super::*;

    const LONG_TIMEOUT_MS: u64 = 600_000;

    /// Returns the quota of a topic that may use the whole pool.
    fn undivided(total: usize) -> Arc<TopicQuota> {
        let part = |percent| Percent::new(percent).unwrap();
        let shares = Shares { topic_cap: part(100), cluster_floor: part(0), cluster_ceiling: part(100) };
        Arc::new(TopicQuota::open(&Arc::new(BufferPool::new(total, 16, shares))))
    }

    fn later(ms: u64) -> Instant {
        Instant::now() + Duration::from_millis(ms)
    }

    fn spawn_acquire(
        quota: &Arc<TopicQuota>,
        bytes: usize,
    ) -> JoinHandle<Result<BufferPermit, AcquireError>> {
        let quota = quota.clone();
        tokio::spawn(async move { quota.acquire(bytes, || later(LONG_TIMEOUT_MS)).await })
    }

    fn state(quota: &TopicQuota) -> (usize, usize) {
        let (usage, _) = quota.pool.usage();
        (usage.free, usage.waiting)
    }

    async fn until_waiting(quota: &TopicQuota, count: usize) {
        // A paused clock does not advance while a task yields, so this deadline is on the real one.
        let deadline = std::time::Instant::now() + Duration::from_secs(60);
        while state(quota).1 != count {
            assert!(std::time::Instant::now() < deadline, "{} of {count} sends wait", state(quota).1);
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_timed_out_or_dropped_waiter_leaks_nothing() {
        let quota = undivided(100);
        let all = quota.try_acquire(100).unwrap();
        let error = quota.acquire(60, || later(10)).await.unwrap_err();
        assert_eq!(error, AcquireError::Full(Cause::Topic { used: 100, cap: 100 }));
        let dropped = spawn_acquire(&quota, 60);
        until_waiting(&quota, 1).await;
        let b = spawn_acquire(&quota, 50);
        until_waiting(&quota, 2).await;
        dropped.abort();
        until_waiting(&quota, 1).await;
        drop(all);
        let b = b.await.unwrap().unwrap();
        assert_eq!(state(&quota), (50, 0));
        drop(b);
        assert_eq!(state(&quota), (100, 0));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow: ./dev test long"]
    async fn a_cancellation_that_races_with_the_grant_leaks_nothing() {
        let quota = undivided(100);
        for _ in 0..10_000 {
            let all = quota.try_acquire(100).unwrap();
            let a = spawn_acquire(&quota, 60);
            until_waiting(&quota, 1).await;
            let releasing = tokio::spawn(async move { drop(all) });
            a.abort();
            releasing.await.unwrap();
            drop(a.await);
            assert_eq!(state(&quota), (100, 0));
        }
    }

    #[test]
    fn a_blocking_timeout_that_races_with_the_grant_leaks_nothing() {
        let quota = undivided(100);
        for _ in 0..10_000 {
            let all = quota.try_acquire(100).unwrap();
            thread::scope(|scope| {
                scope.spawn(|| drop(quota.acquire_blocking(60, Instant::now())));
                scope.spawn(|| drop(all));
            });
            assert_eq!(state(&quota), (100, 0));
        }
    }

    #[test]
    fn split_permits_are_released_separately() {
        let quota = undivided(100);
        let mut rest = quota.try_acquire(90).unwrap();
        let parts: Vec<_> = [10, 20, 0, 50, 30].into_iter().map(|bytes| rest.split(bytes)).collect();
        let mut free = 10;
        for (part, bytes) in parts.into_iter().zip([10, 20, 0, 50, 10]) {
            drop(part);
            free += bytes;
            assert_eq!(state(&quota), (free, 0));
        }
        drop(rest);
        assert_eq!(state(&quota), (100, 0));
    }

    #[test]
    fn threads_and_tasks_share_one_queue() {
        let quota = undivided(100);
        let all = quota.try_acquire(100).unwrap();
        let thread = {
            let quota = quota.clone();
            thread::spawn(move || quota.acquire_blocking(100, later(LONG_TIMEOUT_MS)).map(drop))
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            until_waiting(&quota, 1).await;
            let task = spawn_acquire(&quota, 100);
            until_waiting(&quota, 2).await;
            drop(all);
            drop(task.await.unwrap().unwrap());
        });
        assert_eq!(thread.join().unwrap(), Ok(()), "the thread was queued first");
        assert_eq!(state(&quota), (100, 0));
    }

    #[test]
    fn only_permits_of_one_account_are_merged() {
        let quota = undivided(100);
        let sibling = TopicQuota::open(&quota.pool);
        let [mut first, mut same, mut other] =
            [&*quota, &*quota, &sibling].map(|it| it.try_acquire(10).unwrap());
        assert!(first.absorb(&mut same) && !first.absorb(&mut other));
        assert_eq!([first.bytes(), same.bytes(), other.bytes()], [20, 0, 10]);
        drop((first, same, other));
        assert_eq!(state(&quota), (100, 0));
    }

    #[tokio::test]
    async fn closing_ends_every_wait_at_once() {
        let quota = undivided(10);
        let all = quota.try_acquire(10).unwrap();
        let waiters: Vec<_> = (0..10).map(|_| spawn_acquire(&quota, 1)).collect();
        until_waiting(&quota, 10).await;
        quota.pool.close();
        for waiter in waiters {
            assert_eq!(waiter.await.unwrap().unwrap_err(), AcquireError::Closed);
        }
        assert_eq!(quota.acquire(1, || later(1)).await.unwrap_err(), AcquireError::Closed);
        drop(all);
        assert_eq!(state(&quota), (10, 0));
    }

    #[tokio::test]
    async fn shrinking_the_pool_fails_waiters_that_no_longer_fit() {
        let quota = undivided(100);
        let all = quota.try_acquire(100).unwrap();
        let (too_large, fitting) = (spawn_acquire(&quota, 80), spawn_acquire(&quota, 40));
        until_waiting(&quota, 2).await;
        quota.pool.resize(50);
        let error = too_large.await.unwrap().unwrap_err();
        assert_eq!(error, AcquireError::TooLarge { limit: 50, bound: Bound::Topic });
        drop(all);
        drop(fitting.await.unwrap().unwrap());
        assert_eq!(state(&quota), (50, 0));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_waiter_starves_under_resizes_and_timeouts() {
        let quota = undivided(1_000);
        let tasks: Vec<_> = (0..64_u64)
            .map(|number| {
                let quota = quota.clone();
                tokio::spawn(async move {
                    for round in 0..200_u64 {
                        let bytes = usize::try_from((number * 7 + round * 13) % 300).unwrap() + 1;
                        let timeout = if (number + round) % 5 == 0 { 0 } else { LONG_TIMEOUT_MS };
                        match quota.acquire(bytes, || later(timeout)).await {
                            Ok(permit) => {
                                tokio::task::yield_now().await;
                                drop(permit);
                            }
                            Err(AcquireError::Full(_)) => assert_eq!(timeout, 0, "the waiter was starved"),
                            Err(other) => panic!("{other:?}"),
                        }
                    }
                })
            })
            .collect();
        for total in (300..1_000).cycle().step_by(37).take(200) {
            quota.pool.resize(total);
            tokio::task::yield_now().await;
        }
        quota.pool.resize(1_000);
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(state(&quota), (1_000, 0));
    }
}
