//! Ends the wait of records for the topic's first route.

use std::sync::atomic::Ordering;

use super::{CompletionGuard, TopicPipeline};
use crate::producer::pipeline::{
    hold::HoldReason,
    record::{FailedAttempt, PendingRecord},
};

impl TopicPipeline {
    pub(crate) fn has_route(&self) -> bool {
        self.has_route.load(Ordering::Acquire)
    }

    /// Starts the delivery timeout of the records that waited for the first route.
    pub(crate) fn mark_resolved(&self) {
        if self.has_route() {
            return;
        }
        self.discard_cancelled();
        let mut state = self.state.lock();
        self.has_route.store(true, Ordering::Release);
        state.end_route_waits(|record| self.deadline(record));
    }

    /// Fails the records whose last attempt this was, including any that are submitted late.
    pub(crate) fn fail_unresolved(&self, failure: &FailedAttempt) {
        self.discard_cancelled();
        let _completing = CompletionGuard::new(self);
        let reason = HoldReason::Unresolved(failure.error.to_string());
        let failed = self.state.lock().take_unresolved(failure, &reason);
        let count = failed.len();
        for record in failed {
            self.fail(record, Some(&reason));
        }
        // Last: the topic may have left the table, and then `close` sees its records only in this count.
        self.shared.uncount_held(count);
    }

    /// Drops the records of awaited sends that were cancelled before the first route.
    pub(crate) fn discard_cancelled(&self) {
        let cancelled = self.state.lock().queue.extract_if(PendingRecord::is_cancelled);
        self.shared.uncount_held(cancelled.len());
    }
}
