//! The broker behaviour that migrations rely on, tested on real brokers.

mod config_fence;
mod end_offsets;
mod groups;
mod support;
