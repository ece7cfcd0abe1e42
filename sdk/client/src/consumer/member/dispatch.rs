//! Hands polled records to the worker pool.

use std::{collections::BTreeMap, ops::Range};

use zms_core::{
    consumer::{backpressure::Load, tracker::Delivered},
    migration::ConsumerBarriers,
};

use super::barrier;
use crate::{
    consumer::{
        options::tags::Tags,
        partition::{
            assigned::{AssignedPartitions, PartitionState},
            epoch::PartitionEpoch,
            notifier::Notification,
            offset_reset::rewind,
        },
        worker::{batch_slice::BufferedBatch, pool::Pool},
    },
    engine::Records,
};

/// The ranges of offsets that the client skipped, by partition.
type Gaps = BTreeMap<i32, Vec<Range<i64>>>;

/// Drains `polled` into the pool, and returns the gaps between the records.
pub(super) fn dispatch(
    assigned: &AssignedPartitions,
    barriers: &ConsumerBarriers,
    polled: &mut Vec<Records>,
    pool: &mut Pool,
) -> Gaps {
    let now = assigned.shared.now_ms();
    let mut gaps = Gaps::new();
    let mut states = assigned.states();
    for mut records in polled.drain(..) {
        let dropped = match states.get_mut(&records.partition()) {
            // The records are fetched again after the assignment callback.
            Some(state) if state.notification != Notification::Done => {
                if state.notification != Notification::AwaitsOffset {
                    state.notification = Notification::Due;
                }
                state.seek = true;
                records.len()
            }
            Some(state) if !state.fresh && state.assignment.is_some() => {
                state.not_due = state.not_due.or_else(|| pool.first_not_due(&records));
                let limits = [
                    barrier::limit(assigned, barriers, records.partition()),
                    state.not_due.map(|it| it.offset),
                ];
                let reached =
                    limits.into_iter().flatten().min().filter(|limit| truncate(&mut records, *limit));
                let dropped = deliver(assigned, state, records, pool, now, &mut gaps);
                if let Some(limit) = reached {
                    stop_at(state, limit, &mut gaps);
                }
                dropped
            }
            Some(state) => {
                state.seek = true;
                records.len()
            }
            None => records.len(),
        };
        assigned.shared.stats.dropped.add(dropped);
    }
    drop(states);
    pool.submit();
    gaps
}

/// Removes the records from `limit` on. Returns `true` if there were any.
fn truncate(records: &mut Records, limit: i64) -> bool {
    let count = records.len();
    records.retain(|offset, _, _| offset < limit);
    records.len() < count
}

/// Makes the client fetch again from a `limit` that it has passed. Every record before that has been
/// delivered.
fn stop_at(state: &mut PartitionState, limit: i64, gaps: &mut Gaps) {
    // Until a pending seek is done, the client's position is unrelated to the assignment's.
    if let (false, Some(assignment)) = (state.seek, &state.assignment) {
        let tracker = &mut assignment.progress().tracker;
        if tracker.next() < limit && !tracker.is_stopped() {
            gaps.entry(assignment.partition).or_default().push(tracker.next()..limit);
            tracker.advance_to(limit);
        }
    }
    state.seek = true;
}

/// Tracks one partition's records and adds them to the pool. Returns the number dropped.
fn deliver(
    assigned: &AssignedPartitions,
    state: &mut PartitionState,
    mut records: Records,
    pool: &mut Pool,
    now: u64,
    gaps: &mut Gaps,
) -> usize {
    let Some(assignment) = state.assignment.clone() else { return records.len() };
    let partition = assignment.partition;
    let tracked = track(&assignment, &mut records, assigned.shared.tags.as_ref(), now);
    assigned.shared.stats.already_done.add(tracked.already_done);
    assigned.shared.stats.filtered.add(tracked.filtered);
    if !tracked.gaps.is_empty() {
        gaps.entry(partition).or_default().extend(tracked.gaps);
    }
    if !records.is_empty() {
        let load = Load { messages: records.len(), bytes: tracked.bytes };
        // Count the batch before a worker can drop it, or the gauge would underflow.
        assignment.take(load);
        let records = assignment.batch_of(records);
        pool.add(BufferedBatch { assignment, records, load });
    }
    if let Some(offset) = tracked.backwards {
        rewind(assigned, state, partition, offset);
    }
    tracked.dropped
}

/// The result of tracking one partition's records.
#[derive(Default)]
struct Tracked {
    bytes: usize,
    dropped: usize,
    already_done: usize,
    filtered: usize,
    /// The offset that the client went back to. The records from there on are dropped.
    backwards: Option<i64>,
    /// Ranges of offsets that the client did not deliver.
    gaps: Vec<Range<i64>>,
}

/// Adds records to the tracker under one lock, and keeps only those that need handling.
fn track(assignment: &PartitionEpoch, records: &mut Records, tags: Option<&Tags>, now: u64) -> Tracked {
    let mut tracked = Tracked::default();
    let mut progress = assignment.progress();
    records.retain(|offset, bytes, headers| {
        if tracked.backwards.is_some() {
            tracked.dropped += 1;
            return false;
        }
        if offset > progress.tracker.next() && !progress.tracker.is_stopped() {
            tracked.gaps.push(progress.tracker.next()..offset);
        }
        match progress.tracker.deliver(offset, bytes, now) {
            Delivered::Accepted if tags.is_some_and(|tags| !tags.admit(headers)) => {
                // A filtered record is done without a handler call.
                progress.tracker.complete(offset);
                tracked.filtered += 1;
            }
            Delivered::Accepted => {
                tracked.bytes += bytes;
                if let Some(stored) = &mut progress.stored {
                    stored.handled = offset + 1;
                }
                return true;
            }
            Delivered::AlreadyDone => tracked.already_done += 1,
            Delivered::Stopped => tracked.dropped += 1,
            Delivered::Backwards => {
                tracked.backwards = Some(offset);
                tracked.dropped += 1;
            }
        }
        false
    });
    tracked
}
