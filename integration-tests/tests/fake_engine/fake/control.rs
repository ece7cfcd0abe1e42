//! The requests of a fake consumer to its cluster.

use std::{sync::Arc, time::Duration};

use zms_sdk::producer::FailureKind;
use zms_sdk_client::engine::{
    CommittedOffset, ConsumerControl, CopyName, EngineError, LogIds, LogRange, OwnershipDeadline, Start,
    TopicMetadata,
};

use super::{cluster::FakeCluster, failure, state::State};

#[derive(Debug)]
pub(super) struct FakeControl {
    pub(super) cluster: Arc<FakeCluster>,
    pub(super) member: usize,
}

impl FakeControl {
    pub(super) fn respond<T>(
        &self,
        operation: impl FnOnce(&mut State) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let mut state = self.cluster.state();
        if state.down {
            state.hanging_requests += 1;
            while state.hangs {
                state = self.cluster.changed.wait_timeout(state, Duration::from_millis(20)).unwrap().0;
            }
            state.hanging_requests -= 1;
            let slow = state.slow;
            drop(state);
            std::thread::sleep(slow);
            return Err(failure(FailureKind::Unreachable));
        }
        operation(&mut state)
    }
}

impl ConsumerControl for FakeControl {
    fn topic_metadata(&self, _: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        self.respond(|state| {
            Ok(Some(TopicMetadata { id: state.topic_id, cluster: None, partitions: state.partitions() }))
        })
    }

    fn pause(&self, partitions: &[i32]) {
        self.cluster.state().members[self.member].paused.extend(partitions);
    }

    fn resume(&self, partitions: &[i32]) {
        self.cluster.state().members[self.member].paused.retain(|p| !partitions.contains(p));
        self.cluster.notify();
    }

    fn seek(&self, partition: i32, start: Start, _: Duration) -> Result<(), EngineError> {
        self.respond(|state| {
            let Start::At(offset) = start else { unreachable!("starts are resolved") };
            let held = &mut state.members[self.member].held;
            *held.get_mut(&partition).ok_or_else(|| failure(FailureKind::Other))? = offset;
            Ok(())
        })
    }

    fn commit(&self, positions: &[CommittedOffset]) -> Result<(), EngineError> {
        self.respond(|state| state.commit(positions))
    }

    fn committed(&self, partitions: &[i32], _: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        self.respond(|state| {
            let known = partitions.iter().filter_map(|p| Some((*p, *state.committed.get(p)?)));
            let text = |partition| state.commit_metadata.get(&partition).cloned().unwrap_or_default();
            Ok(known
                .map(|(partition, offset)| CommittedOffset { partition, offset, metadata: text(partition) })
                .collect())
        })
    }

    fn log_ranges(&self, partitions: &[i32], _: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        self.respond(|state| {
            let range = |&partition: &i32| {
                let log = state.log(partition);
                if state.leaderless.contains(&partition) {
                    return Err(failure(FailureKind::Unreachable));
                }
                Ok((partition, LogRange { low: log.low, high: log.high }))
            };
            partitions.iter().map(range).collect()
        })
    }

    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        _: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        self.respond(|state| {
            if let Some(error) = state.time_errors.pop_front() {
                return Err(error);
            }
            let first = |&partition: &i32| {
                let log = state.log(partition);
                let found =
                    log.records.iter().find(|record| state.epoch_ms + record.time_ms() >= timestamp_ms);
                (partition, found.map(|record| record.offset))
            };
            Ok(partitions.iter().map(first).collect())
        })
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
