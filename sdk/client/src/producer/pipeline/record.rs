//! A record between its admission to the send buffer and its hand-over to a client.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use zms_core::metadata::name::ClusterName;

use super::reply::{Caller, Reply};
use crate::{
    engine::{EngineError, FailureKind, OversizedBatch},
    message::Message,
    producer::{buffer::BufferPermit, status::Counters},
    routing::ResolveError,
};

/// An accepted record that no client has at the moment.
pub(crate) struct PendingRecord {
    pub(super) message: Message,
    pub(super) context: SendContext,
    /// Set while a send by name waits for the topic's first route.
    pub(crate) route_wait: Option<Box<RouteWait>>,
}

impl PendingRecord {
    pub(crate) fn new(message: Message, context: SendContext) -> Self {
        Self { message, context, route_wait: None }
    }

    pub(super) fn oversized_batch(&self) -> Option<OversizedBatch> {
        self.context.attempt.previous.as_ref()?.oversized
    }

    /// Returns whether the caller of an awaited send has given up before the first route.
    pub(super) fn is_cancelled(&self) -> bool {
        self.route_wait.is_some()
            && matches!(&self.context.caller.reply, Reply::Future(caller) if caller.is_closed())
    }
}

/// The state that stays with a record until its send completes.
pub(crate) struct SendContext {
    pub(super) permit: BufferPermit,
    pub(super) caller: Caller,
    pub(super) attempt: Attempt,
}

impl SendContext {
    pub(crate) fn new(permit: BufferPermit, caller: Caller) -> Self {
        Self { permit, caller, attempt: Attempt::at(Instant::now()) }
    }
}

/// The times and the history of the current attempt to send a record.
#[derive(Clone)]
pub(super) struct Attempt {
    /// The position among the topic's records, which the pipeline sets. Retries are sorted by it.
    pub(super) sequence: u64,
    pub(super) accepted_at: Instant,
    /// Time from `accepted_at` until the record last left a hold queue.
    pub(super) held_for: Duration,
    /// Boxed because few records are ever sent twice.
    pub(super) previous: Option<Box<PreviousAttempt>>,
}

impl Attempt {
    pub(super) fn at(accepted_at: Instant) -> Self {
        Self { sequence: 0, accepted_at, held_for: Duration::ZERO, previous: None }
    }

    /// Returns when the record was handed to a client, without reading the clock again.
    pub(super) fn produced_at(&self) -> Instant {
        self.accepted_at + self.held_for
    }
}

/// The outcome of an earlier attempt to send a record.
#[derive(Clone)]
pub(super) struct PreviousAttempt {
    pub(super) cluster: ClusterName,
    pub(super) error: EngineError,
    /// Whether that cluster may have persisted the record.
    pub(super) is_in_doubt: bool,
    /// Whether the client's metadata was refreshed after a refusal. If so, the next one comes from the brokers.
    pub(super) is_refreshed: bool,
    /// Set if the record has come back only because of the size of a batch.
    pub(super) oversized: Option<OversizedBatch>,
}

impl PreviousAttempt {
    /// Returns whether the client may have refused the record only because of its metadata.
    pub(super) fn needs_metadata(&self) -> bool {
        !self.is_in_doubt && self.error.kind.is_refusal_of_topic() || self.is_of_missing_topic()
    }

    pub(super) fn is_of_missing_partition(&self) -> bool {
        self.error.kind == FailureKind::UnknownTopic && !self.error.is_refusal_of_topic() && !self.is_in_doubt
    }

    pub(super) fn is_of_missing_topic(&self) -> bool {
        self.error.kind == FailureKind::UnknownTopic && self.error.is_refusal_of_topic()
    }
}

/// Marks a record that waits for the first route, and counts it in the wait statistics until dropped.
///
/// The resolver's attempts bound this wait. The delivery timeout starts when the route arrives.
pub(crate) struct RouteWait {
    last_attempt: u64,
    counters: Arc<Counters>,
    since: Instant,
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

/// A failed attempt of the resolver.
#[derive(Clone)]
pub(crate) struct FailedAttempt {
    pub(crate) attempt: u64,
    pub(crate) error: ResolveError,
}

impl FailedAttempt {
    /// Returns whether this was the last attempt that `record` waits for.
    pub(super) fn fails(&self, record: &PendingRecord) -> bool {
        record.route_wait.as_ref().is_some_and(|wait| wait.last_attempt <= self.attempt)
    }
}
