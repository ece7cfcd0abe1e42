pub(super) mod error;
pub(super) mod stats;
pub(super) mod topic_metrics;
pub(super) mod waits;
