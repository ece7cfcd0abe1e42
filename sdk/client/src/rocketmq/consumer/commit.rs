//! Commits offsets in order. A broker handles requests concurrently, so a partition's commit waits for the response to its
//! previous one.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use futures_util::future::join_all;
use tokio::sync::{Mutex, OwnedMutexGuard};
use zms_core::consumer::commit_metadata::GroupStart;

use super::{lease::Lease, shared::Shared};
use crate::{
    engine::{CommittedOffset, EngineError, FailureKind},
    rocketmq::error::failure,
};

#[derive(Default)]
pub(super) struct CommitOrder {
    next: AtomicU64,
    /// The number of each partition's last commit. Locked until its response arrives.
    sent: parking_lot::Mutex<HashMap<i32, Arc<Mutex<u64>>>>,
}

impl CommitOrder {
    /// Waits until the partition has no commit in flight.
    pub(super) async fn turn(&self, partition: i32) -> OwnedMutexGuard<u64> {
        let sent = Arc::clone(self.sent.lock().entry(partition).or_default());
        sent.lock_owned().await
    }
}

/// A partition's offset, and its lease if the consumer is a group member.
pub(super) type PartitionCommit = (CommittedOffset, Option<Arc<Lease>>);

pub(super) struct Commit {
    number: u64,
    offsets: Vec<PartitionCommit>,
    /// Written first, so that a member that sees the offsets finds it.
    group_start: Option<GroupStart>,
}

impl Commit {
    pub(super) fn new(
        shared: &Shared,
        offsets: Vec<PartitionCommit>,
        group_start: Option<GroupStart>,
    ) -> Self {
        Self { number: shared.commit_order.next.fetch_add(1, Relaxed), offsets, group_start }
    }

    pub(super) async fn run(self, shared: &Shared) -> Result<(), EngineError> {
        if let Some(start) = self.group_start {
            shared.write_group_start(start).await;
        }
        let commit = async |(commit, lease): PartitionCommit| {
            let CommittedOffset { partition, offset, .. } = commit;
            let mut last = shared.commit_order.turn(partition).await;
            if *last > self.number {
                return Ok(None);
            }
            *last = self.number;
            if lease.as_ref().is_some_and(|lease| !lease.is_valid()) {
                return Err(not_owned(partition));
            }
            let (queue, broker) = shared.locate(partition, lease.as_deref()).await?;
            broker.group(&shared.group).commit(&queue.topic, queue.queue.id, offset).await?;
            shared.progress.record_commit(partition, &broker, offset);
            Ok(Some(commit))
        };
        let results = join_all(self.offsets.into_iter().map(commit)).await;
        let committed: Vec<_> = results.iter().flatten().flatten().cloned().collect();
        shared.note_commits(&committed.iter().map(|it| it.partition).collect::<Vec<_>>()).await;
        shared.note_starts(&committed).await;
        results.into_iter().try_for_each(|result| result.map(drop))
    }
}

pub(super) fn not_owned(partition: i32) -> EngineError {
    failure(FailureKind::Superseded, format!("this member does not hold the lock of partition {partition}"))
}
