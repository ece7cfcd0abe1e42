//! Producers with paused and killed brokers, and with a dead cluster next to a healthy one.

mod broker_loss;
mod dead_cluster;
mod recovery;
mod soak;
mod stalled_source;
mod wide;
