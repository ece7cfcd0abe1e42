//! Finds partitions that were added shortly before a migration.
//!
//! A client refreshes its metadata every five minutes, and the group cannot switch before it has consumed every partition.

use std::time::Instant;

use tracing::debug;

use super::{Member, QUESTION_LIMIT};
use crate::consumer::partition::timer::Timer;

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
}

impl Member {
    /// Refreshes the metadata once if the target asks for it, and for as long as the target expects unknown partitions.
    pub(super) fn refresh_metadata(&mut self) {
        let Some((id, needed)) = self.target.expected_partitions() else { return };
        let known = self.metadata.partitions.max(self.assigned.states().len());
        let is_wanted =
            needed > known || (self.target.wants_metadata_refresh() && self.metadata.migration != id);
        if !is_wanted || !self.metadata.retry.is_due(Instant::now()) || self.failure().is_some() {
            return;
        }
        let refreshed = self.client.partitions(QUESTION_LIMIT).and_then(|count| {
            let count = usize::try_from(count).unwrap_or_default();
            if count > known {
                self.client.refresh_partitions(QUESTION_LIMIT)?;
            }
            Ok(count)
        });
        match refreshed {
            Ok(partitions) if partitions >= needed => {
                let retry = Timer::new(Instant::now());
                self.metadata = MetadataRefresh { migration: id.to_owned(), partitions, retry };
            }
            outcome => {
                debug!(?outcome, needed, "cannot refresh the topic's partitions; retrying");
                self.metadata.retry.fail(Instant::now());
            }
        }
    }
}
