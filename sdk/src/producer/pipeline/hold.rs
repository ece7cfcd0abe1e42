//! The records that a topic holds back, and the reason why.

use std::{fmt, iter, time::Duration};

use tokio::time::Instant;
use zms_core::{metadata::name::ClusterName, producer::hold::HoldQueue};

use super::{
    record::{FailedAttempt, PendingRecord},
    retry::RetryQueue,
};

/// Held records are sent in chunks of this size, and other tasks may run between two chunks.
const RELEASE_CHUNK: usize = 256;

/// The state behind a pipeline's lock. The gate's hold bit changes only under that lock.
#[derive(Default)]
pub(super) struct HoldState {
    /// Records that a client has had before. They are older than those in `queue`, and are sent first.
    pub(super) retries: RetryQueue,
    pub(super) queue: HoldQueue<PendingRecord>,
    pub(super) reason: HoldReason,
    pub(super) close_state: CloseState,
    /// The number of live `CompletionGuard`s.
    pub(super) completing: usize,
    /// The resolver's latest failure to find the first route.
    pub(super) failed_attempt: Option<Box<FailedAttempt>>,
    pub(super) has_expiry_task: bool,
    /// When a change of route began to hold sends.
    stalled_since: Option<Instant>,
}

impl HoldState {
    pub(super) fn set_reason(&mut self, reason: HoldReason) {
        match reason {
            HoldReason::Route(_) | HoldReason::Rejected(_) | HoldReason::Switching(_) => {
                self.stalled_since.get_or_insert_with(Instant::now);
            }
            HoldReason::Open => self.stalled_since = None,
            _ => {}
        }
        self.reason = reason;
    }

    pub(super) fn len(&self) -> usize {
        self.retries.records.len() + self.queue.len()
    }

    pub(super) fn oldest(&self) -> Option<&PendingRecord> {
        self.retries.records.first().or_else(|| self.queue.first())
    }

    /// Removes the next records to send.
    pub(super) fn pop_chunk(&mut self, with_retries: bool) -> Vec<PendingRecord> {
        let retries = &mut self.retries.records;
        let queue = if with_retries && !retries.is_empty() { retries } else { &mut self.queue };
        iter::from_fn(|| queue.pop()).take(RELEASE_CHUNK).map(|held| held.item).collect()
    }

    pub(super) fn drain(&mut self) -> Vec<PendingRecord> {
        let mut records = self.retries.records.drain();
        records.extend(self.queue.drain());
        records
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [self.retries.records.next_deadline(), self.queue.next_deadline()];
        deadlines.into_iter().flatten().min().map(Instant::from_std)
    }

    /// Removes the records whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<PendingRecord> {
        let mut records = self.retries.records.expire(now.into_std());
        records.extend(self.queue.expire(now.into_std()));
        records
    }

    /// Returns the longest time that a change of route has held one of `records`.
    pub(super) fn longest_stall(&self, records: &[PendingRecord]) -> Option<Duration> {
        let oldest = records.iter().map(|record| record.context.accepted_at).min()?;
        Some(self.stalled_since?.max(oldest).elapsed())
    }
}

/// How far the closing of a pipeline has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum CloseState {
    #[default]
    Open,
    /// New sends fail. Held records are still sent if the topic is released.
    Closing,
    /// Held records have failed too.
    Closed,
}

/// The reason why a topic holds its sends.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum HoldReason {
    /// The topic is not held.
    Open,
    /// The topic has not been resolved yet.
    #[default]
    NoRoute,
    /// The last attempt to resolve the topic failed with this error.
    Unresolved(String),
    /// The route holds traffic for this reason.
    Route(String),
    /// The topic is switching to a client of this cluster.
    Switching(ClusterName),
    /// The client had a fatal error and is being replaced.
    ClientFailed,
    /// This cluster rejected a record, and the route is being checked.
    Rejected(ClusterName),
    /// No client can be opened for this cluster. Sends fail instead of waiting.
    Unusable { cluster: ClusterName, reason: String },
}

impl HoldReason {
    pub(super) fn is_unresolved(&self) -> bool {
        matches!(self, Self::NoRoute | Self::Unresolved(_))
    }

    /// Returns whether only a new route can end the hold.
    pub(crate) fn needs_new_route(&self) -> bool {
        matches!(self, Self::Route(_)) || self.is_unresolved()
    }
}

impl fmt::Display for HoldReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open => f.write_str("the topic is being released"),
            Self::NoRoute => f.write_str("the topic has no route yet"),
            Self::Route(reason) | Self::Unresolved(reason) | Self::Unusable { reason, .. } => {
                f.write_str(reason)
            }
            Self::Switching(cluster) => write!(f, "the topic is switching to cluster {cluster}"),
            Self::ClientFailed => f.write_str("the producer client failed and is being replaced"),
            Self::Rejected(cluster) => {
                write!(f, "cluster {cluster} rejected a record, and the topic's route is not confirmed yet")
            }
        }
    }
}
