//! Pause, seek, commit and offset lookups, for the polling thread and its rebalance listener.

use std::time::{Duration, Instant};

use rdkafka::Offset;

use super::context::ConsumerContext;
use crate::{
    engine::{CommittedOffset, ConsumerControl, EngineError, FailureKind, LogRange, Start, TopicMetadata},
    kafka::{
        error::{failure, from_code},
        ffi::{Consumer, ErrorCode, watermarks},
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

    /// Parks the partitions that have been paused for long, which discards their prefetched records.
    pub(super) fn park(&self) {
        let queues = &self.context.queues;
        let overdue = queues.park(Instant::now(), |partition| {
            Some(watermarks(self.consumer.client(), self.topic, partition)?.1)
        });
        if !overdue.is_empty() {
            self.log_failure("pause", self.consumer.pause(&partition_list(self.topic, &overdue)));
            queues.discard(&overdue);
        }
    }

    /// Stops librdkafka from fetching partitions that are about to be assigned, until they are resumed.
    pub(super) fn pause_until_seek(&self, partitions: &[i32]) {
        if partitions.is_empty() {
            return;
        }
        self.log_failure("pause", self.consumer.pause(&partition_list(self.topic, partitions)));
        self.context.queues.mark_parked(partitions);
    }

    fn log_failure(&self, operation: &str, result: Result<(), ErrorCode>) {
        if let Err(error) = result {
            self.context.log.warn(operation, &format!("cannot {operation} partitions: {error}"));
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
        self.context.queues.pause(partitions);
    }

    fn resume(&self, partitions: &[i32]) {
        let parked = self.context.queues.resume(partitions);
        if parked.is_empty() {
            return;
        }
        let seek = || {
            for (partition, next) in &parked {
                let Some(next) = next else { continue };
                let moved = self.consumer.seek(self.topic, *partition, Offset::Offset(*next), Duration::ZERO);
                self.log_failure("seek", moved);
            }
        };
        // librdkafka's own position may have advanced past an error, which would skip the record at that offset.
        seek();
        let partitions: Vec<i32> = parked.iter().map(|(partition, _)| *partition).collect();
        self.log_failure("resume", self.consumer.resume(&partition_list(self.topic, &partitions)));
        // Resuming does not wake librdkafka's broker thread, which sleeps for up to a second if it has nothing else to fetch.
        // A seek to an offset above 0 does.
        seek();
    }

    fn seek(&self, partition: i32, start: Start, timeout: Duration) -> Result<(), EngineError> {
        self.consumer.seek(self.topic, partition, offset_of(start), timeout).map_err(|code| {
            failure(FailureKind::Other, format!("cannot seek {}/{partition}: {code}", self.topic))
        })?;
        self.context.queues.set_position(partition, start);
        Ok(())
    }

    fn commit(&self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let offsets = offset_list(self.topic, offsets)?;
        let response = self.consumer.commits().commit(self.consumer.client(), &offsets, COMMIT_TIMEOUT);
        commit_result(self.topic, response)
    }

    fn committed(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        let mut list = partition_list(self.topic, partitions);
        parse_committed(self.consumer.committed(&mut list, timeout).map_err(from_code)?)
    }

    fn log_ranges(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        match known_log_ranges(self.consumer.client(), self.topic, partitions, timeout)? {
            (found, Some(failure)) if found.is_empty() => Err(failure),
            (found, _) => Ok(found.into_iter().collect()),
        }
    }

    fn topic_metadata(&self, timeout: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        self.context.topic_ids.topic_metadata(self.consumer.client(), self.topic, timeout).map(Some)
    }

    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        offsets_for_times(self.consumer, partition_list(self.topic, partitions), timestamp_ms, timeout)
    }
}
