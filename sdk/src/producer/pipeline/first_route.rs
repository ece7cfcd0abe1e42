//! Bounds the wait of records that are sent by topic name before the topic has a route.
//!
//! They wait in the topic's hold queue until the resolver's attempt fails. Their delivery timeout starts when the route
//! arrives.

use std::sync::Arc;

use tokio::time::Instant;

use super::record::PendingRecord;
use crate::{producer::status::Counters, routing::ResolveError};

/// Marks a record that waits for the first route, and counts it in the wait statistics until dropped.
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
