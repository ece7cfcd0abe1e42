//! Applies the outcomes of a batch's call to its messages.

use std::{
    collections::{HashSet, VecDeque},
    time::Duration,
};

use super::{
    batch_slice::BatchSlice,
    outcome_processor::{NextAction, OutcomeProcessor},
};
use crate::consumer::{
    handler::{batch::Outcomes, outcome::Outcome},
    partition::epoch::RunGuard,
};

pub(super) struct EndedBatch<'a> {
    pub(super) processor: &'a OutcomeProcessor,
    pub(super) guard: &'a RunGuard,
    pub(super) worker: usize,
    pub(super) is_ordered: bool,
}

impl EndedBatch<'_> {
    /// Leaves the unfinished messages in `slices`, and returns the delay before their next call.
    pub(super) fn settle(&self, slices: &mut VecDeque<BatchSlice>, outcomes: &Outcomes) -> Option<Duration> {
        if self.needs_isolation(slices, outcomes) {
            *slices = slices.iter().flat_map(BatchSlice::isolate).collect();
            return None;
        }
        let (mut failed, mut index) = (VecDeque::new(), 0);
        let (mut retried_keys, mut retry_delay) = (HashSet::new(), None);
        for slice in &*slices {
            for (nth, message) in slice.messages().enumerate() {
                let mut left = slice.nth(nth);
                let result = outcomes.of(index);
                index += 1;
                // The retry would overwrite the result of a later message of its key, so that one runs again.
                let follows_retry = !retried_keys.is_empty() && retried_keys.contains(&slice.key_of(nth));
                if follows_retry && result.0 == Outcome::Done {
                    failed.push_back(left);
                    continue;
                }
                match self.processor.process(message, self.guard, self.worker, result) {
                    NextAction::Done => {}
                    NextAction::Retry(delay) => {
                        if self.is_ordered && slice.key_of(nth).is_some() {
                            retried_keys.insert(slice.key_of(nth));
                        }
                        retry_delay = retry_delay.max(Some(delay));
                        left.fail();
                        failed.push_back(left);
                    }
                    NextAction::Publish(pending) => {
                        left.set_dead_letter(pending);
                        failed.push_back(left);
                    }
                }
            }
        }
        if let Some((first, last)) = failed.front().zip(failed.back()) {
            let offsets = first.first().offset()..=last.first().offset();
            first.assignment().set_failed_batch(offsets, matches!(outcomes, Outcomes::Same(..)));
        }
        *slices = failed;
        retry_delay
    }

    /// Returns `true` if the failure of a whole batch would take all its messages to the last step of the
    /// retry policy. One bad message may have caused it, so each gets a call of its own first.
    fn needs_isolation(&self, slices: &VecDeque<BatchSlice>, outcomes: &Outcomes) -> bool {
        let messages = || slices.iter().flat_map(BatchSlice::messages);
        let Outcomes::Same(outcome, _) = outcomes else { return false };
        if *outcome == Outcome::Done || messages().nth(1).is_none() {
            return false;
        }
        matches!(outcome, Outcome::Permanent(_))
            || messages().any(|message| self.processor.gives_up(message, outcome))
    }
}
