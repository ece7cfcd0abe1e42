//! Producers on a real cluster that breaks under them: brokers that stand still, die and come back, partitions without a
//! leader, too few replicas, batches that are refused, and a dead cluster beside a live one.

mod broker_loss;
mod dead_cluster;
mod invalid_records;
mod large_dead_letter;
mod recreated_topic;
mod registry_edits;
mod rejected_batch;
mod soak;
mod support;
