//! Completes sends that fail before a client has accepted them.

use std::{mem, sync::Arc};

use parking_lot::Mutex;

use super::{
    record::SendContext,
    report_scope::ReportScope,
    topic::{CompletionGuard, TopicPipeline},
};
use crate::{engine::StagedBlock, producer::status::SendError};

type Failure = (SendContext, SendError);

/// Sends that have failed. Their callers get the errors when this is dropped, which can be after a lock is released.
pub(super) struct FailedSends<'a> {
    pub(super) pipeline: &'a TopicPipeline,
    sends: Vec<Failure>,
    completing: Option<CompletionGuard<&'a TopicPipeline>>,
}

impl<'a> FailedSends<'a> {
    pub(super) fn new(pipeline: &'a TopicPipeline) -> Self {
        Self { pipeline, sends: Vec::new(), completing: None }
    }

    pub(super) fn push(&mut self, failure: Failure) {
        self.completing.get_or_insert_with(|| CompletionGuard::new(self.pipeline));
        self.sends.push(failure);
    }

    /// Leaves the callbacks to the client's thread, if it still stages records. The current thread may hold a lock that
    /// another caller's callback needs.
    pub(super) fn pass_to_client(&mut self, pipeline: &Arc<TopicPipeline>) {
        if self.sends.is_empty() {
            return;
        }
        let Some(binding) = pipeline.binding() else { return };
        let deferred = Arc::new(DeferredFailures {
            sends: Mutex::new(mem::take(&mut self.sends)),
            pipeline: pipeline.clone(),
            _completing: CompletionGuard::new(pipeline.clone()),
        });
        if !binding.lease.client().stage(deferred.clone()) {
            self.sends = mem::take(&mut deferred.sends.lock());
        }
    }
}

impl Drop for FailedSends<'_> {
    #[inline]
    fn drop(&mut self) {
        if !self.sends.is_empty() {
            complete(self.pipeline, mem::take(&mut self.sends));
        }
    }
}

struct DeferredFailures {
    sends: Mutex<Vec<Failure>>,
    pipeline: Arc<TopicPipeline>,
    _completing: CompletionGuard<Arc<TopicPipeline>>,
}

impl StagedBlock for DeferredFailures {
    fn send_staged(self: Arc<Self>) {
        let (_scope, sends) = (ReportScope::enter(), mem::take(&mut *self.sends.lock()));
        complete(&self.pipeline, sends);
    }
}

#[cold]
fn complete(pipeline: &TopicPipeline, sends: Vec<Failure>) {
    for (SendContext { permit, caller, .. }, error) in sends {
        drop(permit);
        pipeline.meter.record_failure();
        caller.fail(error, &pipeline.shared.counters);
    }
}
