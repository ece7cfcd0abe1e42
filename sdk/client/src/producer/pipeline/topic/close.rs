//! Flushes and closes a topic, and fails the records that cannot wait any longer.

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;
use zms_core::metadata::name::ClusterName;

use super::{CompletionGuard, TopicPipeline};
use crate::producer::{
    pipeline::{
        failed::FailedSends,
        hold::{CloseState, HoldReason, hold_error},
        record::{PendingRecord, SendContext},
    },
    status::SendError,
};

/// How often a flush checks its topic. Delivery reports wake it earlier only while the topic is held.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl TopicPipeline {
    /// Waits until no record is staged, held or in flight and all callbacks have returned.
    pub(crate) async fn flush(&self) {
        while !self.is_flushed() {
            let _elapsed_or_notified = timeout(FLUSH_POLL_INTERVAL, self.progress.notified()).await;
        }
    }

    pub(crate) fn is_flushed(&self) -> bool {
        // All counts are read under the locks, so that a record that a callback sends is not missed.
        let (staged, state) = (self.open_block.lock(), self.state.lock());
        staged.is_none() && state.len() == 0 && state.completing == 0 && self.gate.in_flight() == 0
    }

    /// Fails new sends. Held records are still sent if the topic is released before [`abort`](Self::abort).
    pub(crate) fn close(self: &Arc<Self>) {
        // Locked until the gate is held, so that no block is opened in between.
        let mut staging = self.lock_staging();
        self.send_open_block(&mut staging);
        let mut state = self.state.lock();
        if state.close_state == CloseState::Open {
            state.close_state = CloseState::Closing;
        }
        self.gate.hold();
    }

    /// Closes the pipeline and fails the held records.
    pub(crate) fn abort(self: &Arc<Self>) {
        self.close();
        self.state.lock().close_state = CloseState::Closed;
        self.fail_held(None);
    }

    /// Fails held records and new sends until the next release, because no client can be opened.
    pub(crate) fn mark_unusable(&self, cluster: &ClusterName, reason: String) {
        let reason = HoldReason::Unusable { cluster: cluster.clone(), reason };
        self.hold(reason.clone());
        self.fail_held(Some(&reason));
    }

    fn fail_held(&self, reason: Option<&HoldReason>) {
        let _completing = CompletionGuard::new(self);
        let records = self.state.lock().drain();
        self.fail_dequeued(records, reason);
    }

    pub(super) fn fail_dequeued(&self, mut records: Vec<PendingRecord>, reason: Option<&HoldReason>) {
        self.shared.uncount_held(records.len());
        self.shared.record_hold_times(&mut records);
        for record in records {
            self.fail(record, reason);
        }
    }

    /// Fails a record that cannot wait any longer. No `reason` means that the topic is closed.
    pub(super) fn fail(&self, record: PendingRecord, reason: Option<&HoldReason>) {
        FailedSends::new(self).push(self.failure(record, reason));
    }

    pub(super) fn failure(
        &self,
        record: PendingRecord,
        reason: Option<&HoldReason>,
    ) -> (SendContext, SendError) {
        let resolve_error = record.route_wait.is_some().then(|| self.state.lock().resolve_error(&record));
        let PendingRecord { message, context, route_wait } = record;
        drop(route_wait);
        let error = if let Some(source) = resolve_error {
            SendError::unresolved(self.name.as_str(), source, message)
        } else {
            hold_error(self.name.clone(), self.cluster(), reason, &context, message)
        };
        (context, error)
    }
}
