//! Worker pools on real brokers: crashes with out-of-order completion, rebalances, resizing, and logs with gaps.

mod crash;
mod log_gaps;
mod resize;
mod soak;
