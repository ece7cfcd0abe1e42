//! The consumer's requests about offsets, which the assignment listener may make too.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::{join_all, try_join_all};

use super::{
    RocketMqConsumer,
    commit::{Commit, not_owned},
    lease::Lease,
    retry_queue::FIRST_RETRY_PARTITION,
};
use crate::{
    engine::{
        CommittedOffset, ConsumerControl, CopyName, EngineError, FailureKind, LogIds, LogRange,
        OwnershipDeadline, Start, TopicMetadata,
    },
    rocketmq::{
        broker::{Broker, Pull},
        error::failure,
        group::TopicQueue,
        names::READER_GROUP,
    },
};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

impl RocketMqConsumer {
    pub(super) fn prepare_commit(&self, offsets: &[CommittedOffset]) -> Result<Commit, EngineError> {
        let with_lease = |commit: &CommittedOffset| match self.lease(commit.partition) {
            None if self.membership.is_some() => Err(not_owned(commit.partition)),
            lease => Ok((commit.clone(), lease)),
        };
        let commits = offsets.iter().map(with_lease).collect::<Result<_, _>>()?;
        Ok(Commit::new(&self.shared, commits, self.shared.group_start.unwritten(offsets)))
    }

    fn lease(&self, partition: i32) -> Option<Arc<Lease>> {
        self.partitions.borrow().get(&partition)?.lease.clone()
    }

    async fn locate(&self, partition: i32) -> Result<(TopicQueue, Broker), EngineError> {
        self.shared.locate(partition, self.lease(partition).as_deref()).await
    }

    /// Runs `query` for each partition, and omits those whose broker fails, unless all do.
    fn query_each<T>(
        &self,
        partitions: &[i32],
        timeout: Duration,
        query: impl AsyncFn(TopicQueue, Broker) -> Result<T, EngineError>,
    ) -> Result<Vec<(i32, T)>, EngineError> {
        let one = async |partition: i32| {
            let located =
                async { self.locate(partition).await.map(|(queue, broker)| query(queue, broker))?.await };
            let timed_out =
                |_| Err(failure(FailureKind::Unreachable, format!("no response within {timeout:.1?}")));
            Ok((partition, tokio::time::timeout(timeout, located).await.unwrap_or_else(timed_out)?))
        };
        let all = async { Ok(join_all(partitions.iter().copied().map(one)).await) };
        let results: Vec<Result<_, EngineError>> = self.io.wait(timeout.saturating_mul(2), all)?;
        if results.iter().any(Result::is_ok) {
            Ok(results.into_iter().flatten().collect())
        } else {
            results.into_iter().collect()
        }
    }

    /// Reads the offsets of partitions that have the same topic and broker.
    async fn committed_on(
        &self,
        broker: Broker,
        topic: String,
        queues: Vec<(i32, i32)>,
    ) -> Result<Vec<CommittedOffset>, EngineError> {
        let ids: Vec<i32> = queues.iter().map(|(_, id)| *id).collect();
        let offsets = broker.group(&self.shared.group).committed(&topic, &ids).await?;
        let mut commits = Vec::new();
        for ((partition, id), mut offset) in queues.into_iter().zip(offsets) {
            // `consumeFrom` must not skip retries.
            if offset.is_none() && partition >= FIRST_RETRY_PARTITION {
                offset = Some(
                    broker
                        .consumed_range(Pull { group: &self.shared.group, topic: &topic, queue: id })
                        .await?
                        .low,
                );
            }
            commits.extend(offset.map(|offset| CommittedOffset {
                partition,
                offset,
                metadata: String::new(),
            }));
        }
        Ok(commits)
    }

    fn set_paused(&self, partitions: &[i32], is_paused: bool) {
        let mut assigned = self.partitions.borrow_mut();
        for number in partitions {
            assigned.entry(*number).and_modify(|partition| partition.set_paused(is_paused));
        }
    }
}

impl ConsumerControl for RocketMqConsumer {
    fn keeps_commit_metadata(&self) -> bool {
        false
    }

    fn ownership_deadline(&self, partition: i32) -> Option<Arc<OwnershipDeadline>> {
        self.lease(partition).map(|lease| Arc::clone(&lease.deadline))
    }

    fn pause(&self, partitions: &[i32]) {
        self.set_paused(partitions, true);
    }

    fn resume(&self, partitions: &[i32]) {
        self.set_paused(partitions, false);
        self.shared.signal.notify();
    }

    fn seek(&self, partition: i32, start: Start, _timeout: Duration) -> Result<(), EngineError> {
        let mut assigned = self.partitions.borrow_mut();
        let unassigned = || failure(FailureKind::Other, format!("partition {partition} is not assigned"));
        assigned.get_mut(&partition).ok_or_else(unassigned)?.fetch_from(start, &self.shared, &self.io);
        Ok(())
    }

    fn commit(&self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        let (commit, shared) = (self.prepare_commit(offsets)?, Arc::clone(&self.shared));
        // As a task, the commit keeps later ones waiting even after this call has timed out.
        let task = self.io.spawn(async move { commit.run(&shared).await });
        self.io.wait(COMMIT_TIMEOUT, async {
            task.await.map_err(|error| failure(FailureKind::Other, error.to_string()))?
        })
    }

    fn committed(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        self.io.wait(timeout, async {
            let mut by_broker = BTreeMap::new();
            for &partition in partitions {
                let (TopicQueue { topic, queue }, broker) = self.locate(partition).await?;
                by_broker
                    .entry((queue.broker, topic))
                    .or_insert((broker, Vec::new()))
                    .1
                    .push((partition, queue.id));
            }
            let each = by_broker
                .into_iter()
                .map(|((_, topic), (broker, queues))| self.committed_on(broker, topic, queues));
            let mut commits = try_join_all(each).await?.concat();
            commits.sort_by_key(|commit| commit.partition);
            // The group's start matters only to a partition without a commit.
            if (1..partitions.len()).contains(&commits.len()) {
                commits[0].metadata = self.shared.read_group_start().await;
            }
            for commit in &mut commits {
                self.shared.add_start(commit);
            }
            Ok(commits)
        })
    }

    fn log_ranges(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        self.query_each(partitions, timeout, async |it, broker| {
            broker.consumed_range(self.shared.pull(&it)).await
        })
    }

    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        let group = if self.membership.is_some() { &self.shared.group } else { READER_GROUP };
        self.query_each(partitions, timeout, async |it, broker| {
            broker.offset_for_time(Pull { group, topic: &it.topic, queue: it.queue.id }, timestamp_ms).await
        })
    }

    fn log_ids(&self, copy: CopyName, partitions: &[i32], timeout: Duration) -> Result<LogIds, EngineError> {
        let partitions = partitions.iter().map(|partition| (*partition, self.lease(*partition))).collect();
        // A broker that does not respond must leave time for the others' partitions to start.
        self.io.wait(timeout, self.shared.identify_logs(copy, partitions, timeout / 3))
    }

    fn truncation(&self, partition: i32, offset: i64, timeout: Duration) -> Result<Option<i64>, EngineError> {
        self.io.wait(timeout, async {
            let (queue, broker) = self.locate(partition).await?;
            let group = if self.membership.is_some() { &self.shared.group } else { READER_GROUP };
            let pull = Pull { group, ..self.shared.pull(&queue) };
            self.shared.progress.truncation(partition, &broker, pull, offset).await.map(Some)
        })
    }

    fn topic_metadata(&self, timeout: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        let partitions = self.io.wait(timeout, self.shared.route())?.info().partitions;
        Ok(Some(TopicMetadata { id: None, cluster: None, partitions }))
    }
}
