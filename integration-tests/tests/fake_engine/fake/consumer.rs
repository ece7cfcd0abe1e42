//! The fake consumer, which turns scripted events into listener calls.

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use zms_core::consumer::backpressure::PollSize;
use zms_sdk::producer::FailureKind;
use zms_sdk_client::engine::{
    AssignmentListener, CommittedOffset, ConsumerClient, ConsumerControl, CopyName, EngineError,
    FetchObstacle, GroupAssignment, LogIds, LogRange, OwnershipDeadline, Records, Start, TopicId,
    TopicMetadata,
};

use super::{
    control::FakeControl,
    failure,
    log::{StoredRecord, records},
    state::{Event, Member},
};

pub(super) struct FakeClient {
    pub(super) control: FakeControl,
    pub(super) listener: Arc<dyn AssignmentListener>,
    /// The asynchronous commit, and the time from which its response is available.
    pub(super) commit: Option<(Instant, Vec<CommittedOffset>)>,
}

impl FakeClient {
    fn member<T>(&self, change: impl FnOnce(&mut Member) -> T) -> T {
        change(&mut self.control.cluster.state().members[self.control.member])
    }

    fn apply_assignment(&self, partitions: &[i32]) {
        self.control.resume(partitions);
        let starts: BTreeMap<i32, Start> =
            self.listener.assigned(&self.control, partitions).into_iter().collect();
        let mut state = self.control.cluster.state();
        let state = &mut *state;
        let member = &mut state.members[self.control.member];
        for partition in partitions {
            let log = &state.logs[usize::try_from(*partition).unwrap()];
            let position = match starts.get(partition) {
                Some(Start::At(offset)) => *offset,
                Some(Start::Earliest) => log.low,
                Some(Start::Latest) => log.high,
                None => state.committed.get(partition).copied().unwrap_or(log.high),
            };
            member.held.insert(*partition, position);
        }
        member.assigning.clear();
        state.rebalance();
        self.control.cluster.notify();
    }

    fn revoke(&self, partitions: &[i32], lost: bool) {
        self.listener.revoked(&self.control, partitions, lost);
        self.member(|member| member.held.retain(|p, _| !partitions.contains(p)));
        self.control.cluster.state().rebalance();
        self.control.cluster.notify();
    }
}

impl ConsumerControl for FakeClient {
    fn topic_metadata(&self, timeout: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        self.control.topic_metadata(timeout)
    }
    fn pause(&self, partitions: &[i32]) {
        self.control.pause(partitions);
    }
    fn resume(&self, partitions: &[i32]) {
        self.control.resume(partitions);
    }
    fn seek(&self, partition: i32, start: Start, limit: Duration) -> Result<(), EngineError> {
        self.control.seek(partition, start, limit)
    }
    fn commit(&self, positions: &[CommittedOffset]) -> Result<(), EngineError> {
        self.control.commit(positions)
    }
    fn committed(&self, partitions: &[i32], limit: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        self.control.committed(partitions, limit)
    }
    fn log_ranges(&self, partitions: &[i32], limit: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        self.control.log_ranges(partitions, limit)
    }
    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        limit: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        self.control.offsets_for_times(partitions, timestamp_ms, limit)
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

impl ConsumerClient for FakeClient {
    fn poll(&mut self, limit: Duration, max: usize, into: &mut Vec<Records>) -> Result<(), EngineError> {
        let until = Instant::now() + limit;
        let event = self.member(|member| {
            member.polls += 1;
            let event = member.events.pop_front();
            if let Some(Event::Assign(partitions)) = &event {
                member.assigning.clone_from(partitions);
            }
            event
        });
        if event.is_some() {
            self.control.cluster.notify();
        }
        match event {
            Some(Event::Assign(partitions)) => {
                self.apply_assignment(&partitions);
                let mut state = self.control.cluster.state();
                let stale_offsets = std::mem::take(&mut state.stale_offsets);
                let stale_offsets: Vec<_> = stale_offsets
                    .into_iter()
                    .map(|offset| StoredRecord::new(offset, offset.to_string()))
                    .collect();
                into.extend(records(0, &stale_offsets));
                if state.deliver_at_assignment {
                    state.fetch(self.control.member, max, into);
                }
                return Ok(());
            }
            Some(Event::Revoke(partitions)) => {
                self.revoke(&partitions, false);
                return Ok(());
            }
            Some(Event::Lose(partitions)) => {
                self.revoke(&partitions, true);
                return Ok(());
            }
            Some(Event::Fail(error)) => return Err(error),
            Some(Event::Panic) => panic!("injected by the test"),
            None => {}
        }
        let mut state = self.control.cluster.state();
        state.fetch(self.control.member, max, into);
        while into.is_empty() && state.members[self.control.member].events.is_empty() {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            state = self.control.cluster.changed.wait_timeout(state, left).unwrap().0;
            state.fetch(self.control.member, max, into);
        }
        Ok(())
    }

    fn set_waker(&mut self, waker: Waker) {
        self.control.cluster.wakers.lock().unwrap().push(waker);
    }

    fn assign(&mut self, partitions: &[i32]) -> Result<(), EngineError> {
        self.apply_assignment(partitions);
        Ok(())
    }

    fn partitions(&self, _: Duration) -> Result<i32, EngineError> {
        self.control.cluster.state().partition_requests += 1;
        self.control.respond(|state| Ok(state.partitions()))
    }

    fn known_start(&self, partition: i32) -> Option<i64> {
        Some(self.control.cluster.state().log(partition).low)
    }

    fn begin_commit(&mut self, positions: &[CommittedOffset]) -> Result<(), EngineError> {
        let mut state = self.control.cluster.state();
        state.async_commits += 1;
        let slow = if state.down { state.slow } else { Duration::ZERO };
        self.commit = Some((Instant::now() + slow, positions.to_vec()));
        Ok(())
    }

    fn poll_commit(&mut self) -> Option<Result<(), EngineError>> {
        let mut state = self.control.cluster.state();
        let (_, positions) =
            self.commit.take_if(|(at, _)| !state.withholds_commit_responses && Instant::now() >= *at)?;
        Some(if state.down { Err(failure(FailureKind::Unreachable)) } else { state.commit(&positions) })
    }

    fn close(self: Box<Self>) {
        let held: Vec<i32> = self.member(|member| {
            member.left = true;
            member.held.keys().copied().collect()
        });
        if !held.is_empty() {
            self.revoke(&held, false);
        }
        let state = self.control.cluster.state();
        let slow = state.slow + state.slow_close;
        drop(state);
        std::thread::sleep(slow);
    }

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

impl Drop for FakeClient {
    fn drop(&mut self) {
        let mut state = self.control.cluster.state();
        let member = &mut state.members[self.control.member];
        member.left = true;
        member.held.clear();
        state.rebalance();
        drop(state);
        self.control.cluster.notify();
    }
}
