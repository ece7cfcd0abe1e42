//! Queues records that a cluster has rejected, or that were recalled from it, for another attempt.

use std::{
    mem,
    sync::{Arc, atomic::Ordering},
};

use parking_lot::MutexGuard;
use zms_core::routing::route::TopicRoute;

use super::{CompletionGuard, TopicPipeline};
use crate::{
    engine::EngineError,
    producer::{
        buffer::footprint,
        pipeline::{
            failed::FailedSends,
            hold::{CloseState, HoldReason, HoldState},
            recalled::RecalledBlock,
            record::PendingRecord,
            retry::DenialRetry,
            route::{ActiveRoute, ClientBinding},
            undelivered::explain_rejection,
        },
        status::SendError,
    },
};

impl TopicPipeline {
    /// Queues a record that its cluster has rejected, holds the topic, and tells the listener. Returns the record if
    /// waiting cannot help it.
    pub(in crate::producer::pipeline) fn requeue_rejected(
        self: &Arc<Self>,
        mut record: PendingRecord,
    ) -> Option<PendingRecord> {
        // A record that was packed costs more by itself.
        if record.context.permit.bytes() < footprint(&record.message)
            && let Ok(permit) = self.quota.try_acquire(footprint(&record.message))
        {
            record.context.permit = permit;
        }
        let deadline = self.deadline(&record);
        let mut state = self.state.lock();
        self.has_oversized.fetch_or(record.oversized_batch().is_some(), Ordering::Relaxed);
        if let Some(record) = state.push_rejected(record, deadline) {
            return Some(record);
        }
        self.gate.hold();
        self.count_held(&mut state, 1);
        self.shared.counters.returned.increment();
        self.start_review(state);
        None
    }

    /// Stops a release at its first denial, because the client would reject every further record at once.
    /// An oversized batch stops it too, because the client would form another one.
    pub(super) fn hold_if_rejected(&self) -> bool {
        let mut state = self.state.lock();
        let Some(cluster) = state.retries.refused_by.clone() else { return false };
        state.set_reason(HoldReason::Rejected(cluster));
        self.start_review(state);
        true
    }

    /// Calls the listener, outside the lock, unless a review is running already.
    fn start_review(&self, mut state: MutexGuard<'_, HoldState>) {
        let is_new = !mem::replace(&mut state.retries.is_under_review, true);
        drop(state);
        if is_new && let Some(listener) = self.listener.upgrade() {
            listener.on_rejected();
        }
    }

    /// Ends the review if no record waits for it, or if only a new route can help. Returns whether it has ended.
    pub(crate) fn try_end_review(&self) -> bool {
        self.state.lock().try_end_review()
    }

    /// Returns whether each rejected record names a partition that its client does not know.
    pub(crate) fn lacks_only_named_partitions(&self) -> bool {
        self.state.lock().retries.lacks_only_named_partitions()
    }

    /// Holds the topic for one retry of the records that the cluster of `active` has denied.
    pub(crate) fn prepare_denial_retry(&self, active: &ActiveRoute) -> DenialRetry {
        let mut state = self.state.lock();
        let retry = state.prepare_denial_retry(active);
        if matches!(retry, DenialRetry::Now) {
            self.gate.hold();
        }
        retry
    }

    /// Fails the records that the cluster of `route` has rejected, unless the topic waits for a new route.
    pub(crate) fn fail_rejected(&self, route: &TopicRoute) {
        let _completing = CompletionGuard::new(self);
        let rejected = {
            let mut state = self.state.lock();
            if state.reason.needs_new_route() {
                return;
            }
            state.retries.confirm(&route.cluster.name)
        };
        self.shared.uncount_held(rejected.len());
        for PendingRecord { message, context, .. } in rejected {
            let Some(attempt) = &context.attempt.previous else { continue };
            let EngineError { kind, reason } = explain_rejection(route, &attempt.error, message.size());
            let (topic, cluster, partition) =
                (self.name.clone(), route.cluster.name.clone(), message.partition);
            let error = if attempt.is_in_doubt {
                SendError::Unknown { topic, cluster, partition, kind, reason }
            } else {
                SendError::NotSent { topic, cluster, partition, kind, reason, message: message.into() }
            };
            FailedSends::new(self).push((context, error));
        }
    }

    /// Makes the next denial start a review, even if one was just confirmed.
    pub(crate) fn forget_confirmed_denial(&self) {
        self.state.lock().retries.forget_confirmed_denial();
    }

    /// Takes the topic's unacknowledged records back from a client, and queues them ahead of all new ones. Their delivery
    /// reports from that client are ignored. Returns their number. The topic must be held.
    pub(crate) fn recall(self: &Arc<Self>, binding: &Arc<ClientBinding>) -> usize {
        let _completing = CompletionGuard::new(&**self);
        let total = binding.recall(|block, attempt, count| {
            let deadline = self.delivery_deadline(attempt.accepted_at);
            let mut state = self.state.lock();
            let block = RecalledBlock::new(block, attempt, binding.cluster().clone(), deadline);
            state.retries.recalled.push(block, count.records);
            if state.close_state == CloseState::Closed {
                let records = state.retries.recalled.drain();
                drop(state);
                for record in records {
                    self.fail(record, None);
                }
            } else {
                self.count_held(&mut state, count.records);
            }
        });
        if total > 0 {
            // The old client may keep its copies until their delivery timeout.
            self.quota.reset();
            self.shared.counters.recalled.add(total);
        }
        total
    }
}
