//! Keeps a topic held after a partition increase until its client partitions by the new count.
//!
//! librdkafka applies a metadata response to its partitioner before it returns the response, and lowers a topic's partition
//! count only if the topic's id has changed. One response with the new count is therefore enough.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep};
use zms_core::migration::Barrier;

use super::route_swap::{Cutover, CutoverState};
use crate::{
    engine::FailureKind,
    producer::pipeline::{ActiveRoute, ClientBinding},
    util::clock::unix_ms,
};

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// After this long, the periodic maintenance takes over the retries.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A partition increase that a client is not known to have applied.
pub(super) struct AddedPartitions {
    growth: Barrier,
    binding: Arc<ClientBinding>,
    /// The topic's previous route preceded the increase, which is therefore recent whatever the clocks say.
    is_new: bool,
}

impl AddedPartitions {
    /// Returns the last increase on the cluster of `next`, unless its client has confirmed it.
    pub(super) fn unconfirmed(current: Option<&ActiveRoute>, next: &ActiveRoute) -> Option<Self> {
        let last =
            |route: &ActiveRoute| route.route.moving.as_ref()?.record.value.last_growth_on(next.cluster());
        let confirmed = next.binding.confirmed_partitions.load(Ordering::Relaxed);
        let growth = last(next).filter(|growth| growth.partitions != confirmed)?;
        let is_new = current.is_some_and(|current| last(current).as_ref() != Some(&growth));
        Some(Self { growth, binding: next.binding.clone(), is_new })
    }

    /// Refreshes the client's metadata until it has the partitions. Returns `false` if the topic must stay held.
    pub(super) async fn confirm(&self, cutover: &Cutover, state: &mut CutoverState) -> bool {
        let (topic, shared) = (&cutover.pipeline.name, &cutover.pipeline.shared);
        let (partitions, deadline) = (self.growth.partitions, Instant::now() + TIMEOUT);
        // A newer route may say that this cluster is dead.
        state.allow_next_route();
        loop {
            let timeout = shared.config.options.metadata_timeout;
            let response = self.binding.lease.fetch_metadata(topic, timeout, &shared.runtime).await;
            let count = response.as_ref().map_or(0, |info| usize::try_from(info.partitions).unwrap_or(0));
            let is_over = Instant::now() >= deadline;
            // Long after the increase, the topic was created again, or the client refreshes when it connects.
            let may_be_stale = (self.is_new && !is_over) || self.growth.is_recent(unix_ms());
            if count >= partitions || !may_be_stale {
                self.binding.confirmed_partitions.store(partitions, Ordering::Relaxed);
                return true;
            }
            if cutover.has_newer_route() || response.as_ref().is_err_and(|it| it.kind == FailureKind::Purged)
            {
                return false;
            }
            if is_over {
                tracing::warn!(%topic, partitions, ?response, "sends are held until a broker reports the added partitions");
                return false;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}
