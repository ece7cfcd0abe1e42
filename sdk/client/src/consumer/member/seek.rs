//! Executes seeks on the poll loop.

use std::{collections::BTreeMap, time::Instant};

use tracing::{debug, info};
use zms_core::text::escaped;

use super::{REQUEST_TIMEOUT, later_stays};
use crate::{
    consumer::{
        control::seek_queue::{SeekError, SeekRequest, SeekTo},
        handler::{delivery::Origin, log_id::TopicCopy},
        partition::{assigned::AssignedPartitions, log_ranges::log_ranges, replay::Replay, timer::Timer},
    },
    engine::{ConsumerControl, EngineError, FailureKind, LogRange, Start},
};

/// The result of a seek in one stay.
pub(super) struct Sought {
    pub(super) offset: i64,
    /// The stay has no record from there on.
    pub(super) is_at_end: bool,
}

/// Executes a seek and sends the result to its caller. Returns whether it has succeeded.
pub(super) fn execute(
    assigned: &AssignedPartitions,
    control: &dyn ConsumerControl,
    request: SeekRequest,
    replay: Option<Replay>,
) -> bool {
    if request.cluster != assigned.origin.cluster {
        request.reject(&assigned.origin.group);
        return false;
    }
    let result = restart_partition(assigned, control, &request, replay);
    let has_succeeded = result.is_ok();
    // The caller may have dropped its future.
    let _ = request.answer.send(result);
    has_succeeded
}

/// Restarts a partition at the requested offset and returns that offset. [`reposition_client`] then moves the client.
fn restart_partition(
    assigned: &AssignedPartitions,
    control: &dyn ConsumerControl,
    &SeekRequest { partition, to, is_from_callback, .. }: &SeekRequest,
    replay: Option<Replay>,
) -> Result<i64, SeekError> {
    let Origin { group, cluster, topic, .. } = &*assigned.origin;
    let not_held = || SeekError::NotHeld { group: group.clone(), partition };
    if !assigned.states().contains_key(&partition) {
        return Err(not_held());
    }
    let find = || {
        identify(assigned, control, partition)?;
        let sought = resolve(control, partition, to, assigned.read_limit(partition))?;
        let goes_on = sought.is_at_end && matches!(to, SeekTo::Latest | SeekTo::Timestamp(_));
        let later = if goes_on && assigned.is_in_former_stay() {
            later_stays::resolve_in(&assigned.shared.later_stays.lock(), partition, to)?
        } else {
            BTreeMap::new()
        };
        Ok((sought.offset, later))
    };
    let (offset, later) = find().map_err(|error: EngineError| SeekError::NoAnswer {
        group: group.clone(),
        partition,
        reason: error.to_string(),
    })?;
    let offset = offset.max(replay.as_ref().map_or(0, |replay| replay.floor));
    let has_rival =
        |copy: TopicCopy| assigned.shared.calls.any_of_other_log(partition, &copy.log_id(partition));
    if !is_from_callback && assigned.copy().is_some_and(has_rival) {
        return Err(SeekError::SeveralClusters { group: group.clone(), partition });
    }
    if !assigned.restart(partition, offset) {
        return Err(not_held());
    }
    let mut replays = assigned.shared.replays.lock();
    replays.remove(&partition);
    let is_passed_on = control.keeps_commit_metadata() && assigned.committer.sends_metadata();
    replays.extend(replay.map(|replay| (partition, Replay { is_passed_on, ..replay })));
    drop(replays);
    assigned.shared.sought_offsets.lock().insert(partition, later);
    info!(%group, %cluster, %topic, partition, offset, "seeking to the requested offset");
    Ok(offset)
}

/// Seeks the client to the tracker's next offset on each partition that has a pending seek.
pub(super) fn reposition_client(
    assigned: &AssignedPartitions,
    control: &dyn ConsumerControl,
    retry: &mut Timer,
) {
    let mut pending = Vec::new();
    for (&partition, state) in assigned.states().iter_mut() {
        state.fresh = false;
        if let (true, Some(assignment)) = (state.seek, &state.assignment) {
            pending.push((partition, assignment.progress().tracker.next()));
        }
    }
    if pending.is_empty() || !retry.is_due(Instant::now()) {
        return;
    }
    for (partition, offset) in pending {
        if let Err(error) = control.seek(partition, Start::At(offset), REQUEST_TIMEOUT) {
            debug!(cluster = %assigned.origin.cluster, partition, offset, error = %escaped(&error),
                "seek failed; retrying");
            retry.fail(Instant::now());
            return;
        }
        if let Some(state) = assigned.states().get_mut(&partition) {
            state.seek = false;
        }
    }
    retry.reset(Instant::now());
}

/// A seek can start a partition whose lookup has not finished, and its messages need their log id.
fn identify(
    assigned: &AssignedPartitions,
    control: &dyn ConsumerControl,
    partition: i32,
) -> Result<(), EngineError> {
    if assigned.lacks_log_id(partition) {
        let topic_id = control.topic_metadata(REQUEST_TIMEOUT)?.and_then(|topic| topic.id);
        assigned.identify(control, topic_id, &[partition], REQUEST_TIMEOUT)?;
    }
    Ok(())
}

/// Stops at `limit`, because a commit beyond it would say that the group has finished the clusters in between.
pub(super) fn resolve(
    control: &dyn ConsumerControl,
    partition: i32,
    to: SeekTo,
    limit: Option<i64>,
) -> Result<Sought, EngineError> {
    let timed_out = || EngineError { kind: FailureKind::Unreachable, reason: "timed out".to_owned() };
    let (logs, failure) = log_ranges(control, &[partition], REQUEST_TIMEOUT);
    let Some(&LogRange { low, high }) = logs.get(&partition) else {
        return Err(failure.unwrap_or_else(timed_out));
    };
    let offset = match to {
        SeekTo::Earliest => low,
        SeekTo::Latest => high,
        SeekTo::Offset(offset) => offset.clamp(low, high.max(low)),
        SeekTo::Timestamp(millis) => {
            let found = control.offsets_for_times(&[partition], millis, REQUEST_TIMEOUT)?;
            let (_, offset) =
                found.into_iter().find(|(found, _)| *found == partition).ok_or_else(timed_out)?;
            offset.map_or(high, |offset| offset.max(low))
        }
    };
    let limit = limit.unwrap_or(i64::MAX);
    Ok(Sought { offset: offset.min(limit), is_at_end: offset >= high.min(limit) })
}
