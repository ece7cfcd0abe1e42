//! Pause, seek, commit and offset lookups, for the polling thread and its rebalance listener.

use std::{collections::HashSet, sync::Arc, time::Duration};

use rdkafka::TopicPartitionList;

use super::{context::ConsumerContext, seek::seek_and_cancel_lookup};
use crate::{
    engine::{
        CommittedOffset, ConsumerControl, CopyName, EngineError, FailureKind, LogIds, LogRange,
        OwnershipDeadline, Start, TopicMetadata,
    },
    kafka::{
        error::{failure, from_code},
        ffi::{Consumer, set_leader_epochs},
        metadata::topic_metadata,
        offsets::{
            commit_result, known_log_ranges, offset_list, offset_of, offsets_for_times, parse_committed,
            partition_list,
        },
    },
};

/// How long a synchronous commit waits; it may still succeed later. The client is not polled meanwhile, so a dead
/// coordinator must not delay records from other brokers, or a migration, for long.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a revocation waits for a commit in flight. librdkafka does not rejoin the group before the response either.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A borrowed view of a consumer that implements [`ConsumerControl`].
pub(crate) struct Control<'a> {
    consumer: &'a Consumer<ConsumerContext>,
    context: &'a ConsumerContext,
    topic: &'a str,
}

impl<'a> Control<'a> {
    pub(super) fn new(consumer: &'a Consumer<ConsumerContext>) -> Self {
        let context = consumer.context();
        Self { consumer, context, topic: &context.topic }
    }

    /// Adds the leader epochs, with which the next owner of a partition notices a truncation.
    pub(super) fn commit_list(&self, offsets: &[CommittedOffset]) -> Result<TopicPartitionList, EngineError> {
        let mut list = offset_list(self.topic, offsets)?;
        let prefetch = self.context.prefetch.lock();
        // An epoch without metadata shows `zmsctl` that another client library has made the commit.
        let unmarked: HashSet<_> =
            offsets.iter().filter(|it| it.metadata.is_empty()).map(|it| it.partition).collect();
        set_leader_epochs(&mut list, |partition, offset| {
            prefetch.epoch_before(partition, offset).filter(|_| !unmarked.contains(&partition))
        });
        Ok(list)
    }

    /// If a rebalance could not read the commits, another client has looked up the start offsets, but does
    /// not pass on their epochs.
    fn read_missing_epochs(&self, timeout: Duration) {
        let unread = self.context.prefetch.lock().take_unread_commits();
        if self.context.is_in_group
            && !unread.is_empty()
            && let Err(error) = self.committed(&unread, timeout)
        {
            let text = format!("a truncation since the last commit would go unnoticed: {error}");
            self.context.log.warn("validation", &text);
        }
    }

    /// Prepares a revocation. A queued commit must not be sent after it, where it would overwrite the next owner's
    /// offsets, and the final commit cannot be sent while another is in flight.
    pub(super) fn drain_commits(&self, may_wait: bool) {
        self.consumer.commits().drain(if may_wait { DRAIN_TIMEOUT } else { Duration::ZERO });
    }
}

impl ConsumerControl for Control<'_> {
    fn pause(&self, partitions: &[i32]) {
        self.context.prefetch.lock().pause(partitions);
    }

    fn resume(&self, partitions: &[i32]) {
        self.context.prefetch.lock().resume(self.consumer, partitions);
        // The records that arrived during the pause are not reported again.
        self.context.poll_waker.notify();
    }

    fn seek(&self, partition: i32, start: Start, timeout: Duration) -> Result<(), EngineError> {
        self.read_missing_epochs(timeout);
        let needs_cancelling = |offset| self.context.prefetch.lock().may_lose_seek(partition, offset);
        let sought = match start {
            Start::At(offset) if needs_cancelling(offset) => {
                seek_and_cancel_lookup(self.consumer, partition, offset, timeout)
            }
            _ => self.consumer.seek(self.topic, partition, offset_of(start), timeout),
        };
        sought.map_err(|code| {
            failure(FailureKind::Other, format!("cannot seek {}/{partition}: {code}", self.topic))
        })?;
        self.context.prefetch.lock().set_position(self.consumer, partition, start);
        Ok(())
    }

    fn commit(&self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let offsets = self.commit_list(offsets)?;
        let response = self.consumer.commits().commit(self.consumer.client(), &offsets, COMMIT_TIMEOUT);
        commit_result(self.topic, response)
    }

    fn committed(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        let mut list = partition_list(self.topic, partitions);
        let commits = self.consumer.committed(&mut list, timeout).map_err(from_code)?;
        self.context.prefetch.lock().set_commits(&commits);
        parse_committed(commits)
    }

    fn log_ranges(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        match known_log_ranges(self.consumer.client(), self.topic, partitions, timeout)? {
            (found, Some(failure)) if found.is_empty() => Err(failure),
            (found, _) => Ok(found.into_iter().collect()),
        }
    }

    fn topic_metadata(&self, timeout: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        topic_metadata(self.consumer.client(), self.topic, timeout).map(Some)
    }

    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        offsets_for_times(self.consumer, partition_list(self.topic, partitions), timestamp_ms, timeout)
    }

    fn keeps_commit_metadata(&self) -> bool {
        true
    }

    fn ownership_deadline(&self, _partition: i32) -> Option<Arc<OwnershipDeadline>> {
        self.context.session.as_ref().map(|session| Arc::clone(&session.deadline))
    }

    fn log_ids(&self, _: CopyName, _: &[i32], _: Duration) -> Result<LogIds, EngineError> {
        Ok(LogIds::Derived)
    }

    fn truncation(&self, _: i32, _: i64, _: Duration) -> Result<Option<i64>, EngineError> {
        Ok(None)
    }
}
