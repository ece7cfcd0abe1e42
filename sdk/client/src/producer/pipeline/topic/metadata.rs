//! Fetches a topic's metadata before a send needs it.

use tokio::time::Instant;

use super::TopicPipeline;
use crate::{
    engine::{EngineError, FailureKind},
    producer::{clients::ClientLease, pipeline::route::ActiveRoute},
};

impl TopicPipeline {
    /// Prefetches the topic's metadata with the client of `route`, so that the first send does not wait for it. A failure
    /// is only logged.
    pub(crate) async fn warm_up(&self, route: &ActiveRoute) {
        if self.skips_warm_up(&route.binding.lease) {
            return;
        }
        let began = Instant::now();
        match self.fetch_metadata(&route.binding.lease).await {
            Ok(()) => route.on_metadata(),
            Err(EngineError { kind, reason }) => {
                if kind == FailureKind::Unreachable && !route.binding.has_metadata() {
                    route.binding.activity.mark_timed_out(&route.counters.waits, began..Instant::now());
                }
                tracing::warn!(topic = %self.name, cluster = %route.cluster(), reason, "cannot fetch the topic's metadata");
            }
        }
    }

    /// Returns whether this is an unused topic on a client with many topics. librdkafka keeps 8 KiB for every topic that
    /// it was ever asked about, and scans all of them periodically.
    pub(crate) fn skips_warm_up(&self, lease: &ClientLease) -> bool {
        lease.has_many_topics() && !self.meter.has_results() && self.gate.in_flight() == 0
    }

    pub(crate) async fn fetch_metadata(&self, lease: &ClientLease) -> Result<(), EngineError> {
        let timeout = self.shared.config.options.metadata_timeout;
        lease.fetch_metadata(&self.name, timeout, &self.shared.runtime).await.map(drop)
    }
}
