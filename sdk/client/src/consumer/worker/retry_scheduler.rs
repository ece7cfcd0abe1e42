//! Schedules retries and dead letters for the messages that a run leaves unfinished.
//!
//! No worker waits for a retry. The failed message returns to the front of its lane, and the lane is parked in the run
//! queue until the delay has passed. An unordered message is parked by itself.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    batch_slice::{BatchSlice, Entry, Lane, PendingDeadLetter},
    dead_letter_publisher::DeadLetterAttempt,
    run::Unfinished,
    shared::PoolState,
};
use crate::{
    consumer::{handler::dead_letter::DeadLetterError, partition::epoch::RunGuard},
    util::clock::unix_ms,
};

/// Reschedules the remainder of a run. Returns the entry that can run again immediately, if any.
pub(super) fn reschedule(
    pool: &Arc<PoolState>,
    unfinished: Unfinished<'_>,
    clock: impl Fn() -> Instant,
) -> Option<Entry> {
    let Some(lane) = unfinished.lane else { return reschedule_unordered(pool, unfinished, clock) };
    let Unfinished { slices, mut guard, retry_delay, .. } = unfinished;
    store_retries(pool, slices, &mut guard);
    if let Some((message, dead_letter)) = pop_dead_letter(slices) {
        pool.lanes.put_back(lane, slices);
        if let Some(guard) = guard.or_else(|| message.assignment().begin()) {
            InFlightDeadLetter { lane: Some(lane), message, dead_letter, guard, retry_delay }.publish(pool);
            return None;
        }
        pool.processor.stats.dropped.increment();
    } else {
        drop(guard);
    }
    release_lane(pool, lane, slices, retry_delay.map(|delay| clock() + delay))
}

/// Publishes the messages that go to the retry topic. They leave their lane, so it does not wait for that.
fn store_retries(pool: &Arc<PoolState>, slices: &mut VecDeque<BatchSlice>, guard: &mut Option<RunGuard>) {
    for _ in 0..slices.len() {
        let Some(slice) = slices.pop_front() else { return };
        let split = if slice.has_retry_to_store() { slice.split_dead_letter() } else { Err(slice) };
        match split {
            Err(slice) => slices.push_back(slice),
            Ok((message, dead_letter, rest)) => {
                slices.extend(rest);
                publish_unordered(pool, message, dead_letter, guard.take());
            }
        }
    }
}

pub(super) fn publish_unordered(
    pool: &Arc<PoolState>,
    message: BatchSlice,
    dead_letter: Box<PendingDeadLetter>,
    guard: Option<RunGuard>,
) {
    match guard.or_else(|| message.assignment().begin()) {
        Some(guard) => {
            InFlightDeadLetter { lane: None, message, dead_letter, guard, retry_delay: None }.publish(pool);
        }
        None => pool.processor.stats.dropped.increment(),
    }
}

fn reschedule_unordered(
    pool: &Arc<PoolState>,
    unfinished: Unfinished<'_>,
    clock: impl Fn() -> Instant,
) -> Option<Entry> {
    let Unfinished { slices, mut guard, retry_delay, .. } = unfinished;
    let mut remaining = Vec::new();
    while let Some(slice) = slices.pop_front() {
        match slice.split_dead_letter() {
            Err(slice) => remaining.push(slice),
            Ok((message, dead_letter, rest)) => {
                // Unordered messages do not wait for the dead letter.
                remaining.extend(rest);
                publish_unordered(pool, message, dead_letter, guard.take());
            }
        }
    }
    drop(guard);
    if remaining.len() > 1 {
        let mut isolated =
            remaining.extract_if(.., |slice| slice.is_isolated()).map(Entry::One).collect::<Vec<_>>();
        if !isolated.is_empty() {
            pool.schedule(|queue, wake| queue.put(&mut isolated, wake));
        }
    }
    let first = remaining.first()?.clone();
    let entry = match <[BatchSlice; 1]>::try_from(remaining) {
        Ok([one]) => Entry::One(one),
        Err(many) => Entry::Many(many),
    };
    let Some(delay) = retry_delay else { return Some(entry) };
    schedule_retry(pool, entry, clock() + delay, Some(first));
    None
}

/// Returns a failed message to a partition's lane that has continued without it, as it does in a stream. The lane is
/// parked until the retries of all its failed messages are due.
pub(super) fn retry_in_lane(pool: &PoolState, lane: Lane, message: BatchSlice, retry_at: Instant) {
    let retry_at = {
        let latest = &mut message.assignment().progress().retry_at;
        *latest.insert(latest.map_or(retry_at, |latest| latest.max(retry_at)))
    };
    let ticket = pool.lanes.park_with(lane, &message);
    schedule_retry(pool, Entry::Lane(lane, ticket), retry_at, Some(message));
}

/// Ends a lane's run. Parks the lane until `retry_at`, or else returns its entry if it has more messages.
fn release_lane(
    pool: &PoolState,
    lane: Lane,
    slices: &mut VecDeque<BatchSlice>,
    retry_at: Option<Instant>,
) -> Option<Entry> {
    let first = retry_at.and_then(|_| slices.front().cloned());
    let entry = Entry::Lane(lane, pool.lanes.give_back(lane, slices, retry_at.is_some())?);
    let Some(retry_at) = retry_at else { return Some(entry) };
    schedule_retry(pool, entry, retry_at, first);
    None
}

/// Parks `entry`, whose first slice is `first`, until `retry_at`.
fn schedule_retry(pool: &PoolState, entry: Entry, retry_at: Instant, first: Option<BatchSlice>) {
    pool.schedule(|queue, wake| queue.park(retry_at, entry, wake));
    // The poll thread may have stopped the assignment and purged the pool before the entry was parked. Purge again, or
    // the lane's later messages would wait for a retry that never runs.
    if first.is_some_and(|slice| slice.assignment().is_stopped()) {
        pool.processor.stats.dropped.add(pool.purge());
    }
}

/// Removes the first message if it has a pending dead letter.
fn pop_dead_letter(slices: &mut VecDeque<BatchSlice>) -> Option<(BatchSlice, Box<PendingDeadLetter>)> {
    let (popped, rest) = match slices.pop_front()?.split_dead_letter() {
        Ok((message, dead_letter, rest)) => (Some((message, dead_letter)), rest),
        Err(slice) => (None, Some(slice)),
    };
    if let Some(rest) = rest {
        slices.push_front(rest);
    }
    popped
}

/// A dead letter that awaits its acknowledgement. Its lane and its assignment count it as running, but it occupies no
/// worker.
struct InFlightDeadLetter {
    lane: Option<Lane>,
    message: BatchSlice,
    dead_letter: Box<PendingDeadLetter>,
    guard: RunGuard,
    /// The retry delay of the failed messages that follow in the lane.
    retry_delay: Option<Duration>,
}

impl InFlightDeadLetter {
    fn publish(mut self, pool: &Arc<PoolState>) {
        self.guard.begin_publishing();
        let delivery = self.message.first().delivery();
        let PendingDeadLetter { reason, failures, retry } = PendingDeadLetter::clone(&self.dead_letter);
        let may_have_outputs = pool.processor.outputs.is_used();
        let attempt =
            DeadLetterAttempt { delivery: &delivery, reason: &reason, failures, retry, may_have_outputs };
        let callback_pool = Arc::clone(pool);
        pool.processor.publisher.publish(&attempt, move |result| self.finish(&callback_pool, result));
    }

    /// Runs on any thread, possibly before `publish` returns.
    fn finish(self, pool: &PoolState, result: Result<(), DeadLetterError>) {
        let Self { lane, mut message, mut dead_letter, guard, retry_delay } = self;
        let delivery = message.first().delivery();
        let attempt = DeadLetterAttempt {
            delivery: &delivery,
            reason: &dead_letter.reason,
            failures: dead_letter.failures,
            retry: dead_letter.retry,
            may_have_outputs: pool.processor.outputs.is_used(),
        };
        let mut publish_delay = pool.processor.process_dead_letter(message.first(), &guard, &attempt, result);
        let is_move = attempt.is_move();
        let may_run = pool
            .processor
            .publisher
            .retries
            .as_ref()
            .is_none_or(|store| store.is_for_this_member(delivery.topic()));
        // If the assignment has stopped, its retries are gone and must not delay the next assignment's messages.
        let retry_delay = retry_delay.filter(|_| !guard.is_stopped());
        drop((guard, delivery));
        let unpublished = if let Some(delay) = &mut publish_delay {
            let due_in =
                dead_letter.retry.map(|next| Duration::from_millis(next.due_ms.saturating_sub(unix_ms())));
            if let Some(due_in) = due_in.filter(|due_in| may_run && due_in <= delay) {
                // The retry is due before it could be sent again, so it runs from memory.
                *delay = due_in;
                if !is_move {
                    message.fail();
                }
            } else {
                dead_letter.failures = dead_letter.failures.saturating_add(1);
                message.set_dead_letter(*dead_letter);
            }
            Some(message)
        } else {
            drop(message);
            None
        };
        let retry_at = publish_delay.or(retry_delay).map(|delay| Instant::now() + delay);
        if let Some(lane) = lane {
            if let Some(entry) = release_lane(pool, lane, &mut unpublished.into_iter().collect(), retry_at) {
                pool.schedule(|queue, wake| queue.put(&mut vec![entry], wake));
            }
        } else if let Some((message, retry_at)) = unpublished.zip(retry_at) {
            schedule_retry(pool, Entry::One(message.clone()), retry_at, Some(message));
        }
    }
}
