//! Holds fetched messages back until they are due.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::sync::watch;
use zms_core::{
    consumer::retry_topic::{Layout, RecordTimes, Step},
    routing::route::GroupRoute,
};

use super::{
    batch_slice::{BatchSlice, PendingDeadLetter, QueuedMessage},
    retry_store::RetryStore,
};
use crate::{
    consumer::{handler::stored_retry, partition::assigned::NotDue},
    engine::{Record, Records},
};

/// The rule for when a message is due.
#[derive(Clone)]
pub(crate) enum DueRule {
    /// When it has this age.
    Age(Duration),
    /// As the [`Layout`] of the retry topic says, unless the group with this route is suspended.
    Retry(watch::Receiver<Arc<GroupRoute>>, Arc<RetryStore>),
}

/// The circumstances under which a partition's messages wait.
#[derive(Clone, Copy)]
struct Circumstances {
    /// The handler must get no message.
    is_paused: bool,
    /// A migration, a switch or a barrier waits for the messages.
    is_urgent: bool,
}

impl DueRule {
    /// Returns the next step for a record that was fetched at `fetched_ms`, or `None` while it has none.
    fn step(&self, record: &Record<'_>, fetched_ms: u64, when: Circumstances) -> Option<Step> {
        let handle_at = |at_ms| Step { at_ms, stores_again: false };
        match self {
            Self::Age(age) => {
                // A timestamp in the future must not stop the partition for longer than the delay.
                let sent_ms = record.timestamp_ms.and_then(|ms| u64::try_from(ms).ok());
                let sent_ms = sent_ms.unwrap_or(fetched_ms).min(fetched_ms);
                (!when.is_paused).then(|| handle_at(ms_after(sent_ms, *age)))
            }
            Self::Retry(_, store) => {
                let times = stored_retry::times_of(record, fetched_ms);
                let usual = times.map_or(handle_at(0), |times| store.layout().step(record.partition, times));
                // A copy with the same due time goes to the new cluster, so that nothing waits for the retry.
                let aside = times.unwrap_or(RecordTimes { due_ms: 0, stored_ms: 0, fetched_ms }).step_aside();
                // Only a member that reads its topic may handle a retry. Each copy goes to another partition,
                // so it reaches such a member in the end.
                let is_for_other_member =
                    || stored_retry::topic_of(record).is_some_and(|topic| !store.is_for_this_member(&topic));
                let usual = if !usual.stores_again && is_for_other_member() {
                    Step { at_ms: usual.at_ms.max(aside.at_ms), ..aside }
                } else {
                    usual
                };
                let steps = [(!when.is_paused).then_some(usual), when.is_urgent.then_some(aside)];
                steps.into_iter().flatten().min_by_key(|step| step.at_ms)
            }
        }
    }

    fn is_suspended(&self) -> bool {
        matches!(self, Self::Retry(route, _) if route.borrow().suspended)
    }
}

/// Returns the first millisecond at which `delay` has passed since any moment within `start_ms`.
pub(super) fn ms_after(start_ms: u64, delay: Duration) -> u64 {
    let delay_ms = u64::try_from(delay.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
    start_ms.saturating_add(delay_ms).saturating_add(1)
}

/// Marks a retry to be stored again, with its due time.
fn store_again(mut single: BatchSlice) -> BatchSlice {
    let retry = Some(single.first().stored());
    let reason = "none; the retry is moving to another partition".to_owned();
    single.set_dead_letter(PendingDeadLetter { reason, failures: 0, retry });
    single
}

/// The messages that are not due, and those behind them in their partition. The poll thread owns them, so
/// they occupy no worker, and nothing waits for them when their assignment ends. They count against the
/// buffer limits, so their partition pauses once it has filled its share.
pub(super) struct Delayed {
    rule: DueRule,
    /// See [`Circumstances::is_urgent`].
    pub(super) is_urgent: bool,
    /// By epoch, each slice with the time of its fetch. No queue is empty.
    assignments: BTreeMap<u64, VecDeque<(BatchSlice, u64)>>,
}

impl Delayed {
    pub(super) fn new(rule: DueRule) -> Self {
        Self { rule, is_urgent: false, assignments: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, slice: BatchSlice, now_ms: u64) {
        self.assignments.entry(slice.assignment().epoch.0).or_default().push_back((slice, now_ms));
    }

    /// Finds the first of a retry topic's fetched records that must be fetched again later. Such records
    /// could otherwise fill the buffer, and keep the retries of other partitions waiting.
    pub(super) fn first_not_due(&self, records: &Records, now_ms: u64) -> Option<NotDue> {
        if !matches!(self.rule, DueRule::Retry(..)) {
            return None;
        }
        let when = Circumstances { is_paused: false, is_urgent: self.is_urgent };
        records.iter().find_map(|record| {
            let at_ms = self.rule.step(&record, now_ms, when)?.at_ms;
            // Half of the horizon is left for the fetch, and the other half saves fetches.
            (at_ms > now_ms + Layout::HORIZON_MS)
                .then(|| NotDue { offset: record.offset, until_ms: at_ms - Layout::HORIZON_MS / 2 })
        })
    }

    fn circumstances(&self, slice: &BatchSlice, is_paused: impl Fn(i32) -> bool) -> Circumstances {
        let is_paused = self.rule.is_suspended() || is_paused(slice.assignment().partition);
        Circumstances { is_paused, is_urgent: self.is_urgent }
    }

    /// Takes each partition's messages up to the first that is not due. A paused partition keeps them,
    /// because they could otherwise reach the handler hours after the pause began. A retry that must be
    /// stored again is returned by itself, with that mark.
    pub(super) fn take_due(&mut self, now_ms: u64, is_paused: impl Fn(i32) -> bool) -> Vec<BatchSlice> {
        let mut due = Vec::new();
        let mut assignments = std::mem::take(&mut self.assignments);
        assignments.retain(|_, queue| {
            while let Some((first, fetched_ms)) = queue.front_mut() {
                let when = self.circumstances(first, &is_paused);
                let step = |message: QueuedMessage<'_>| {
                    self.rule.step(&message.record(), *fetched_ms, when).filter(|step| step.at_ms <= now_ms)
                };
                let Some(Step { stores_again, .. }) = step(first.first()) else { break };
                let count = if stores_again {
                    1
                } else {
                    first.messages().map_while(step).take_while(|step| !step.stores_again).count()
                };
                let taken = first.split(count.max(1)).or_else(|| Some(queue.pop_front()?.0));
                due.extend(taken.map(|slice| if stores_again { store_again(slice) } else { slice }));
            }
            !queue.is_empty()
        });
        self.assignments = assignments;
        due
    }

    /// Returns the number of messages that are held back.
    pub(super) fn len(&self) -> usize {
        self.assignments.values().flatten().map(|(slice, _)| slice.len()).sum()
    }

    /// Returns the time until the next message is due.
    pub(super) fn next_wait(&self, now_ms: u64, is_paused: impl Fn(i32) -> bool) -> Option<Duration> {
        let step = |(slice, fetched_ms): &(BatchSlice, u64)| {
            self.rule.step(&slice.first().record(), *fetched_ms, self.circumstances(slice, &is_paused))
        };
        let steps = self.assignments.values().filter_map(VecDeque::front).filter_map(step);
        Some(Duration::from_millis(steps.map(|step| step.at_ms).min()?.saturating_sub(now_ms)))
    }

    /// Drops the messages of stopped assignments and returns their number.
    pub(super) fn purge(&mut self) -> usize {
        let mut purged = 0;
        self.assignments.retain(|_, queue| {
            let is_stopped = queue.front().is_some_and(|(first, _)| first.assignment().is_stopped());
            purged += if is_stopped { queue.iter().map(|(slice, _)| slice.len()).sum() } else { 0 };
            !is_stopped
        });
        purged
    }
}
