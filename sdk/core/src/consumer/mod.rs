//! Offset tracking, backpressure and worker scheduling for consumers.

pub mod assignor;
pub mod backpressure;
pub mod commit_metadata;
pub mod gradient;
pub mod log_table;
pub mod member_health;
pub mod prefetch;
pub mod rate;
pub mod retry_topic;
pub mod run_queue;
pub mod start_offset;
pub mod tracker;
