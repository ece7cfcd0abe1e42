//! The pool of workers on real brokers: crashes with work done out of order, members that come and go, changes of size,
//! and logs with holes or a new beginning.

mod crash;
mod log_gaps;
mod resize;
mod soak;
