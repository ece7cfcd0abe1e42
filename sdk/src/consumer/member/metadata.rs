//! Finds partitions that were added shortly before a migration.
//!
//! A client refreshes its metadata every five minutes, and the group cannot switch before it has consumed every partition.

use std::time::Instant;

use tracing::debug;
use zms_core::migration::{Mode, Phase};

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
    /// Refreshes the source's metadata once in `prepare`, and any cluster's while the offsets name an unknown partition.
    pub(super) fn refresh_metadata(&mut self) {
        let Some(moving) = self.route.moving.as_ref().filter(|moving| moving.record.value.is_running())
        else {
            return;
        };
        let record = &moving.record.value;
        let cutover = moving.current_marks().map_or(0, |marks| marks.drain_to.len());
        let needed = cutover.max(self.place.marks.as_ref().map_or(0, Vec::len));
        let known = self.metadata.partitions.max(self.assigned.states().len());
        let prepares = record.phase == Phase::Prepare
            && record.mode != Mode::Forced
            && self.place.handled
            && self.metadata.migration != record.id;
        let is_wanted = prepares || needed > known;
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
                self.metadata = MetadataRefresh { migration: record.id.clone(), partitions, retry };
            }
            outcome => {
                debug!(?outcome, needed, "cannot refresh the topic's partitions; retrying");
                self.metadata.retry.fail(Instant::now());
            }
        }
    }
}
