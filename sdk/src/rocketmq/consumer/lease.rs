//! A member's lock on one queue.
//!
//! A lock stops neither pulls nor commits, so the member checks its lease itself. A broker forgets its locks when it restarts,
//! so a lease also ends with the connection on which it was taken.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::retry_queue::FIRST_RETRY_PARTITION;
use crate::rocketmq::{broker::Broker, group::TopicQueue};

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
        let state = State { stage: Stage::Offered, renewed_at: Some(requested_at), reset: None };
        Self { partition, queue, broker, state: Mutex::new(state) }
    }

    pub(super) fn is_retry(&self) -> bool {
        self.partition >= FIRST_RETRY_PARTITION
    }

    pub(super) fn is_valid(&self) -> bool {
        let mut state = self.state.lock();
        state.renewed_at.take_if(|renewed| renewed.elapsed() > VALIDITY || !self.broker.connection.is_open());
        state.renewed_at.is_some()
    }

    /// `None` means that the broker has refused the lock.
    pub(super) fn renew(&self, requested_at: Option<Instant>) {
        if self.is_valid() {
            let renewed_at = &mut self.state.lock().renewed_at;
            *renewed_at = renewed_at.and(requested_at);
        }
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
        (state.renewed_at, state.reset) = (None, Some(offset));
    }

    pub(super) fn pending_reset(&self) -> Option<i64> {
        self.state.lock().reset
    }
}
