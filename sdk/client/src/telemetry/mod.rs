//! Metrics and the statistics reports that ZMS collects.

pub(crate) mod metrics;
pub(crate) mod statistics;
