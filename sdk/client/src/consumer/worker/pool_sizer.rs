//! Keeps the number of workers the same across a subscription's pools.

use std::{
    io,
    num::NonZeroUsize,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use zms_core::metadata::name::GroupName;

use super::{
    pool::{Pool, PoolConfig},
    shared::PoolState,
    worker_status::{ActiveCall, Running},
};

/// A subscription's number of workers and its live pools: usually one, and two during a migration.
pub(crate) struct PoolSizer {
    pub(crate) is_adaptive: bool,
    stuck_after: Duration,
    // Held while workers start, which serializes resizes. Not used on the hot path.
    state: Mutex<State>,
}

struct State {
    workers: NonZeroUsize,
    pools: Vec<Weak<PoolState>>,
}

/// Error from [`Subscription::resize`](crate::Subscription::resize). The number of workers is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResizeError {
    /// The requested number is zero. To stop handling for a while, pause the subscription or suspend the group.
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
    /// The subscription is [`adaptive`](crate::Subscriber::adaptive) and chooses the number itself.
    #[error("group {group}: the number of workers is adaptive and cannot be set")]
    Adaptive {
        /// The group.
        group: GroupName,
    },
    /// A thread could not be started.
    #[error("group {group}: cannot start a worker thread: {source}")]
    Thread {
        /// The group.
        group: GroupName,
        /// The underlying error.
        source: io::Error,
    },
}

impl PoolSizer {
    pub(crate) fn new(workers: NonZeroUsize, is_adaptive: bool, stuck_after: Duration) -> Self {
        Self { is_adaptive, stuck_after, state: Mutex::new(State { workers, pools: Vec::new() }) }
    }

    /// Starts a pool that follows every later resize.
    pub(crate) fn start(&self, config: &PoolConfig) -> io::Result<Pool> {
        let mut state = self.state.lock();
        let pool = Pool::start(config, state.workers)?;
        state.pools.retain(|pool| pool.strong_count() > 0);
        state.pools.push(Arc::downgrade(&pool.shared));
        Ok(pool)
    }

    pub(crate) fn resize(&self, workers: NonZeroUsize) -> io::Result<()> {
        let mut state = self.state.lock();
        for pool in state.pools.iter().filter_map(Weak::upgrade) {
            pool.resize(workers)?;
        }
        state.workers = workers;
        Ok(())
    }

    /// The configured number of workers.
    pub(crate) fn workers(&self) -> usize {
        self.state.lock().workers.get()
    }

    /// Returns how many workers of a pool have no partition although others have several.
    pub(crate) fn avoidably_idle(&self) -> usize {
        self.pools().iter().map(|pool| pool.queue.avoidably_idle()).max().unwrap_or(0)
    }

    /// Samples all workers and returns the handler calls that have run for `stuck_after` or longer.
    pub(crate) fn stuck_calls(&self, now: Instant) -> Vec<ActiveCall> {
        let pools = self.pools();
        let calls = pools.iter().flat_map(|pool| pool.active_calls(now));
        calls.filter(|call| now.saturating_duration_since(call.first_seen) >= self.stuck_after).collect()
    }

    /// Finds the worker that is handling a message.
    pub(crate) fn running(&self, epoch: u64, offset: i64) -> Option<(usize, Running)> {
        self.pools().iter().find_map(|pool| pool.running(epoch, offset))
    }

    fn pools(&self) -> Vec<Arc<PoolState>> {
        self.state.lock().pools.iter().filter_map(Weak::upgrade).collect()
    }
}
