//! How many workers there are to be, now and in pools to come.

use std::{
    io,
    num::NonZeroUsize,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use zms_core::metadata::name::GroupName;

use super::{
    pool::{Pool, PoolConfig},
    shared::Shared,
    worker_status::{ActiveCall, Running},
};

/// The number of workers of a subscription, and its present pools: one, and a second one while it is on two clusters.
pub(crate) struct PoolSizer(Mutex<State>);

struct State {
    workers: NonZeroUsize,
    is_adaptive: bool,
    stuck_after: Duration,
    pools: Vec<Weak<Shared>>,
}

/// Why the number of workers could not be changed. It is what it was.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResizeError {
    /// At least one worker is needed. To handle nothing for a while, suspend the group.
    #[error("group {group}: at least 1 worker is needed")]
    None {
        /// The group.
        group: GroupName,
    },
    /// The subscription has ended.
    #[error("group {group}: the subscription is closed")]
    Closed {
        /// The group.
        group: GroupName,
    },
    /// The number is found out by the subscription itself: [`Subscriber::adaptive`](crate::consumer::Subscriber::adaptive).
    #[error("group {group}: the number of workers is adaptive, so that it cannot be set")]
    Adaptive {
        /// The group.
        group: GroupName,
    },
    /// A thread could not be started.
    #[error("group {group}: no thread for a worker: {source}")]
    Thread {
        /// The group.
        group: GroupName,
        /// The operating system's answer.
        source: io::Error,
    },
}

impl PoolSizer {
    pub(crate) fn new(workers: NonZeroUsize, is_adaptive: bool, stuck_after: Duration) -> Self {
        Self(Mutex::new(State { workers, is_adaptive, stuck_after, pools: Vec::new() }))
    }

    /// Whether the pool finds the number of workers out by itself.
    pub(crate) fn is_adaptive(&self) -> bool {
        self.state().is_adaptive
    }

    // Held while workers are started, so that two changes do not mix. Nobody on a hot path wants it.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a pool, which follows the number of workers as long as it is in use.
    pub(crate) fn start(&self, plan: &PoolConfig) -> io::Result<Pool> {
        let mut state = self.state();
        let pool = Pool::start(plan, state.workers)?;
        state.pools.retain(|pool| pool.strong_count() > 0);
        state.pools.push(Arc::downgrade(&pool.shared));
        Ok(pool)
    }

    /// Sets the number of workers.
    pub(crate) fn resize(&self, workers: NonZeroUsize) -> io::Result<()> {
        let mut state = self.state();
        for pool in state.pools.iter().filter_map(Weak::upgrade) {
            pool.resize(workers)?;
        }
        state.workers = workers;
        Ok(())
    }

    /// The configured number of workers.
    pub(crate) fn workers(&self) -> usize {
        self.state().workers.get()
    }

    /// Samples all workers and returns the handler calls that have run for `stuck_after` or longer.
    pub(crate) fn stuck_calls(&self, now: Instant) -> Vec<ActiveCall> {
        let (pools, stuck_after) = {
            let state = self.state();
            (state.pools.iter().filter_map(Weak::upgrade).collect::<Vec<_>>(), state.stuck_after)
        };
        let calls = pools.iter().flat_map(|pool| pool.active_calls(now));
        calls.filter(|call| now.saturating_duration_since(call.first_seen) >= stuck_after).collect()
    }

    /// Which worker runs a message.
    pub(crate) fn running(&self, epoch: u64, offset: i64) -> Option<(usize, Running)> {
        let pools: Vec<_> = self.state().pools.iter().filter_map(Weak::upgrade).collect();
        pools.iter().find_map(|pool| pool.running(epoch, offset))
    }
}
