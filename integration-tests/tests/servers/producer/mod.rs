//! Producers on a replicated cluster, with rejected batches, recreated topics and edits of the registry.

mod invalid_records;
mod large_dead_letter;
mod new_topic;
mod recreated_topic;
mod registry_edits;
mod rejected_batch;
mod sequence_gap;
