//! Holds fetched messages back until they are due.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::sync::watch;
use zms_core::{consumer::retry_topic::LONGEST_DELAY, routing::route::GroupRoute};

use super::batch_slice::{BatchSlice, PendingDeadLetter, QueuedMessage};

/// The rule for when a message is due.
#[derive(Clone)]
pub(crate) enum DueRule {
    /// When it has this age.
    Age(Duration),
    /// At the time that the retry topic has stored, unless the group with this route is suspended. A record
    /// waits for [`LONGEST_DELAY`] at most and is then stored again, so that it holds up no shorter delay.
    Retry(watch::Receiver<Arc<GroupRoute>>),
}

impl DueRule {
    /// Returns the time, in milliseconds since the Unix epoch, of a message that was fetched at `fetched_ms`.
    fn due_ms(&self, message: QueuedMessage<'_>, fetched_ms: u64) -> u64 {
        // A timestamp in the future must not stop the partition for longer than the delay.
        let sent_ms = message.timestamp_ms().and_then(|ms| u64::try_from(ms).ok());
        let sent_ms = sent_ms.unwrap_or(fetched_ms).min(fetched_ms);
        match self {
            Self::Age(age) => ms_after(sent_ms, *age),
            Self::Retry(_) => message.stored().due_ms.min(ms_after(sent_ms, LONGEST_DELAY)),
        }
    }

    fn is_suspended(&self) -> bool {
        matches!(self, Self::Retry(route) if route.borrow().suspended)
    }
}

/// Returns the first millisecond at which `delay` has passed since any moment within `start_ms`.
pub(super) fn ms_after(start_ms: u64, delay: Duration) -> u64 {
    let delay_ms = u64::try_from(delay.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
    start_ms.saturating_add(delay_ms).saturating_add(1)
}

/// Marks a retry to be stored again, with its due time.
fn store_again(mut single: BatchSlice, reason: &str) -> BatchSlice {
    let retry = Some(single.first().stored());
    single.set_dead_letter(PendingDeadLetter { reason: reason.to_owned(), failures: 0, retry });
    single
}

/// The messages that are not due, and those behind them in their partition. The poll thread owns them, so
/// they occupy no worker, and nothing waits for them when their assignment ends. They count against the
/// buffer limits, so their partition pauses once it has filled its share.
pub(super) struct Delayed {
    rule: DueRule,
    /// By epoch, each slice with the time of its fetch. No queue is empty.
    assignments: BTreeMap<u64, VecDeque<(BatchSlice, u64)>>,
}

impl Delayed {
    pub(super) fn new(rule: DueRule) -> Self {
        Self { rule, assignments: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, slice: BatchSlice, now_ms: u64) {
        self.assignments.entry(slice.assignment().epoch.0).or_default().push_back((slice, now_ms));
    }

    /// Takes each partition's messages up to the first that is not due. A paused partition keeps them,
    /// because they could otherwise reach the handler hours after the pause began. A retry that must wait
    /// longer is returned by itself, marked to be stored again.
    pub(super) fn take_due(&mut self, now_ms: u64, is_paused: impl Fn(i32) -> bool) -> Vec<BatchSlice> {
        let mut due = Vec::new();
        if self.rule.is_suspended() {
            return due;
        }
        self.assignments.retain(|_, queue| {
            while let Some((first, fetched_ms)) = queue.front_mut() {
                if is_paused(first.assignment().partition) {
                    break;
                }
                let count =
                    first.messages().take_while(|it| self.rule.due_ms(*it, *fetched_ms) <= now_ms).count();
                if count < first.len() {
                    due.extend((count > 0).then(|| first.split(count)).flatten());
                    break;
                }
                due.extend(queue.pop_front().map(|(slice, _)| slice));
            }
            !queue.is_empty()
        });
        let is_early = |message: QueuedMessage<'_>| message.stored().due_ms > now_ms;
        if !due.iter().flat_map(BatchSlice::messages).any(is_early) {
            return due;
        }
        let mark = |it: BatchSlice| {
            if is_early(it.first()) { store_again(it, "none; the retry is not due") } else { it }
        };
        due.iter().flat_map(BatchSlice::singles).map(mark).collect()
    }

    /// Returns the number of messages that are held back.
    pub(super) fn len(&self) -> usize {
        self.assignments.values().flatten().map(|(slice, _)| slice.len()).sum()
    }

    /// Takes the retries before a migration's `cutover` offsets, marked to be stored again. They then reach
    /// the target cluster with their due times, and the migration does not wait for them.
    pub(super) fn take_migrating(&mut self, cutover: &[i64]) -> Vec<BatchSlice> {
        let mut migrating = Vec::new();
        if !matches!(self.rule, DueRule::Retry(_)) {
            return migrating;
        }
        let is_before_cutover = |(slice, _): &(BatchSlice, u64)| {
            let end = usize::try_from(slice.assignment().partition).ok().and_then(|index| cutover.get(index));
            end.is_some_and(|end| slice.first().offset() < *end)
        };
        self.assignments.retain(|_, queue| {
            let count = queue.iter().take_while(|it| is_before_cutover(it)).count();
            for (slice, _) in queue.drain(..count) {
                migrating
                    .extend(slice.singles().map(|single| store_again(single, "none; the topic migrates")));
            }
            !queue.is_empty()
        });
        migrating
    }

    /// Returns the time until the next message is due.
    pub(super) fn next_wait(&self, now_ms: u64, is_paused: impl Fn(i32) -> bool) -> Option<Duration> {
        if self.rule.is_suspended() {
            return None;
        }
        let firsts = self.assignments.values().filter_map(VecDeque::front);
        let firsts = firsts.filter(|(slice, _)| !is_paused(slice.assignment().partition));
        let due_ms = firsts.map(|(slice, fetched_ms)| self.rule.due_ms(slice.first(), *fetched_ms)).min()?;
        Some(Duration::from_millis(due_ms.saturating_sub(now_ms)))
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
