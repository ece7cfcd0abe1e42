//! What a coordinator remembers: since when something has been so. Losing it costs time, and nothing else.

use std::{collections::BTreeMap, time::Duration};

use super::{Blocker, BrokerAction, java_groups::Stall, recovery::Recovery};
use crate::{metadata::name::GroupName, migration::Round};

/// What the purpose of a reading of a final end begins with.
pub(super) const FINAL_END: &str = "final end of";

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Memory {
    /// The move that is being seen through.
    pub(super) id: Option<String>,
    pub(super) copy: super::copy::CopyMemory,
    /// The fence that goes on, and since when it has been seen.
    fence: Option<(Round, Duration)>,
    pub(super) fence_inputs: super::broker_fence_choice::FenceInputs,
    /// The ends that stand still, and since when.
    ends: Option<Still>,
    /// Fences of this move that have ended without a flip, and when the next may begin.
    failed_fences: u32,
    next_fence: Option<Duration>,
    /// The move that is in closing, and since when it has been seen.
    closing: Option<(String, Duration)>,
    /// The action at a broker that has failed last, and why.
    failed: Option<(BrokerAction, String)>,
    /// When this coordinator began to wait for the rest after the last move.
    resting: Option<Duration>,
    /// When no Java producer was registered on the source any more.
    pub(super) java_producers_left: Option<Duration>,
    pub(super) stalls: BTreeMap<GroupName, Stall>,
    /// Why it had the move abort by itself.
    pub(super) conflict: Option<Blocker>,
    pub(super) recovery: Recovery,
}

/// Ends of partitions, read for some purpose, that have not changed since.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Still {
    purpose: String,
    ends: Vec<i64>,
    since: Duration,
}

/// What reading ends once more has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reading {
    /// They have stood still for long enough, over two readings at least.
    Still,
    /// Not long enough yet.
    Young { left: Duration },
    /// A partition has changed since the last reading: its number, its end then, and now.
    Moved { partition: usize, was: i64, is: i64 },
}

impl Memory {
    /// Since when the round has been seen.
    pub(super) fn fence_since(&mut self, round: &Round, now: Duration) -> Duration {
        match &self.fence {
            Some((seen, since)) if seen == round => *since,
            _ => {
                self.fence = Some((round.clone(), now));
                now
            }
        }
    }

    /// A fence is over: the first time that this is noticed it counts, and puts the next one off.
    pub(super) fn fence_is_over(&mut self, back_off: Duration, now: Duration) {
        if self.fence.take().is_some() {
            let factor = 1_u32.checked_shl(self.failed_fences.min(5)).unwrap_or(1);
            self.failed_fences += 1;
            self.next_fence = Some(now + back_off.saturating_mul(factor));
        }
    }

    /// How many fences have failed, and how long the next has to wait, if it has to.
    pub(super) fn back_off(&self, now: Duration) -> Option<(u32, Duration)> {
        let left = self.next_fence?.checked_sub(now).filter(|left| !left.is_zero())?;
        Some((self.failed_fences, left))
    }

    /// Ends were read for a purpose, which have to stand still for `long`.
    pub(super) fn ends_read(
        &mut self,
        purpose: String,
        ends: &[i64],
        (now, long): (Duration, Duration),
    ) -> Reading {
        let reading = match self.ends.as_ref().filter(|before| before.purpose == purpose) {
            None => Reading::Young { left: long },
            Some(before) => match first_difference(&before.ends, ends) {
                Some((partition, was, is)) => Reading::Moved { partition, was, is },
                None => match long.checked_sub(now.saturating_sub(before.since)) {
                    None | Some(Duration::ZERO) => return Reading::Still,
                    Some(left) => return Reading::Young { left },
                },
            },
        };
        self.ends = Some(Still { purpose, ends: ends.to_vec(), since: now });
        reading
    }

    /// The end offsets that were last read for this purpose.
    pub(super) fn ends_of(&self, purpose: &str) -> Option<&[i64]> {
        self.ends.as_ref().filter(|still| still.purpose == purpose).map(|still| still.ends.as_slice())
    }

    /// Since when a final end has stood still.
    #[cfg(all(test, not(loom)))]
    pub(super) fn final_end_since(&self) -> Option<Duration> {
        self.ends.as_ref().filter(|still| still.purpose.starts_with(FINAL_END)).map(|still| still.since)
    }

    /// For how long closing has been seen.
    pub(super) fn in_closing(&mut self, id: &str, now: Duration) -> Duration {
        match &self.closing {
            Some((seen, since)) if seen == id => now.saturating_sub(*since),
            _ => {
                self.closing = Some((id.to_owned(), now));
                Duration::ZERO
            }
        }
    }

    pub(super) fn write_ended(&mut self) {
        self.failed = None;
    }

    pub(super) fn action_ended(&mut self, action: &BrokerAction, outcome: Result<(), String>) {
        if outcome.is_ok() {
            self.recovery.action_succeeded(action);
        }
        self.failed = outcome.err().map(|reason| (action.clone(), reason));
    }

    /// Why this action failed, if it was the last and did: once, so that it is tried again the time after. A refused
    /// action is not tried again.
    pub(super) fn take_failure(&mut self, action: &BrokerAction) -> Option<String> {
        if let Some(reason) = self.recovery.refusal_of(action) {
            return Some(reason.clone());
        }
        let (failed, reason) = self.failed.take()?;
        (failed == *action).then_some(reason)
    }

    /// For how long this coordinator has waited for the rest after the last move.
    pub(super) fn rested(&mut self, now: Duration) -> Duration {
        now.saturating_sub(*self.resting.get_or_insert(now))
    }

    /// Another move than before is seen through: what was so for that one says nothing.
    pub(super) fn begin(&mut self, id: &str) {
        if self.id.as_deref() != Some(id) {
            let fence_inputs = std::mem::take(&mut self.fence_inputs);
            *self = Self { id: Some(id.to_owned()), fence_inputs, ..Self::default() };
        }
    }
}

fn first_difference(before: &[i64], now: &[i64]) -> Option<(usize, i64, i64)> {
    let at = |ends: &[i64], partition: usize| ends.get(partition).copied().unwrap_or(0);
    let mut partitions = 0..before.len().max(now.len());
    let partition = partitions.find(|partition| at(before, *partition) != at(now, *partition))?;
    Some((partition, at(before, partition), at(now, partition)))
}
