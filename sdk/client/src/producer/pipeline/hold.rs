//! The records that a topic holds back, and the reason why.

use std::{fmt, iter, time::Duration};

use tokio::time::Instant;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    producer::hold::HoldQueue,
};

use super::{
    record::{FailedAttempt, PendingRecord, SendContext},
    retry::{DenialRetry, RetryQueue},
    route::ActiveRoute,
};
use crate::{
    message::Message,
    producer::{
        buffer::{BufferPermit, TopicQuota, footprint},
        status::{HeldTopic, SendError},
    },
    routing::ResolveError,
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
        self.retries.len() + self.queue.len()
    }

    pub(super) fn stats(&self, topic: &TopicName, now: Instant) -> Option<HeldTopic> {
        let first = self.retries.records.first().or_else(|| self.queue.first());
        let first = self.retries.recalled.accepted_at().or(first.map(|it| it.context.attempt.accepted_at))?;
        let oldest = now.saturating_duration_since(first);
        Some(HeldTopic {
            topic: topic.clone(),
            reason: self.reason.to_string(),
            messages: self.len(),
            oldest,
        })
    }

    /// Removes the next records to send. Returns `None` if `charge` finds no memory for a recalled one.
    pub(super) fn pop_chunk(
        &mut self,
        with_retries: bool,
        charge: impl Fn(usize) -> Option<BufferPermit>,
    ) -> Option<Vec<PendingRecord>> {
        if with_retries && self.retries.len() > 0 {
            let records: Vec<_> = iter::from_fn(|| self.retries.pop(&charge)).take(RELEASE_CHUNK).collect();
            return Some(records).filter(|records| !records.is_empty());
        }
        Some(iter::from_fn(|| self.queue.pop()).take(RELEASE_CHUNK).map(|held| held.item).collect())
    }

    pub(super) fn drain(&mut self) -> Vec<PendingRecord> {
        let mut records = self.retries.recalled.drain();
        records.extend(self.retries.records.drain());
        records.extend(self.queue.drain());
        records
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let RetryQueue { records, recalled, .. } = &self.retries;
        let deadlines = [recalled.next_deadline(), records.next_deadline(), self.queue.next_deadline()];
        deadlines.into_iter().flatten().min().map(Instant::from_std)
    }

    /// Removes the records whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<PendingRecord> {
        let mut records = self.retries.recalled.expire(now.into_std());
        records.extend(self.retries.records.expire(now.into_std()));
        records.extend(self.queue.expire(now.into_std()));
        records
    }

    /// Returns the longest time that a change of route has held one of `records`.
    pub(super) fn longest_stall(&self, records: &[PendingRecord]) -> Option<Duration> {
        let oldest = records.iter().map(|record| record.context.attempt.accepted_at).min()?;
        Some(self.stalled_since?.max(oldest).elapsed())
    }

    /// Queues a rejected record for review, or returns it if waiting cannot help it.
    pub(super) fn push_rejected(
        &mut self,
        record: PendingRecord,
        deadline: std::time::Instant,
    ) -> Option<PendingRecord> {
        let Some(attempt) = record.context.attempt.previous.as_deref() else { return Some(record) };
        if self.retries.is_confirmed(attempt, record.message.size())
            || self.close_state == CloseState::Closed
            || matches!(self.reason, HoldReason::Unusable { .. })
            || Instant::now().into_std() >= deadline
        {
            return Some(record);
        }
        if attempt.error.kind.is_refusal_of_topic() || attempt.oversized.is_some() {
            self.retries.refused_by = Some(attempt.cluster.clone());
        }
        if matches!(self.reason, HoldReason::Open | HoldReason::Switching(_) | HoldReason::ClientFailed) {
            self.set_reason(HoldReason::Rejected(attempt.cluster.clone()));
        }
        self.retries.records.push(record, deadline);
        None
    }

    pub(super) fn try_end_review(&mut self) -> bool {
        let is_settled = self.retries.len() == 0 && !matches!(self.reason, HoldReason::Rejected(_));
        self.retries.is_under_review = !is_settled && !self.reason.needs_new_route();
        !self.retries.is_under_review
    }

    pub(super) fn prepare_denial_retry(&mut self, active: &ActiveRoute) -> DenialRetry {
        if !matches!(self.reason, HoldReason::Rejected(_) | HoldReason::Open) {
            return DenialRetry::No;
        }
        // The client refuses the records in flight too, unless it only lacks a partition that some have named.
        let expects_more = !active.binding.is_idle() && !self.retries.lacks_only_named_partitions();
        if self.retries.refused_by.as_ref() == Some(active.cluster()) && expects_more {
            return DenialRetry::Later;
        }
        if !self.retries.mark_denied_for_retry(active.cluster()) {
            return DenialRetry::No;
        }
        self.set_reason(HoldReason::Rejected(active.cluster().clone()));
        DenialRetry::Now
    }

    /// Counts the records that waited for the first route as accepted now, and renews all deadlines.
    pub(super) fn end_route_waits(&mut self, deadline_of: impl Fn(&PendingRecord) -> std::time::Instant) {
        let now = Instant::now();
        for mut record in self.queue.drain() {
            if record.route_wait.take().is_some() {
                record.context.attempt.accepted_at = now;
            }
            let deadline = deadline_of(&record);
            self.queue.push(record, deadline);
        }
    }

    /// Moves the buffer memory of held records to the topic's first cluster, as far as the cluster's ceiling allows.
    pub(super) fn charge_to_cluster(&mut self, quota: &TopicQuota) {
        for record in self.queue.iter_mut() {
            let Ok(permit) = quota.try_acquire(footprint(&record.message)) else { break };
            record.context.permit = permit;
        }
    }

    /// Remembers a failure of the resolver, and removes the records whose last attempt it was.
    pub(super) fn take_unresolved(
        &mut self,
        failure: &FailedAttempt,
        reason: &HoldReason,
    ) -> Vec<PendingRecord> {
        self.failed_attempt = Some(Box::new(failure.clone()));
        if self.reason.is_unresolved() {
            self.set_reason(reason.clone());
        }
        self.queue.extract_if(|record| failure.fails(record))
    }

    /// Returns why a record that waits for the first route will not get it.
    pub(super) fn resolve_error(&self, record: &PendingRecord) -> ResolveError {
        let failure = self.failed_attempt.as_ref().filter(|failure| failure.fails(record));
        failure.map_or(ResolveError::Closed, |failure| failure.error.clone())
    }
}

/// Returns the error for a record that cannot be held any longer. No `reason` means that the topic is closed.
pub(super) fn hold_error(
    topic: TopicName,
    cluster: Option<ClusterName>,
    reason: Option<&HoldReason>,
    context: &SendContext,
    message: Message,
) -> SendError {
    let mut detail = reason.map_or_else(|| "the handle is closed".to_owned(), ToString::to_string);
    if let Some(attempt) = &context.attempt.previous {
        detail = format!("{detail}; last error from cluster {}: {}", attempt.cluster, attempt.error);
        if attempt.is_in_doubt {
            let (cluster, kind) = (attempt.cluster.clone(), attempt.error.kind);
            return SendError::Unknown { topic, cluster, partition: message.partition, kind, reason: detail };
        }
    }
    let (message, waited) = (message.into(), context.attempt.accepted_at.elapsed());
    match reason.cloned() {
        None => SendError::Closed { topic, cluster, message },
        Some(HoldReason::Unusable { cluster, reason }) => {
            SendError::Unusable { topic, cluster, reason, message }
        }
        Some(_) => SendError::Held { topic, cluster, reason: detail, waited, message },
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
    fn is_unresolved(&self) -> bool {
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
