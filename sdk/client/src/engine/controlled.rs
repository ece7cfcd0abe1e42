//! Implements [`ConsumerControl`] by delegation.

use std::{sync::Arc, time::Duration};

use super::{
    CopyName, LogIds, OwnershipDeadline,
    consumer::{CommittedOffset, ConsumerControl, LogRange, Start, TopicMetadata},
    failure::EngineError,
};

/// A client that delegates every [`ConsumerControl`] call to a short-lived view of itself.
pub(crate) trait Controlled {
    type Control<'a>: ConsumerControl
    where
        Self: 'a;

    fn control(&self) -> Self::Control<'_>;
}

impl<T: Controlled> ConsumerControl for T {
    fn pause(&self, partitions: &[i32]) {
        self.control().pause(partitions);
    }

    fn resume(&self, partitions: &[i32]) {
        self.control().resume(partitions);
    }

    fn seek(&self, partition: i32, start: Start, timeout: Duration) -> Result<(), EngineError> {
        self.control().seek(partition, start, timeout)
    }

    fn commit(&self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        self.control().commit(offsets)
    }

    fn committed(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        self.control().committed(partitions, timeout)
    }

    fn log_ranges(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        self.control().log_ranges(partitions, timeout)
    }

    fn log_ids(&self, copy: CopyName, partitions: &[i32], timeout: Duration) -> Result<LogIds, EngineError> {
        self.control().log_ids(copy, partitions, timeout)
    }

    fn truncation(&self, partition: i32, offset: i64, timeout: Duration) -> Result<Option<i64>, EngineError> {
        self.control().truncation(partition, offset, timeout)
    }

    fn topic_metadata(&self, timeout: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        self.control().topic_metadata(timeout)
    }

    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        self.control().offsets_for_times(partitions, timestamp_ms, timeout)
    }

    fn keeps_commit_metadata(&self) -> bool {
        self.control().keeps_commit_metadata()
    }

    fn ownership_deadline(&self, partition: i32) -> Option<Arc<OwnershipDeadline>> {
        self.control().ownership_deadline(partition)
    }
}
