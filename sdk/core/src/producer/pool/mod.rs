//! The buffer pool: a byte budget that all sends share, and the queue of sends that wait for it.
//!
//! [`PoolAccounting`] does the accounting, without locks or wakers. [`BufferPool`] puts it behind a lock and lets tasks
//! and threads wait. Neither starts a thread or reads a clock.
//!
//! # Limits
//! - The pool has `total` bytes. A request that could never be granted fails at once.
//! - A topic may use up to [`Shares::topic_cap`]. A topic at its cap blocks only its own sends.
//! - A cluster may use up to [`Shares::cluster_ceiling`], and [`Shares::cluster_floor`] is reserved for it. Summed over
//!   all clusters, the greater of usage and floor never exceeds the total. So a request that fits in the unused part of
//!   its cluster's floor, with no earlier request of that cluster waiting, never waits for another cluster. The memory
//!   above the floors is shared first come, first served.
//! - A topic that holds memory must leave the other topics of its cluster an eighth of what the cluster may
//!   use, or as much as it would then hold itself if that is less. Until it can, it blocks only its own sends.
//!
//! # Fairness
//! The wait queue is FIFO. A request never overtakes one of the same topic, or one of the same cluster that waits for the
//! ceiling or for the pool. No request takes shared memory while an earlier one waits for the pool, so small requests
//! cannot starve a large one. Requests within another cluster's floor do overtake it, because it could not have used that
//! memory.

mod accounting;
mod accounts;
mod buffer_pool;
mod error;
#[cfg(all(test, loom))]
mod loom;
#[cfg(all(test, not(loom)))]
mod oracle;
mod shares;

pub use accounting::{Grant, PoolAccounting, Rebalanced, Rejection};
pub use accounts::{Charge, ClusterUse, Level, TopicKey, Usage, WaiterId};
pub use buffer_pool::{Acquisition, BufferPool, PendingAcquire};
pub use error::{AcquireError, Bound, Cause, TryAcquireError};
pub use shares::{Percent, Shares};
