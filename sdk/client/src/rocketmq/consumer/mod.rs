//! The consumer client.
//!
//! Background tasks fetch each partition and maintain the group membership. `poll` decodes the fetched records, and passes
//! the changes of the member's leases on to the [`AssignmentListener`].

mod commit;
mod control;
mod fetcher;
pub(super) mod group_start;
mod lease;
mod logs;
mod membership;
mod memory;
mod partition;
mod progress;
mod read_ahead;
pub(super) mod retry_queue;
mod shared;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    sync::Arc,
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use tokio::{sync::oneshot, task::JoinHandle};
use zms_core::consumer::backpressure::PollSize;

use self::{
    lease::{Lease, Stage},
    memory::Memory,
    partition::Partition,
    shared::Shared,
};
use super::{RocketMqEngine, broker::Pull, error::failure, io_thread::IoThread};
use crate::{
    engine::{
        AssignmentListener, CommittedOffset, ConsumerClient, ConsumerSpec, EngineError, FailureKind,
        FetchObstacle, GroupAssignment, Membership, OpenError, Records, TopicId,
        prefetch_budget::PrefetchAccount,
    },
    util::timeout::bounded,
};

/// How long `close` waits for the brokers to release the member's locks.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct RocketMqConsumer {
    shared: Arc<Shared>,
    io: Arc<IoThread>,
    listener: Arc<dyn AssignmentListener>,
    memory: Arc<Memory>,
    /// Never borrowed while the listener runs, which calls back.
    partitions: RefCell<BTreeMap<i32, Partition>>,
    /// The partition that was polled last. The next poll starts after it.
    last_polled: i32,
    has_joined: bool,
    membership: Option<JoinHandle<()>>,
    commit: Option<oneshot::Receiver<Result<(), EngineError>>>,
}

/// Checks that a consumer finds its topic, and that the brokers accept its access key.
pub(super) fn probe(
    engine: &RocketMqEngine,
    spec: &ConsumerSpec,
    timeout: Duration,
) -> Result<(), EngineError> {
    let (shared, io) = Shared::open(engine, spec).map_err(OpenError::into_unsuited)?;
    io.wait(timeout, async {
        let route = shared.refresh_route().await?;
        let name = route.masters().next().ok_or_else(|| shared.cluster.no_broker())?;
        let pull = Pull { group: &shared.group, topic: &shared.topic, queue: 0 };
        shared.cluster.broker(name).await?.consumed_range(pull).await.map(drop)
    })
}

impl RocketMqConsumer {
    pub(super) fn open(
        engine: &RocketMqEngine,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
    ) -> Result<Self, OpenError> {
        let (shared, io) = Shared::open(engine, spec)?;
        let membership = (spec.membership == Membership::Group).then(|| {
            // The thread outlives a dropped consumer until it has left the group.
            let (shared, thread) = (Arc::clone(&shared), Arc::clone(&io));
            io.spawn(async move {
                membership::run(shared).await;
                drop(thread);
            })
        });
        let partitions = RefCell::default();
        Ok(Self {
            shared,
            io,
            memory: Memory::new(PrefetchAccount::new(listener.prefetch_budget())),
            listener,
            partitions,
            last_polled: -1,
            has_joined: false,
            membership,
            commit: None,
        })
    }

    /// Applies the changes of the leases. Returns `true` if the listener was called.
    fn rebalance(&mut self) -> bool {
        let lost = self.revoke(|lease| !lease.is_valid(), true);
        let revoked = self.revoke(|lease| lease.stage() == Stage::Revoking, false);
        if (lost || revoked) && self.partitions.borrow().is_empty() {
            // The listener waits for the next assignment, even if that is empty.
            self.has_joined = false;
        }
        let offered = self.shared.accept_leases();
        let is_first = !self.has_joined && self.shared.expects_no_lease();
        if offered.is_empty() && !is_first {
            return lost || revoked;
        }
        // The listener derives the topic's partitions from the highest one that it gets.
        let (retries, own): (Vec<_>, Vec<_>) = offered.into_iter().partition(|lease| lease.is_retry());
        let with_lease = |leases: Vec<Arc<Lease>>| {
            leases.into_iter().map(|it| (it.partition, Some(it))).collect::<Vec<_>>()
        };
        if !own.is_empty() || !self.has_joined {
            self.add_partitions(with_lease(own));
        }
        if !retries.is_empty() {
            self.add_partitions(with_lease(retries));
        }
        self.has_joined = true;
        true
    }

    fn revoke(&self, matches: impl Fn(&Lease) -> bool, is_lost: bool) -> bool {
        let partitions = self.partitions.borrow();
        let leases: Vec<_> =
            partitions.values().filter_map(|it| it.lease.clone().filter(|it| matches(it))).collect();
        drop(partitions);
        if leases.is_empty() {
            return false;
        }
        self.listener.revoked(self, &leases.iter().map(|lease| lease.partition).collect::<Vec<_>>(), is_lost);
        for lease in leases {
            self.partitions.borrow_mut().remove(&lease.partition);
            lease.release();
        }
        self.shared.request_rebalance();
        true
    }

    fn add_partitions(&self, new: Vec<(i32, Option<Arc<Lease>>)>) {
        let numbers: Vec<i32> = new.iter().map(|(number, _)| *number).collect();
        self.partitions.borrow_mut().extend(new.into_iter().map(|(number, lease)| {
            (number, Partition::new(number, lease, self.memory.add_queue(), self.shared.max_body))
        }));
        self.shared.forget_logs(&numbers);
        let starts = self.listener.assigned(self, &numbers);
        for (number, partition) in
            self.partitions.borrow_mut().iter_mut().filter(|(it, _)| numbers.contains(it))
        {
            match starts.iter().find(|(started, _)| started == number) {
                Some((_, start)) => partition.fetch_from(*start, &self.shared, &self.io),
                None => partition.set_paused(true),
            }
        }
    }

    /// Takes the fetched records of each partition in turn.
    fn take_records(&mut self, max: usize, into: &mut Vec<Records>) -> Result<bool, EngineError> {
        let (mut budget, mut result, before) = (partition::Budget::new(max), Ok(()), into.len());
        let (partitions, last) = (self.partitions.get_mut(), self.last_polled);
        for range in [last.saturating_add(1)..=i32::MAX, i32::MIN..=last] {
            for (number, partition) in partitions.range_mut(range) {
                if budget.is_spent() {
                    break;
                }
                partition.retry_stopped(&self.shared, &self.io);
                result = result.and(partition.take_records(&mut budget, into));
                self.last_polled = *number;
            }
        }
        result.map(|()| into.len() > before)
    }
}

impl ConsumerClient for RocketMqConsumer {
    fn poll(&mut self, timeout: Duration, max: usize, into: &mut Vec<Records>) -> Result<(), EngineError> {
        let deadline = Instant::now() + bounded(timeout);
        loop {
            self.shared.signal.reset();
            // The caller discards records that arrive in the same poll as their assignment.
            if self.rebalance() {
                self.shared.signal.notify();
                return Ok(());
            }
            let has_records = self.take_records(max, into)?;
            self.shared.take_error()?;
            if has_records || !self.shared.signal.wait_until(deadline) {
                return Ok(());
            }
        }
    }

    fn set_waker(&mut self, waker: Waker) {
        self.shared.signal.set_waker(waker);
    }

    fn begin_commit(&mut self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        let (commit, shared) = (self.prepare_commit(offsets)?, Arc::clone(&self.shared));
        let (sender, receiver) = oneshot::channel();
        self.commit = Some(receiver);
        self.io.spawn(async move {
            // A later commit has superseded this one if the receiver is gone.
            let _ = sender.send(commit.run(&shared).await);
            shared.signal.notify();
        });
        Ok(())
    }

    fn poll_commit(&mut self) -> Option<Result<(), EngineError>> {
        let result = self.commit.as_mut()?.try_recv().ok()?;
        self.commit = None;
        Some(result)
    }

    fn assign(&mut self, partitions: &[i32]) -> Result<(), EngineError> {
        if self.membership.is_some() {
            return Err(failure(FailureKind::Unsuited, "a group member cannot assign partitions to itself"));
        }
        self.add_partitions(partitions.iter().map(|number| (*number, None)).collect());
        Ok(())
    }

    fn partitions(&self, timeout: Duration) -> Result<i32, EngineError> {
        match self.io.wait(timeout, self.shared.refresh_route()) {
            Err(error) if error.kind == FailureKind::UnknownTopic => Ok(0),
            route => route.map(|route| route.info().partitions),
        }
    }

    fn refresh_partitions(&mut self, _timeout: Duration) -> Result<(), EngineError> {
        self.shared.request_rebalance();
        Ok(())
    }

    fn known_end(&self, partition: i32) -> Option<i64> {
        self.partitions.borrow().get(&partition)?.known_log().map(|log| log.high)
    }

    fn known_start(&self, partition: i32) -> Option<i64> {
        self.partitions.borrow().get(&partition)?.known_log().map(|log| log.low)
    }

    fn fetch_position(&self, partition: i32) -> Option<i64> {
        self.partitions.borrow().get(&partition)?.position()
    }

    fn close(mut self: Box<Self>) {
        self.revoke(|lease| !lease.is_valid(), true);
        self.revoke(|_| true, false);
        self.shared.close();
        if let Some(membership) = self.membership.take() {
            // The locks expire by themselves otherwise.
            let _ = self.io.wait(LEAVE_TIMEOUT, async { Ok(membership.await) });
        }
    }

    fn poll_evenly(
        &mut self,
        timeout: Duration,
        size: PollSize,
        into: &mut Vec<Records>,
    ) -> Result<(), EngineError> {
        // The client has no limit for each partition, so the total keeps to it.
        self.poll(timeout, size.each, into)
    }

    fn report_workers(&mut self, _: usize, _: &[Vec<i32>]) {}

    fn poll_group_assignment(&mut self) -> Poll<Result<GroupAssignment, EngineError>> {
        Poll::Ready(Ok(GroupAssignment::Undescribed))
    }

    fn awaited_locks(&self) -> Option<Vec<i32>> {
        Some(self.shared.awaited_locks.lock().clone())
    }

    fn fetch_obstacle(&self, _: i32) -> Option<FetchObstacle> {
        None
    }

    fn take_replaced_logs(&mut self) -> Vec<i32> {
        self.shared.take_replaced_logs()
    }

    fn known_topic_id(&self) -> Option<TopicId> {
        None
    }
}

impl Drop for RocketMqConsumer {
    fn drop(&mut self) {
        self.shared.close();
    }
}
