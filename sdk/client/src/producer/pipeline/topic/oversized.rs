//! Keeps the order of the records that have come back because of an oversized batch.
//!
//! The client tries to stop their partitions before it sends a later record. A record that has been overtaken
//! all the same fails, because sending it again would reorder its partition.

use std::{mem, sync::atomic::Ordering};

use super::TopicPipeline;
use crate::{
    engine::Outcome,
    producer::pipeline::{hold::HoldReason, record::PendingRecord},
};

const OVERTAKEN: &str = "its batch exceeded the topic's max.message.bytes, and a later message of its partition \
                         has been stored; set the topic's batchSize to avoid this";

impl TopicPipeline {
    /// Notes the acknowledgements of a block whose first record has this `sequence`.
    pub(in crate::producer::pipeline) fn note_acknowledged(
        &self,
        sequence: u64,
        reports: &[(usize, Outcome)],
    ) {
        if !self.has_oversized.load(Ordering::Relaxed) {
            return;
        }
        let acknowledged = &mut self.state.lock().retries.acknowledged;
        for (index, outcome) in reports {
            if let Outcome::Delivered { partition, .. } = outcome {
                let last = acknowledged.entry(*partition).or_default();
                *last = (sequence + *index as u64).max(*last);
            }
        }
    }

    /// Holds the topic if such records wait for the current route. Returns the size of their smallest batch.
    pub(crate) fn hold_for_oversized(&self) -> Option<usize> {
        let cluster = self.cluster()?;
        let mut state = self.state.lock();
        if !matches!(state.reason, HoldReason::Rejected(_) | HoldReason::Open) {
            return None;
        }
        let batches = state.retries.records.iter_mut().filter_map(|record| record.oversized_batch());
        let smallest = batches.map(|batch| batch.bytes.unwrap_or(usize::MAX)).min()?;
        state.set_reason(HoldReason::Rejected(cluster));
        self.gate.hold();
        Some(smallest)
    }

    /// Must be called before the queued records are sent again. Stops their release while the result of a
    /// later record is outstanding.
    pub(super) fn fail_overtaken(&self) {
        let busy = self.binding().filter(|binding| !binding.is_idle());
        let mut state = self.state.lock();
        if !self.has_oversized.load(Ordering::Relaxed) {
            return;
        }
        if let Some(binding) = busy {
            state.retries.refused_by = Some(binding.cluster().clone());
            self.gate.hold();
            return;
        }
        self.has_oversized.store(false, Ordering::Relaxed);
        let acknowledged = mem::take(&mut state.retries.acknowledged);
        let last_of_topic = acknowledged.values().max().copied();
        let last_after = |record: &PendingRecord| match record.oversized_batch()?.partition? {
            ..0 => last_of_topic,
            partition => acknowledged.get(&partition).copied(),
        };
        let overtaken =
            state.retries.records.extract_if(|it| last_after(it) > Some(it.context.attempt.sequence));
        drop(state);
        self.fail_dequeued(overtaken, Some(&HoldReason::Route(OVERTAKEN.to_owned())));
    }
}
