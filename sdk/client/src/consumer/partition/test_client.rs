//! An in-memory client for unit tests.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use zms_core::consumer::backpressure::PollSize;

use crate::engine::{
    CommittedOffset, ConsumerClient, ConsumerControl, CopyName, EngineError, FailureKind, FetchObstacle,
    GroupAssignment, LogIds, LogRange, OwnershipDeadline, Records, Start, TopicId, TopicMetadata,
};

/// A broker whose partitions have 100 records each.
#[derive(Default)]
pub(crate) struct Broker {
    pub(crate) partitions: i32,
    /// The arguments of each successful `assign`.
    pub(crate) assigned: Vec<Vec<i32>>,
    pub(crate) stored: BTreeMap<i32, CommittedOffset>,
    /// All offsets that were ever stored.
    pub(crate) history: Vec<i64>,
    /// The errors of the next commits and assignments.
    pub(crate) failures: VecDeque<FailureKind>,
    /// Commits with longer metadata are rejected.
    pub(crate) max_metadata_len: Option<usize>,
    /// Withholds the responses to asynchronous commits.
    pub(crate) mute: bool,
    pub(crate) begun: usize,
    response: Option<Result<(), EngineError>>,
}

impl Broker {
    fn commit(&mut self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        self.failures.pop_front().map_or(Ok(()), failure)?;
        if offsets.iter().any(|p| self.max_metadata_len.is_some_and(|longest| p.metadata.len() > longest)) {
            return failure(FailureKind::TooLarge);
        }
        self.history.extend(offsets.iter().map(|position| position.offset));
        self.stored.extend(offsets.iter().map(|position| (position.partition, position.clone())));
        Ok(())
    }
}

#[derive(Clone, Default)]
pub(crate) struct Client(Arc<Mutex<Broker>>);

impl Client {
    pub(crate) fn broker(&self) -> MutexGuard<'_, Broker> {
        self.0.lock()
    }

    pub(crate) fn stored(&self) -> Option<CommittedOffset> {
        self.broker().stored.get(&0).cloned()
    }
}

impl ConsumerControl for Client {
    fn pause(&self, _: &[i32]) {}
    fn resume(&self, _: &[i32]) {}
    fn seek(&self, _: i32, _: Start, _: Duration) -> Result<(), EngineError> {
        unreachable!("nothing moves back")
    }
    fn commit(&self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        self.broker().commit(offsets)
    }
    fn committed(&self, _: &[i32], _: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        Ok(self.broker().stored.values().cloned().collect())
    }
    fn log_ranges(&self, partitions: &[i32], _: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        Ok(partitions.iter().map(|partition| (*partition, LogRange { low: 0, high: 100 })).collect())
    }
    fn offsets_for_times(
        &self,
        _: &[i32],
        _: i64,
        _: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        unreachable!("no time is a start")
    }

    fn topic_metadata(&self, _: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        Ok(None)
    }

    fn log_ids(&self, _: CopyName, _: &[i32], _: Duration) -> Result<LogIds, EngineError> {
        Ok(LogIds::Derived)
    }

    fn truncation(&self, _: i32, _: i64, _: Duration) -> Result<Option<i64>, EngineError> {
        Ok(None)
    }

    fn keeps_commit_metadata(&self) -> bool {
        true
    }

    fn ownership_deadline(&self, _: i32) -> Option<Arc<OwnershipDeadline>> {
        None
    }
}

impl ConsumerClient for Client {
    fn set_waker(&mut self, _: Waker) {}

    fn poll(&mut self, _: Duration, _: usize, _: &mut Vec<Records>) -> Result<(), EngineError> {
        Ok(())
    }
    fn begin_commit(&mut self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        let mut broker = self.broker();
        broker.begun += 1;
        broker.response = Some(broker.commit(offsets));
        Ok(())
    }
    fn poll_commit(&mut self) -> Option<Result<(), EngineError>> {
        let mut broker = self.broker();
        if broker.mute { None } else { broker.response.take() }
    }
    fn assign(&mut self, partitions: &[i32]) -> Result<(), EngineError> {
        let mut broker = self.broker();
        broker.failures.pop_front().map_or(Ok(()), failure)?;
        broker.assigned.push(partitions.to_vec());
        Ok(())
    }
    fn partitions(&self, _: Duration) -> Result<i32, EngineError> {
        Ok(self.broker().partitions)
    }
    fn close(self: Box<Self>) {}

    fn poll_evenly(
        &mut self,
        timeout: Duration,
        size: PollSize,
        into: &mut Vec<Records>,
    ) -> Result<(), EngineError> {
        self.poll(timeout, size.each, into)
    }

    fn report_workers(&mut self, _: usize, _: &[Vec<i32>]) {}

    fn refresh_partitions(&mut self, _: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    fn poll_group_assignment(&mut self) -> Poll<Result<GroupAssignment, EngineError>> {
        Poll::Ready(Ok(GroupAssignment::Undescribed))
    }

    fn known_end(&self, _: i32) -> Option<i64> {
        None
    }

    fn fetch_obstacle(&self, _: i32) -> Option<FetchObstacle> {
        None
    }

    fn known_start(&self, _: i32) -> Option<i64> {
        None
    }

    fn take_replaced_logs(&mut self) -> Vec<i32> {
        Vec::new()
    }

    fn known_topic_id(&self) -> Option<TopicId> {
        None
    }

    fn fetch_position(&self, _: i32) -> Option<i64> {
        None
    }
}

fn failure(kind: FailureKind) -> Result<(), EngineError> {
    Err(EngineError { kind, reason: format!("scripted: {kind:?}") })
}
