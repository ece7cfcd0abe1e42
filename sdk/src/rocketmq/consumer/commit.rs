//! Commits offsets in order. A broker handles requests concurrently, so a commit waits for the response to the previous one.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use futures_util::future::join_all;
use tokio::sync::Mutex;

use super::{lease::Lease, shared::Shared};
use crate::{
    engine::{EngineError, FailureKind},
    rocketmq::error::failure,
};

#[derive(Default)]
pub(super) struct CommitOrder {
    next: AtomicU64,
    /// The last commit of each partition. Locked until its response arrives.
    sent: Mutex<HashMap<i32, u64>>,
}

impl CommitOrder {
    /// Waits until no commit is in flight.
    pub(super) async fn settle(&self) {
        drop(self.sent.lock().await);
    }
}

/// A partition, its offset, and its lease if the consumer is a group member.
pub(super) type PartitionCommit = (i32, i64, Option<Arc<Lease>>);

pub(super) struct Commit {
    number: u64,
    offsets: Vec<PartitionCommit>,
}

impl Commit {
    pub(super) fn new(shared: &Shared, offsets: Vec<PartitionCommit>) -> Self {
        Self { number: shared.commit_order.next.fetch_add(1, Relaxed), offsets }
    }

    pub(super) async fn run(mut self, shared: &Shared) -> Result<(), EngineError> {
        let mut sent = shared.commit_order.sent.lock().await;
        self.offsets.retain(|(partition, ..)| sent.get(partition).is_none_or(|last| *last < self.number));
        sent.extend(self.offsets.iter().map(|(partition, ..)| (*partition, self.number)));
        let commit = async |(partition, offset, lease): PartitionCommit| {
            if lease.as_ref().is_some_and(|lease| !lease.is_valid()) {
                return Err(not_owned(partition));
            }
            let (queue, broker) = shared.locate(partition, lease.as_deref()).await?;
            broker.group(&shared.group).commit(&queue.topic, queue.queue.id, offset).await
        };
        join_all(self.offsets.into_iter().map(commit)).await.into_iter().collect()
    }
}

pub(super) fn not_owned(partition: i32) -> EngineError {
    failure(FailureKind::Superseded, format!("this member does not hold the lock of partition {partition}"))
}
