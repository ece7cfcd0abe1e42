//! Questions and orders to a consumer on its own thread.

use std::time::{Duration, Instant};

use rdkafka::{Offset, TopicPartitionList};

use super::{
    consumer::Membership,
    error::{coded, failure, translated},
    ffi::{Consumer, ErrorCode, ListEntry, RebalanceHandler},
    intake::Unparked,
    log_range::known_log_ranges,
};
use crate::engine::{
    CommittedOffset, ConsumerControl, EngineError, FailureKind, LogRange, Start, TopicMetadata,
};

/// How long a commit waits for the broker's answer. It may still succeed after that. Short, as the client is not polled
/// meanwhile: a coordinator that is down must not keep messages of other brokers, nor news of a move, waiting.
const COMMIT_LIMIT: Duration = Duration::from_secs(3);
/// How long a revocation waits for a commit in flight. librdkafka does not rejoin the group before the response either.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A consumer as its listener and its owner see it.
pub(super) struct Control<'a> {
    consumer: &'a Consumer<Membership>,
    topic: &'a str,
}

impl<'a> Control<'a> {
    pub(super) fn new(consumer: &'a Consumer<Membership>, topic: &'a str) -> Self {
        Self { consumer, topic }
    }

    /// Has the library throw away what it fetched ahead of partitions that have been closed for long.
    pub(super) fn park(&self) {
        let intake = &self.consumer.context().intake;
        let overdue = intake.park(Instant::now());
        if !overdue.is_empty() {
            self.answered("pause", self.consumer.pause(&self.list(&overdue)));
            intake.discard(&overdue);
        }
    }

    /// Has the library fetch nothing of partitions that are about to be assigned, until they are resumed.
    pub(super) fn keep_waiting(&self, partitions: &[i32]) {
        if partitions.is_empty() {
            return;
        }
        self.answered("pause", self.consumer.pause(&self.list(partitions)));
        self.consumer.context().intake.parked(partitions);
    }

    /// Forgets that partitions which are taken away are parked: the library would remember it until they come back.
    pub(super) fn release(&self, partitions: &[i32]) {
        self.unpark(&self.consumer.context().intake.open(partitions));
    }

    fn unpark(&self, parked: &[Unparked]) {
        if parked.is_empty() {
            return;
        }
        // Where the library itself would go on may lie behind an error, and the message in its place be missed.
        for (partition, next) in parked {
            if let Some(next) = next {
                let moved = self.consumer.seek(self.topic, *partition, Offset::Offset(*next), Duration::ZERO);
                self.answered("seek", moved);
            }
        }
        let partitions: Vec<i32> = parked.iter().map(|(partition, _)| *partition).collect();
        self.answered("resume", self.consumer.resume(&self.list(&partitions)));
    }

    fn answered(&self, order: &str, result: Result<(), ErrorCode>) {
        if let Err(error) = result {
            self.consumer
                .context()
                .log
                .note(order, &format!("the client refused to {order} partitions: {error}"));
        }
    }

    fn list(&self, partitions: &[i32]) -> TopicPartitionList {
        let mut list = TopicPartitionList::with_capacity(partitions.len());
        for partition in partitions {
            list.add_partition(self.topic, *partition);
        }
        list
    }

    pub(super) fn begin_commit(&self, positions: &[CommittedOffset]) -> Result<(), EngineError> {
        self.consumer.commits().begin(self.consumer.client(), positions_list(self.topic, positions)?);
        Ok(())
    }

    pub(super) fn poll_commit(&self) -> Option<Result<(), EngineError>> {
        self.consumer.commits().poll(self.consumer.client()).map(|response| ended(self.topic, response))
    }

    /// Prepares a revocation. A queued commit must not be sent after it, where it would overwrite the next owner's
    /// offsets, and the final commit cannot be sent while another is in flight.
    pub(super) fn drain_commits(&self, may_wait: bool) {
        self.consumer.commits().drain(if may_wait { DRAIN_TIMEOUT } else { Duration::ZERO });
    }
}

impl ConsumerControl for Control<'_> {
    fn pause(&self, partitions: &[i32]) {
        self.consumer.context().intake.close(partitions);
    }

    fn resume(&self, partitions: &[i32]) {
        self.unpark(&self.consumer.context().intake.open(partitions));
    }

    fn seek(&self, partition: i32, start: Start, limit: Duration) -> Result<(), EngineError> {
        self.consumer.seek(self.topic, partition, offset_of(start), limit).map_err(|code| {
            failure(FailureKind::Other, format!("cannot seek {}/{partition}: {code}", self.topic))
        })?;
        self.consumer.context().intake.moved(partition, start);
        Ok(())
    }

    fn commit(&self, positions: &[CommittedOffset]) -> Result<(), EngineError> {
        if positions.is_empty() {
            return Ok(());
        }
        let offsets = positions_list(self.topic, positions)?;
        ended(self.topic, self.consumer.commits().commit(self.consumer.client(), &offsets, COMMIT_LIMIT))
    }

    fn committed(&self, partitions: &[i32], limit: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        committed(self.consumer.committed(&mut self.list(partitions), limit).map_err(coded)?)
    }

    fn log_ranges(&self, partitions: &[i32], limit: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        match known_log_ranges(self.consumer.client(), self.topic, partitions, limit)? {
            (found, Some(failure)) if found.is_empty() => Err(failure),
            (found, _) => Ok(found.into_iter().collect()),
        }
    }

    fn topic_metadata(&self, timeout: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        self.consumer
            .context()
            .topic_ids
            .topic_metadata(self.consumer.client(), self.topic, timeout)
            .map(Some)
    }

    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        limit: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        offsets_for_times(self.consumer, self.list(partitions), timestamp_ms, limit)
    }
}

/// Where librdkafka is to start.
pub(super) fn offset_of(start: Start) -> Offset {
    match start {
        Start::Earliest => Offset::Beginning,
        Start::Latest => Offset::End,
        Start::At(offset) => Offset::Offset(offset),
    }
}

/// Positions of a topic as the library wants them.
pub(super) fn positions_list(
    topic: &str,
    positions: &[CommittedOffset],
) -> Result<TopicPartitionList, EngineError> {
    let mut list = TopicPartitionList::with_capacity(positions.len());
    for position in positions {
        let mut entry = list.add_partition(topic, position.partition);
        entry.set_offset(Offset::Offset(position.offset)).map_err(|error| translated(&error))?;
        if !position.metadata.is_empty() {
            entry.set_metadata(&position.metadata);
        }
    }
    Ok(list)
}

/// How a commit ended, by its answer.
pub(super) fn ended(topic: &str, answer: Result<Vec<ListEntry>, ErrorCode>) -> Result<(), EngineError> {
    let entries = answer.map_err(coded)?;
    match entries.into_iter().find(|entry| entry.error != ErrorCode::NO_ERROR) {
        Some(entry) => Err(EngineError {
            reason: format!("commit of {topic}/{} at {}: {}", entry.partition, entry.offset, entry.error),
            ..coded(entry.error)
        }),
        None => Ok(()),
    }
}

/// The first offset of each partition whose message is not older than a time; `None` behind the last message.
pub(super) fn offsets_for_times<C: RebalanceHandler>(
    consumer: &Consumer<C>,
    mut list: TopicPartitionList,
    timestamp_ms: i64,
    limit: Duration,
) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
    // Nothing is older than the epoch, and a negative number would mean something else.
    list.set_all_offsets(Offset::Offset(timestamp_ms.max(0))).map_err(|error| translated(&error))?;
    let entries = consumer.offsets_for_times(&mut list, limit).map_err(coded)?;
    let failed = entries.iter().find(|entry| entry.error != ErrorCode::NO_ERROR);
    let answered = entries.iter().filter(|entry| entry.error == ErrorCode::NO_ERROR);
    // Behind the last message the library answers with its number for the end, which is negative.
    let found: Vec<_> =
        answered.map(|entry| (entry.partition, Some(entry.offset).filter(|offset| *offset >= 0))).collect();
    match failed {
        Some(failed) if found.is_empty() => Err(coded(failed.error)),
        _ => Ok(found),
    }
}

/// Committed positions, as they were answered; partitions without one are left out.
pub(super) fn committed(entries: Vec<ListEntry>) -> Result<Vec<CommittedOffset>, EngineError> {
    let mut positions = Vec::with_capacity(entries.len());
    for entry in entries {
        if entry.error != ErrorCode::NO_ERROR {
            return Err(coded(entry.error));
        }
        if entry.offset >= 0 {
            positions.push(CommittedOffset {
                partition: entry.partition,
                offset: entry.offset,
                metadata: entry.metadata,
            });
        }
    }
    Ok(positions)
}
