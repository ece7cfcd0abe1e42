//! The worker pool: ordering lanes, handler calls, retries and dead letters.

mod admission;
pub(crate) mod batch_slice;
pub(crate) mod call_slots;
pub(crate) mod dead_letter_publisher;
pub(crate) mod delayed;
mod ended_batch;
pub(crate) mod external;
pub(crate) mod handlers;
pub(crate) mod key_locks;
pub(crate) mod lanes;
pub(crate) mod limiter;
pub(crate) mod outcome_processor;
mod paused_entries;
pub(crate) mod pending_calls;
pub(crate) mod pool;
pub(crate) mod pool_sizer;
mod retry_scheduler;
pub(crate) mod retry_store;
pub(crate) mod run;
pub(crate) mod runner;
#[cfg(feature = "tower")]
pub(crate) mod service;
pub(crate) mod shared;
mod slice_queues;
mod stopwatch;
pub(crate) mod stream;
mod waiting_batches;
pub(crate) mod worker_status;
