//! Worker pools on real brokers: crashes with out-of-order completion, resizing, and logs with gaps.

mod crash;
mod log_gaps;
mod resize;
