//! A member's lock on one queue.
//!
//! A lock stops neither pulls nor commits, so the member checks its lease itself. A broker forgets its locks when it restarts,
//! so a lease also ends with the connection on which it was taken.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::retry_queue::FIRST_RETRY_PARTITION;
use crate::{
    engine::OwnershipDeadline,
    rocketmq::{broker::Broker, group::TopicQueue},
};

/// Half of the 60 s after which a broker gives the lock to another member.
const VALIDITY: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The listener does not know the partition yet.
    Offered,
    Owned,
    /// The listener must give the partition up.
    Revoking,
    /// The queue can be unlocked.
    Released,
}

pub(super) struct Lease {
    pub(super) partition: i32,
    pub(super) queue: TopicQueue,
    pub(super) broker: Broker,
    /// Follows the validity, for the workers.
    pub(super) deadline: Arc<OwnershipDeadline>,
    state: Mutex<State>,
}

struct State {
    stage: Stage,
    /// `None` once the lease is lost, which is final.
    renewed_at: Option<Instant>,
    reset: Option<i64>,
}

impl Lease {
    /// `requested_at` is the time before the lock request was sent.
    pub(super) fn new(partition: i32, queue: TopicQueue, broker: Broker, requested_at: Instant) -> Self {
        let state = State { stage: Stage::Offered, renewed_at: None, reset: None };
        let deadline = Arc::new(OwnershipDeadline::new());
        let lease = Self { partition, queue, broker, deadline, state: Mutex::new(state) };
        lease.set_renewal(&mut lease.state.lock(), Some(requested_at));
        lease
    }

    pub(super) fn is_retry(&self) -> bool {
        self.partition >= FIRST_RETRY_PARTITION
    }

    pub(super) fn is_valid(&self) -> bool {
        let mut state = self.state.lock();
        if state.renewed_at.is_some_and(|at| at.elapsed() > VALIDITY || !self.broker.connection.is_open()) {
            self.set_renewal(&mut state, None);
        }
        state.renewed_at.is_some()
    }

    /// `None` means that the broker has refused the lock.
    pub(super) fn renew(&self, requested_at: Option<Instant>) {
        if self.is_valid() {
            let mut state = self.state.lock();
            let renewed_at = state.renewed_at.and(requested_at);
            self.set_renewal(&mut state, renewed_at);
        }
    }

    fn set_renewal(&self, state: &mut State, renewed_at: Option<Instant>) {
        state.renewed_at = renewed_at;
        self.deadline.set(renewed_at.map(|at| at.into_std() + VALIDITY));
    }

    pub(super) fn stage(&self) -> Stage {
        self.state.lock().stage
    }

    /// Returns `false` if the offer has been withdrawn.
    pub(super) fn accept(&self) -> bool {
        let stage = &mut self.state.lock().stage;
        let is_offered = *stage == Stage::Offered;
        if is_offered {
            *stage = Stage::Owned;
        }
        is_offered
    }

    pub(super) fn withdraw(&self) {
        let stage = &mut self.state.lock().stage;
        *stage = match *stage {
            Stage::Offered | Stage::Released => Stage::Released,
            Stage::Owned | Stage::Revoking => Stage::Revoking,
        };
    }

    pub(super) fn release(&self) {
        self.state.lock().stage = Stage::Released;
    }

    /// Ends the lease, so that no commit of the old position follows that of `offset`.
    pub(super) fn reset_to(&self, offset: i64) {
        let mut state = self.state.lock();
        state.reset = Some(offset);
        self.set_renewal(&mut state, None);
    }

    pub(super) fn pending_reset(&self) -> Option<i64> {
        self.state.lock().reset
    }
}
