//! Pauses and resumes partitions.

use zms_core::{
    consumer::backpressure::{Load, Watermarks},
    migration::ConsumerBarriers,
};

use super::barrier;
use crate::{
    consumer::{
        options::MemberLimits,
        partition::assigned::{AssignedPartitions, PartitionState},
        status::inspection::PauseReason,
    },
    engine::ConsumerControl,
    util::clock::unix_ms,
};

/// Decides which partitions may fetch and applies the changes to the client. `hold` pauses all partitions.
///
/// Returns `true` if the member is waiting for its workers or for the assignment callback.
pub(super) fn update_pauses(
    assigned: &AssignedPartitions,
    control: &dyn ConsumerControl,
    limits: &MemberLimits,
    barriers: &ConsumerBarriers,
    hold: Option<PauseReason>,
) -> bool {
    let mut states = assigned.states();
    let watermarks = Watermarks::new(limits.buffer, states.len());
    let total = assigned.shared.gauge.load();
    let full = buffer_full(&watermarks, total);
    let is_held = hold.or(full).is_some();
    let requested = assigned.shared.pauses.current();
    let (mut pause, mut resume) = (Vec::new(), Vec::new());
    let mut waits_for_workers = hold == Some(PauseReason::Leaving);
    for (&partition, state) in states.iter_mut() {
        let overload = update_load(state, &watermarks, total, limits.ahead);
        let reason = if state.assignment.is_none() || state.seek {
            waits_for_workers |= state.withheld.is_some() && !is_held;
            Some(PauseReason::Starting)
        } else {
            let awaits_callback = state.notification.pauses().then_some(PauseReason::Starting);
            waits_for_workers |= awaits_callback.is_some() && !is_held;
            // A paused subscription keeps its buffer full, which must not look like slow workers.
            hold.or_else(|| requested.reason(partition))
                .or(full)
                .or(awaits_callback)
                .or_else(|| {
                    is_at(state, barrier::history_limit(assigned, partition))
                        .then_some(PauseReason::FormerCopy)
                })
                .or_else(|| {
                    is_at(state, barrier::growth_limit(barriers, partition)).then_some(PauseReason::Barrier)
                })
                .or_else(|| state.not_due.map(|_| PauseReason::NotDue))
                .or(overload)
        };
        waits_for_workers |=
            matches!(reason, Some(PauseReason::BufferFull | PauseReason::ShareFull | PauseReason::FarAhead));
        match (state.paused, reason) {
            (None, Some(_)) => pause.push(partition),
            (Some(_), None) => resume.push(partition),
            _ => {}
        }
        state.paused = reason;
    }
    drop(states);
    if !pause.is_empty() {
        control.pause(&pause);
    }
    if !resume.is_empty() {
        control.resume(&resume);
    }
    waits_for_workers
}

/// Ends the pauses for retries that are almost due, or all of them if others wait for this member.
pub(super) fn end_due_pauses(assigned: &AssignedPartitions, is_urgent: bool) {
    let now_ms = unix_ms();
    // Until its seek is done, a partition may still deliver records from beyond the retry.
    for state in assigned.states().values_mut().filter(|state| !state.seek) {
        state.not_due.take_if(|not_due| is_urgent || not_due.until_ms <= now_ms);
    }
}

fn is_at(state: &PartitionState, limit: Option<i64>) -> bool {
    state
        .assignment
        .as_ref()
        .zip(limit)
        .is_some_and(|(epoch, limit)| epoch.progress().tracker.next() >= limit)
}

pub(super) fn buffer_full(watermarks: &Watermarks, total: Load) -> Option<PauseReason> {
    (!watermarks.has_room(total)).then_some(PauseReason::BufferFull)
}

/// Updates a partition's backpressure and returns the limit that it exceeds, if any.
fn update_load(
    state: &mut PartitionState,
    watermarks: &Watermarks,
    total: Load,
    max_ahead: usize,
) -> Option<PauseReason> {
    let (load, window) = state.assignment.as_ref().map_or_else(Default::default, |assignment| {
        let tracker = &assignment.progress().tracker;
        (watermarks.counted(tracker.load(), assignment.held(), total), tracker.window_len())
    });
    let within_share = state.buffer_backpressure.update(load, watermarks.high());
    let within_window = state.ahead.update_count(window, watermarks.ahead(max_ahead));
    if within_share {
        (!within_window).then_some(PauseReason::FarAhead)
    } else {
        Some(PauseReason::ShareFull)
    }
}
