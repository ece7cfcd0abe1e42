//! The coordinator's volatile state, mostly timers. Losing it only delays the migration.

use std::{collections::BTreeMap, time::Duration};

use super::{Blocker, BrokerAction, drain::Stall, recovery::Recovery};
use crate::{metadata::name::GroupName, migration::Round};

/// The prefix of the key under which final offsets are watched.
pub(super) const FINAL_END: &str = "final end of";

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Memory {
    pub(super) id: Option<String>,
    pub(super) copy: super::copy::CopyMemory,
    /// The current cutover attempt, and when it was first observed.
    fence: Option<(Round, Duration)>,
    /// The round of the last pause that this coordinator has tried to write, and when.
    pub(super) pause_written: Option<(u64, Duration)>,
    pub(super) readiness: super::prepare::ReadinessMemory,
    pub(super) fence_inputs: super::broker_fence_choice::FenceInputs,
    pub(super) grow: super::grow::GrowMemory,
    pub(super) writers: super::unknown_writers::WriterMemory,
    ends: Option<Stable>,
    /// The number of failed cutover attempts, and the earliest time of the next one.
    failed_attempts: u32,
    next_attempt: Option<Duration>,
    /// The migration in `closing`, and when that was first observed.
    closing: Option<(String, Duration)>,
    failed: Option<(BrokerAction, String)>,
    cooldown_since: Option<Duration>,
    /// When the last Java producer was observed to have left the source.
    pub(super) java_producers_left: Option<Duration>,
    pub(super) quiet_source: Option<super::finish::QuietSource>,
    pub(super) awaited_deliveries: Option<super::broker_fence::AwaitedDeliveries>,
    /// The last reading of a sealed topic's end offsets found them stable.
    pub(super) is_seal_stable: bool,
    pub(super) stalls: BTreeMap<GroupName, Stall>,
    /// The reason why the coordinator aborted the migration on its own.
    pub(super) conflict: Option<Blocker>,
    pub(super) recovery: Recovery,
}

/// Log end offsets that have been unchanged since a given time.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Stable {
    purpose: String,
    ends: Vec<i64>,
    since: Duration,
}

/// The result of comparing log end offsets with the previous reading.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stability {
    /// The offsets have been unchanged for long enough, over at least two readings.
    Stable,
    /// The offsets must stay unchanged for longer.
    Pending { left: Duration },
    /// A partition's offset has changed.
    Moved { partition: usize, was: i64, is: i64 },
}

impl Memory {
    pub(super) fn attempt_started(&mut self, round: &Round, now: Duration) -> Duration {
        match &self.fence {
            Some((seen, since)) if seen == round => *since,
            _ => {
                let written = self.pause_written.filter(|(written, _)| *written == round.round);
                self.fence.insert((round.clone(), written.map_or(now, |(_, at)| at))).1
            }
        }
    }

    /// Counts a failed cutover attempt, once, and schedules the next one.
    pub(super) fn attempt_failed(&mut self, back_off: Duration, now: Duration) {
        if self.fence.take().is_some() {
            let factor = 1_u32.checked_shl(self.failed_attempts.min(5)).unwrap_or(1);
            self.failed_attempts += 1;
            self.next_attempt = Some(now + back_off.saturating_mul(factor));
        }
    }

    /// Returns the number of failed attempts and the remaining backoff, if any remains.
    pub(super) fn back_off(&self, now: Duration) -> Option<(u32, Duration)> {
        let left = self.next_attempt?.checked_sub(now).filter(|left| !left.is_zero())?;
        Some((self.failed_attempts, left))
    }

    /// Records a reading of log end offsets that must stay unchanged for `period`.
    pub(super) fn observe_ends(
        &mut self,
        purpose: String,
        ends: &[i64],
        now: Duration,
        period: Duration,
    ) -> Stability {
        let reading = match self.ends.as_ref().filter(|before| before.purpose == purpose) {
            None => Stability::Pending { left: period },
            Some(before) => match first_difference(&before.ends, ends) {
                Some((partition, was, is)) => Stability::Moved { partition, was, is },
                None => match period.checked_sub(now.saturating_sub(before.since)) {
                    None | Some(Duration::ZERO) => return Stability::Stable,
                    Some(left) => return Stability::Pending { left },
                },
            },
        };
        self.ends = Some(Stable { purpose, ends: ends.to_vec(), since: now });
        reading
    }

    /// Returns how long the watched end offsets have been unchanged.
    pub(super) fn unchanged_for(&self, now: Duration) -> Duration {
        self.ends.as_ref().map_or(Duration::ZERO, |still| now.saturating_sub(still.since))
    }

    pub(super) fn ends_of(&self, purpose: &str) -> Option<&[i64]> {
        self.ends.as_ref().filter(|still| still.purpose == purpose).map(|still| still.ends.as_slice())
    }

    /// Returns since when the final offsets have been unchanged.
    #[cfg(all(test, not(loom)))]
    pub(super) fn final_end_since(&self) -> Option<Duration> {
        self.ends.as_ref().filter(|still| still.purpose.starts_with(FINAL_END)).map(|still| still.since)
    }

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

    /// Takes the error of `action` if it has just failed, so that the next step retries it. A refused action
    /// keeps its error and is not retried.
    pub(super) fn take_failure(&mut self, action: &BrokerAction) -> Option<String> {
        if let Some(reason) = self.recovery.refusal_of(action) {
            return Some(reason.clone());
        }
        let (failed, reason) = self.failed.take()?;
        (failed == *action).then_some(reason)
    }

    /// Returns how long this coordinator has waited for the cooldown.
    pub(super) fn waited(&mut self, now: Duration) -> Duration {
        now.saturating_sub(*self.cooldown_since.get_or_insert(now))
    }

    /// Resets the state if `id` is a different migration than before.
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
