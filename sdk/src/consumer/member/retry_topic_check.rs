//! Reports a retry topic with too few partitions, before a message needs one of the missing ones.

use std::time::Instant;

use tracing::warn;
use zms_core::consumer::retry_topic::PARTITIONS;

use super::REQUEST_TIMEOUT;
use crate::{
    consumer::{
        partition::{assigned::AssignedPartitions, timer::Timer},
        worker::retry_store::RetryStore,
    },
    engine::ConsumerClient,
};

/// Has no timer once the topic is checked.
pub(super) struct RetryTopicCheck(Option<Timer>);

impl RetryTopicCheck {
    pub(super) fn new(now: Instant) -> Self {
        Self(Some(Timer::new(now)))
    }

    pub(super) fn poll(
        &mut self,
        client: &dyn ConsumerClient,
        assigned: &AssignedPartitions,
        store: &RetryStore,
    ) {
        let Some((timer, group)) = self.0.as_mut().zip(assigned.origin.retries_of.as_ref()) else { return };
        if !assigned.is_joined() || !timer.is_due(Instant::now()) {
            return;
        }
        let Ok(count) = client.partitions(REQUEST_TIMEOUT) else { return timer.fail(Instant::now()) };
        if let Ok(count @ 1..PARTITIONS) = usize::try_from(count) {
            store.set_partitions(count);
            let topic = &assigned.origin.topic;
            warn!(%group, "the retry topic has {count} of {PARTITIONS} partitions, so a longer delay will block its \
                           message; run `zmsctl topic grow {topic} --partitions {PARTITIONS}`");
        }
        self.0 = None;
    }
}
