//! Producers on a failing cluster: paused and killed brokers, leaderless partitions, too few replicas, rejected
//! batches, and a dead cluster next to a healthy one.

mod broker_loss;
mod dead_cluster;
mod invalid_records;
mod large_dead_letter;
mod recreated_topic;
mod registry_edits;
mod rejected_batch;
mod soak;
mod support;
