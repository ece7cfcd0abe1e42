//! A record that has left its block without an acknowledgement, and is either queued again or fails.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use zms_core::{routing::route::TopicRoute, zmsctl};

use super::{
    record::{PendingRecord, PreviousAttempt, SendContext},
    route::ActiveRoute,
    send_ages::Generation,
};
use crate::{
    engine::{EngineError, FailureKind, Outcome, OversizedBatch},
    producer::{options::ClientLimits, status::SendError},
};

/// Counts records in their topic's gate and on their client until it is dropped.
pub(super) struct InFlightCount {
    pub(super) active: Arc<ActiveRoute>,
    pub(super) generation: Generation,
    pub(super) records: usize,
}

impl Drop for InFlightCount {
    fn drop(&mut self) {
        self.active.end_in_flight(self.generation, self.records);
    }
}

/// A record with its own copy of the message. It counts as in flight until it is queued again or has failed,
/// so that a cutover cannot pass it.
pub(super) struct UndeliveredRecord {
    pub(super) record: PendingRecord,
    pub(super) count: InFlightCount,
}

impl UndeliveredRecord {
    /// Returns the error for a record that the client did not accept. If an outdated route can explain the
    /// refusal, the record is queued instead.
    pub(super) fn reject(self, error: EngineError) -> Option<(SendContext, SendError)> {
        let failed = if error.kind.is_refusal_of_topic() { self.try_requeue(&error, None)? } else { self };
        let PendingRecord { message, context, .. } = failed.record;
        let active = &failed.count.active;
        let error = if context.attempt.previous.as_ref().is_some_and(|attempt| attempt.is_in_doubt) {
            active.unknown(message.partition, error)
        } else if error.kind == FailureKind::TooLarge {
            SendError::TooLarge {
                topic: active.topic.clone(),
                cluster: Some(active.cluster().clone()),
                size: message.size(),
                limit: active.limits.max_message,
                limited_by: ClientLimits::MAX_MESSAGE_SOURCE,
                message: message.into(),
            }
        } else {
            active.not_sent(message.partition, error, Some(message))
        };
        Some((context, error))
    }

    /// Queues a rejected record for another attempt, and only then ends its in-flight count. Returns the
    /// record if it has to fail.
    pub(super) fn try_requeue(
        mut self,
        error: &EngineError,
        oversized: Option<OversizedBatch>,
    ) -> Option<Self> {
        let previous = &mut self.record.context.attempt.previous;
        // A record that another cluster may have persisted stays in doubt, whatever this cluster says.
        if previous.as_ref().is_none_or(|attempt| !attempt.is_in_doubt) {
            let cluster = self.count.active.cluster().clone();
            let is_refreshed =
                previous.take().is_some_and(|attempt| attempt.is_refreshed && attempt.cluster == cluster);
            let error = error.clone();
            *previous = Some(Box::new(PreviousAttempt {
                cluster,
                error,
                is_in_doubt: false,
                is_refreshed,
                oversized,
            }));
        } else if error.kind == FailureKind::UnknownTopic
            && previous.as_ref().is_some_and(|it| it.is_of_missing_topic())
        {
            // The client still refuses a topic that was reported missing.
        } else if error.kind.is_refusal_of_topic() {
            return Some(self);
        } else if let Some(attempt) = previous {
            attempt.oversized = oversized;
        }
        self.requeue()
    }

    /// Like [`try_requeue`](Self::try_requeue), for a record whose topic has vanished after an attempt without
    /// a definite result. That attempt was usually refused for the same reason, which the client does not say.
    pub(super) fn try_requeue_in_doubt(mut self, error: &EngineError) -> Option<Self> {
        let previous = &mut self.record.context.attempt.previous;
        if previous.as_ref().is_some_and(|attempt| attempt.is_in_doubt) {
            return Some(self);
        }
        let (cluster, error) = (self.count.active.cluster().clone(), error.clone());
        *previous = Some(Box::new(PreviousAttempt {
            cluster,
            error,
            is_in_doubt: true,
            is_refreshed: false,
            oversized: None,
        }));
        self.requeue()
    }

    fn requeue(mut self) -> Option<Self> {
        if let Some(pipeline) = self.count.active.pipeline.upgrade() {
            self.record = pipeline.requeue_rejected(self.record)?;
        }
        Some(self)
    }

    /// Releases the record's memory and its in-flight count, and then gives its caller the error of
    /// `outcome`.
    pub(super) fn fail(self, outcome: &Outcome) {
        let active = self.count.active.clone();
        let PendingRecord { message, context: SendContext { permit, caller, attempt }, .. } = self.record;
        drop((permit, self.count));
        let is_in_doubt = attempt.previous.is_some_and(|previous| previous.is_in_doubt);
        let partition = message.partition;
        let aged = |error: &EngineError| with_age(error, attempt.accepted_at);
        let error = match outcome {
            Outcome::Returned(error, _) if !is_in_doubt => {
                let error = explain_rejection(&active.route, error, message.size());
                active.not_sent(partition, aged(&error), Some(message))
            }
            Outcome::NotSent(error) if !is_in_doubt => {
                active.on_error(error);
                active.not_sent(partition, aged(error), None)
            }
            Outcome::NotSent(error) | Outcome::Returned(error, _) | Outcome::Unknown(error) => {
                active.on_error(error);
                active.unknown(partition, aged(error))
            }
            Outcome::Delivered { .. } => unreachable!("an acknowledged record stays in its block"),
        };
        active.meter.record_failure();
        caller.fail(error, &active.counters);
    }
}

/// Adds the likely causes to a rejection by the cluster that the topic is routed to.
pub(super) fn explain_rejection(route: &TopicRoute, error: &EngineError, size: usize) -> EngineError {
    if error.kind.is_refusal_of_topic() || matches!(error.kind, FailureKind::Other | FailureKind::Unsupported)
    {
        // The size of this record is not the cause.
        return error.clone();
    }
    let (topic, cluster) = (&route.topic, &route.cluster.name);
    let batch =
        if size < OversizedBatch::MIN_SIZE { " or its batch (see the topic's batchSize)" } else { "" };
    let reason = format!(
        "{}; the topic is routed to {cluster}, so either the message of {size} bytes{batch} exceeds the \
         topic's max.message.bytes there, or the topic is fenced by mistake: check with `zmsctl doctor` and \
         `{}`",
        error.reason,
        zmsctl!("topic show {}", topic)
    );
    EngineError { kind: error.kind, reason }
}

fn with_age(error: &EngineError, accepted_at: Instant) -> EngineError {
    let age = Duration::from_millis(u64::try_from(accepted_at.elapsed().as_millis()).unwrap_or(u64::MAX));
    EngineError { kind: error.kind, reason: format!("{} (after {age:?})", error.reason) }
}
