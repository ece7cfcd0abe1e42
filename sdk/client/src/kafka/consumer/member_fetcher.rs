//! Starts and stops the fetches of the group's member, whose records arrive in one queue.
//!
//! librdkafka limits each queue by itself, so only a shared one bounds all partitions while it is not read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use rdkafka::Offset;

use super::{context::ConsumerContext, leader_epoch::Position, poll_waker::PollWaker};
use crate::kafka::{
    ffi::{Consumer, ErrorCode, Messages, WatchedQueue, set_leader_epochs},
    offsets::partition_list,
};

pub(super) type Member = Consumer<ConsumerContext>;

/// Must be dropped before the member.
#[derive(Default)]
pub(super) struct MemberFetcher {
    /// Each is forwarded to `received`.
    queues: BTreeMap<i32, WatchedQueue<PollWaker>>,
    /// `None` without partitions, because it must not outlive the member.
    received: Option<WatchedQueue<PollWaker>>,
    /// The partitions that are paused in librdkafka.
    parked: BTreeSet<i32>,
}

impl MemberFetcher {
    /// Must be called before the partitions are fetched.
    pub(super) fn add(&mut self, member: &Member, partitions: &[i32]) {
        let ConsumerContext { topic, poll_waker, .. } = &**member.context();
        let client = member.client();
        for &partition in partitions {
            // Without its own queue, the partition is delivered through the consumer's.
            if let Some(queue) = WatchedQueue::of_partition(client, topic, partition, Arc::clone(poll_waker))
            {
                queue.forward_to(
                    self.received.get_or_insert_with(|| WatchedQueue::new(client, Arc::clone(poll_waker))),
                );
                self.queues.insert(partition, queue);
            }
        }
    }

    pub(super) fn remove(&mut self, member: &Member, partitions: &[i32]) {
        // librdkafka keeps a partition paused from one assignment to the next.
        self.unpark(member, partitions, |_| None);
        for queue in partitions.iter().filter_map(|partition| self.queues.remove(partition)) {
            queue.detach();
        }
        if self.queues.is_empty() {
            self.received = None;
        }
    }

    /// librdkafka ends a partition's forwarding in the background when it stops the partition. That can
    /// follow [`add`](Self::add) if the partition is assigned again at once.
    pub(super) fn restore_forwarding(&self) {
        let Some(received) = &self.received else { return };
        for queue in self.queues.values() {
            queue.forward_to(received);
        }
    }

    /// Returns the number of queued messages and control operations.
    pub(super) fn queued(&self) -> usize {
        self.received.as_ref().map_or(0, WatchedQueue::len)
    }

    pub(super) fn take(&self) -> Option<Messages> {
        Some(self.received.as_ref()?.take(Messages::MAX))
    }

    pub(super) fn is_parked(&self, partition: i32) -> bool {
        self.parked.contains(&partition)
    }

    /// Pauses partitions in librdkafka, which discards their records that have not been taken.
    pub(super) fn park(&mut self, member: &Member, partitions: &[i32]) {
        if !partitions.is_empty() {
            self.parked.extend(partitions);
            log_failure(member, "pause", member.pause(&partition_list(&member.context().topic, partitions)));
        }
    }

    /// Resumes those of the partitions that are parked, at the offsets that `next` knows.
    pub(super) fn unpark(&mut self, member: &Member, partitions: &[i32], next: impl Fn(i32) -> Option<i64>) {
        let parked: Vec<i32> = partitions.iter().copied().filter(|it| self.parked.remove(it)).collect();
        if parked.is_empty() {
            return;
        }
        let topic = &member.context().topic;
        let seek = || {
            for &partition in &parked {
                let Some(next) = next(partition) else { continue };
                log_failure(
                    member,
                    "seek",
                    member.seek(topic, partition, Offset::Offset(next), Duration::ZERO),
                );
            }
        };
        // librdkafka's own position may be behind the backlog reader's, or past an error.
        seek();
        log_failure(member, "resume", member.resume(&partition_list(topic, &parked)));
        // Resuming does not wake librdkafka's broker thread, which sleeps for up to a second if it has
        // nothing else to fetch. A seek to an offset above 0 does.
        seek();
    }
}

impl Drop for MemberFetcher {
    fn drop(&mut self) {
        self.queues.values().for_each(WatchedQueue::detach);
    }
}

/// Continues a partition at `position`, or where its epoch ends if that is earlier.
pub(super) fn validate(member: &Member, partition: i32, position: Position) {
    let mut list = partition_list(&member.context().topic, &[partition]);
    let offset =
        list.set_all_offsets(Offset::Offset(position.offset)).map_err(|_| ErrorCode::INVALID_ARGUMENT);
    set_leader_epochs(&mut list, |_, _| position.epoch);
    log_failure(member, "validate", offset.and_then(|()| member.seek_partitions(&mut list)));
}

fn log_failure(member: &Member, operation: &str, result: Result<(), ErrorCode>) {
    if let Err(error) = result {
        member.context().log.warn(operation, &format!("cannot {operation} partitions: {error}"));
    }
}
