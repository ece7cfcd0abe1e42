//! The commit metadata of a group whose service stores its own offsets.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use zms_core::{
    consumer::commit_metadata::{HistoryWords, StoredProgress},
    metadata::ConsumeFrom,
    routing::{
        history::{TopicHistory, offset_of},
        route::GroupRoute,
    },
};

use crate::engine::CommittedOffset;

/// The progress in each log of one client, with the commit that it belongs to.
pub(crate) struct StoredLogs {
    known: Mutex<BTreeMap<i32, (StoredProgress, i64)>>,
    /// Where the topic's own records begin in these logs. `None` if the group may have begun anywhere.
    first_offsets: Option<Vec<i64>>,
}

impl StoredLogs {
    pub(crate) fn new(route: &GroupRoute, consume_from: ConsumeFrom) -> Self {
        let stays = route.moving.as_ref().map_or_default(|migration| TopicHistory::new(migration, 0).stays);
        let first = stays.into_iter().rfind(|stay| stay.cluster == route.cluster.name && !stay.is_return);
        let first_offsets =
            (consume_from == ConsumeFrom::Earliest).then(|| first.map_or_default(|it| it.start));
        Self { known: Mutex::default(), first_offsets }
    }

    /// Notes the commit that a partition has at its assignment.
    pub(crate) fn read(&self, partition: i32, commit: Option<&CommittedOffset>, log_id: &str) {
        let progress =
            commit.and_then(|it| Some((HistoryWords::decode(&it.metadata, Some(log_id)).stored?, it.offset)));
        let mut known = self.known.lock();
        known.remove(&partition);
        known.extend(progress.map(|progress| (partition, progress)));
    }

    /// Returns the offset at which the service continues, given its `row`. `None` leaves that to the group.
    pub(crate) fn position(&self, partition: i32, row: Option<i64>) -> Option<i64> {
        let known = self.known.lock().get(&partition).copied();
        known.map(|(progress, committed)| progress.position(row, committed)).or(row)
    }

    /// Notes that a partition starts at `offset`, and returns the progress for its commits.
    ///
    /// A log that has a row but no progress was begun under release 0.1.5, or a reset has replaced its
    /// commit.
    pub(crate) fn begin(&self, partition: i32, offset: i64, has_row: bool) -> StoredProgress {
        let earliest =
            self.first_offsets.as_ref().filter(|_| has_row).map(|first| offset_of(first, partition));
        let first = StoredProgress { began: earliest.unwrap_or(offset).min(offset), handled: offset };
        let progress = self.progress_at(partition, offset).unwrap_or(first);
        self.known.lock().insert(partition, (progress, offset));
        progress
    }

    /// Returns the progress of a partition that starts at `offset`, if the service has begun its log.
    pub(crate) fn progress_at(&self, partition: i32, offset: i64) -> Option<StoredProgress> {
        let (progress, committed) = *self.known.lock().get(&partition)?;
        Some(if offset == committed { progress } else { StoredProgress { handled: offset, ..progress } })
    }
}
