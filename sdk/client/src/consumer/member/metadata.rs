//! Finds partitions that were added shortly before a migration.
//!
//! A client refreshes its metadata every five minutes, and the group cannot switch before it has consumed every partition.

use std::time::{Duration, Instant};

use tracing::debug;
use zms_core::routing::cutover::ClientTarget;

use super::REQUEST_TIMEOUT;
use crate::{
    consumer::partition::{assigned::AssignedPartitions, timer::Timer},
    engine::ConsumerClient,
};

/// The timeout of a refresh that can also wait for the cutover. An unresponsive target must not delay a shutdown.
const EARLY_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) struct MetadataRefresh {
    /// The id of the migration during which the metadata was last refreshed.
    migration: String,
    /// The partition count found then.
    partitions: usize,
    retry: Timer,
}

impl MetadataRefresh {
    pub(super) fn new(now: Instant) -> Self {
        Self { migration: String::new(), partitions: 0, retry: Timer::new(now) }
    }

    /// Refreshes the metadata once if the target asks for it, and for as long as the target expects unknown partitions.
    pub(super) fn poll(
        &mut self,
        client: &mut dyn ConsumerClient,
        target: &ClientTarget,
        assigned: &AssignedPartitions,
    ) {
        let Some((id, needed)) = target.expected_partitions() else { return };
        let known = self.partitions.max(assigned.states().len());
        // The client on the target asks before it joins. At the cutover, the request would delay its first records.
        let wants_refresh = target.wants_metadata_refresh() || !target.placement.handled;
        let is_wanted = needed > known || (wants_refresh && self.migration != id);
        if !is_wanted || !self.retry.is_due(Instant::now()) {
            return;
        }
        let is_early = needed <= known && !target.wants_metadata_refresh();
        let refreshed =
            client.partitions(if is_early { EARLY_TIMEOUT } else { REQUEST_TIMEOUT }).and_then(|count| {
                let count = usize::try_from(count).unwrap_or_default();
                if count > known {
                    client.refresh_partitions(REQUEST_TIMEOUT)?;
                }
                Ok(count)
            });
        match refreshed {
            Ok(partitions) if partitions >= needed => {
                let retry = Timer::new(Instant::now());
                *self = Self { migration: id.to_owned(), partitions, retry };
            }
            outcome => {
                debug!(?outcome, needed, "cannot refresh the topic's partitions; retrying");
                self.retry.fail(Instant::now());
            }
        }
    }
}
