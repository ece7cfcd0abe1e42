//! Messages that are sent by topic name and held until the topic's first route.
//!
//! The [resolver](super::resolver) bounds their wait. Their delivery timeout starts when the route arrives.

use std::sync::{Arc, atomic::Ordering};

use tokio::time::Instant;
use zms_core::producer::hold::Held;

use super::{
    delivery::{PendingRecord, Reply},
    hold::{HoldReason, HoldState},
    topic::Topic,
};
use crate::producer::{flush::CompletionGuard, handle::cost, status::stats::Counters};
use crate::routing::ResolveError;

/// Marks a message that waits for the first route, and counts it in the wait statistics until dropped.
pub(crate) struct RouteWait {
    last_attempt: u64,
    counters: Arc<Counters>,
    since: Instant,
}

/// A failed attempt of the resolver.
#[derive(Clone)]
pub(crate) struct FailedAttempt {
    pub(crate) attempt: u64,
    pub(crate) error: ResolveError,
}

impl RouteWait {
    pub(crate) fn new(last_attempt: u64, counters: &Arc<Counters>) -> Self {
        Self { last_attempt, counters: Arc::clone(counters), since: counters.waits.route.begin() }
    }
}

impl Drop for RouteWait {
    fn drop(&mut self) {
        self.counters.waits.route.end(self.since);
    }
}

impl FailedAttempt {
    /// Whether this was the last attempt that the message waits for.
    pub(crate) fn fails(&self, parcel: &PendingRecord) -> bool {
        parcel.route_wait.as_ref().is_some_and(|wait| wait.last_attempt <= self.attempt)
    }
}

impl Topic {
    pub(crate) fn has_route(&self) -> bool {
        self.is_resolved.load(Ordering::Acquire)
    }

    /// Starts the delivery timeout of the messages that waited for the first route.
    pub(crate) fn route_arrived(&self) {
        if self.has_route() {
            return;
        }
        self.discard_cancelled();
        let mut holding = self.holding();
        self.is_resolved.store(true, Ordering::Release);
        let now = Instant::now();
        for Held { item: mut parcel, .. } in holding.queue.take_all() {
            if parcel.route_wait.take().is_some() {
                parcel.claim.accepted = now;
            }
            let deadline = self.deadline(&parcel);
            holding.queue.push(parcel, deadline);
        }
    }

    /// Moves the buffer space of held messages to the topic's first cluster, as far as the cluster's ceiling allows.
    pub(crate) fn charge_held_to_cluster(&self) {
        let mut holding = self.holding();
        let mut has_room = true;
        for Held { item: mut parcel, deadline } in holding.queue.take_all() {
            if has_room && !parcel.claim.room.is_in_block() {
                match self.account.try_take(cost(&parcel.message)) {
                    Ok(room) => parcel.claim.room = room,
                    Err(_) => has_room = false,
                }
            }
            holding.queue.push(parcel, deadline);
        }
    }

    /// Fails the messages whose last attempt this was, including any that are submitted late.
    pub(crate) fn fail_unresolved(&self, failure: &FailedAttempt) {
        self.discard_cancelled();
        let _completing = CompletionGuard::new(self);
        let why = HoldReason::Unresolved(failure.error.to_string());
        let failed = {
            let mut holding = self.holding();
            holding.failed_attempt = Some(Box::new(failure.clone()));
            if holding.why.is_without_route() {
                holding.why = why.clone();
            }
            take_where(&mut holding, |parcel| failure.fails(parcel))
        };
        let count = failed.len();
        for parcel in failed {
            self.refuse(parcel, Some(why.clone()));
        }
        // Last: the topic may have left the map, and then `close` sees its messages only in this count.
        self.no_longer_held(count);
    }

    /// Drops the messages of awaited sends that were cancelled before the first route.
    pub(crate) fn discard_cancelled(&self) {
        let cancelled = take_where(&mut self.holding(), |parcel| {
            parcel.route_wait.is_some()
                && matches!(&parcel.claim.reply, Reply::Future(caller) if caller.is_closed())
        });
        self.no_longer_held(cancelled.len());
    }

    /// The error for a message that is refused while it waits for the first route.
    pub(crate) fn resolve_error(&self, parcel: &PendingRecord) -> ResolveError {
        let holding = self.holding();
        let failure = holding.failed_attempt.as_ref().filter(|failure| failure.fails(parcel));
        failure.map_or(ResolveError::Closed, |failure| failure.error.clone())
    }
}

fn take_where(holding: &mut HoldState, matches: impl Fn(&PendingRecord) -> bool) -> Vec<PendingRecord> {
    let mut taken = Vec::new();
    for Held { item, deadline } in holding.queue.take_all() {
        if matches(&item) {
            taken.push(item);
        } else {
            holding.queue.push(item, deadline);
        }
    }
    taken
}
