//! Finds out which logs a client reads, and starts a partition again when its log has been replaced.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed, time::Duration};

use tracing::warn;
use zms_core::consumer::commit_metadata::TopicId;

use super::{AssignedPartitions, PartitionState};
use crate::{
    consumer::{
        handler::{delivery::Origin, log_id::TopicCopy},
        partition::notifier::Notification,
    },
    engine::{ConsumerControl, EngineError, LogIds, LogState},
};

impl AssignedPartitions {
    /// Finds the ids of the logs of `partitions`, which must precede their start. Returns the state of each
    /// log that is identified.
    pub(crate) fn identify(
        &self,
        control: &dyn ConsumerControl,
        topic_id: Option<TopicId>,
        partitions: &[i32],
        timeout: Duration,
    ) -> Result<BTreeMap<i32, LogState>, EngineError> {
        let found = topic_id.map_or_else(|| self.named_copy.clone(), TopicCopy::Identified);
        let ids = match found {
            TopicCopy::Identified(_) => LogIds::Derived,
            TopicCopy::Named(name, _) => control.log_ids(name, partitions, timeout)?,
        };
        if ids == LogIds::Unknown && self.stored.is_some() {
            return Err(LogIds::needed_for_stored_offsets());
        }
        let mut copy = self.copy.lock();
        let copy = copy.get_or_insert(found);
        let LogIds::Listed(logs) = ids else {
            return Ok(partitions.iter().map(|partition| (*partition, LogState::Current)).collect());
        };
        copy.adopt(&logs);
        let states = logs.into_iter().map(|(partition, log)| (partition, log.state));
        Ok(states.filter(|(_, state)| *state != LogState::Unchecked).collect())
    }

    /// Returns `None` until the client has asked the brokers for the topic's id.
    pub(crate) fn copy(&self) -> Option<TopicCopy> {
        self.copy.lock().clone()
    }

    /// Returns whether [`identify`](Self::identify) must precede a start of `partition`.
    pub(crate) fn lacks_log_id(&self, partition: i32) -> bool {
        match self.copy() {
            None => true,
            Some(TopicCopy::Identified(_)) => false,
            Some(TopicCopy::Named(..)) => {
                self.states().get(&partition).is_some_and(PartitionState::is_unresolved)
            }
        }
    }

    /// Returns whether the partition's log has been replaced since it was assigned.
    pub(crate) fn is_replaced(&self, partition: i32) -> bool {
        self.states().get(&partition).is_some_and(|state| state.is_replaced)
    }

    /// Reports the backlog of a partition's deleted log, and leaves it to a lookup to start the new one.
    pub(crate) fn leave_replaced_log(&self, partition: i32) {
        let mut states = self.states();
        let Some(state) = states.get_mut(&partition) else { return };
        let old = state.assignment.take();
        let records = old.as_ref().map_or(0, |epoch| {
            let tracker = &epoch.progress().tracker;
            epoch.known_end().unwrap_or(0).max(tracker.next()).abs_diff(tracker.position())
        });
        self.close(old);
        (state.is_replaced, state.seek) = (true, false);
        (state.withheld, state.max_stored_offset, state.not_due, state.log_start) = (None, None, None, 0);
        if self.stored.is_some() && state.notification == Notification::Done {
            state.notification = Notification::AwaitsOffset;
        }
        // A lookup that is running does not cover this partition.
        self.revision.fetch_add(1, Relaxed);
        self.request_purge();
        self.shared.stats.passed_over_truncated.add_u64(records);
        let Origin { group, cluster, topic, .. } = &*self.origin;
        warn!(%group, %cluster, %topic, partition, records,
              "the partition's log was deleted and has begun again; its unhandled records are lost");
    }
}
