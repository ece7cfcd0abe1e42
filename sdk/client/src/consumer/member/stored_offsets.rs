//! Asks the application for the offsets that it has stored, and starts the partitions there.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, Instant},
};

use tokio::runtime::Handle;
use tracing::{error, info};
use zms_core::{
    consumer::start_offset::{StartOffset, StartQuery},
    text::excerpt,
};

use super::REQUEST_TIMEOUT;
use crate::{
    consumer::{
        handler::{
            assignment::{AssignmentCallback, AssignmentChange, AssignmentKind, CallbackTask},
            delivery::Origin,
        },
        options::Options,
        partition::{
            assigned::{AssignedPartitions, PartitionState},
            log_ranges::log_ranges,
            notifier::{BACKOFF, Notification},
            offset_reset::report_starts,
        },
        status::health::Cause,
    },
    engine::{ConsumerControl, LogRange},
};

pub(crate) struct StoredOffsets {
    callback: AssignmentCallback,
    runtime: Handle,
    stuck_after: Duration,
    call: Option<Call>,
    failures: u32,
    retry_at: Instant,
}

struct Call {
    task: CallbackTask,
    asked: AssignmentChange,
    /// After a rebalance, another member may have advanced the offsets that the call has read.
    revision: u64,
}

impl StoredOffsets {
    /// Returns `None` if the subscription has no such callback.
    pub(crate) fn new(options: &Options) -> Option<Self> {
        Some(Self {
            callback: options.start_offsets.as_ref()?.for_client(),
            runtime: options.runtime.clone()?,
            stuck_after: options.stuck_after,
            call: None,
            failures: 0,
            retry_at: Instant::now(),
        })
    }

    /// Starts, checks or retries the call, without waiting for it. Returns whether it has ended.
    pub(super) fn poll(&mut self, assigned: &AssignedPartitions, control: &dyn ConsumerControl) -> bool {
        let due = assigned.partitions_where(awaits_offset);
        let Some(copy) = assigned.copy().filter(|_| !due.is_empty()) else {
            (self.call, self.failures, self.retry_at) = (None, 0, Instant::now());
            *assigned.stored_offsets_problem.lock() = None;
            return false;
        };
        let revision = assigned.revision();
        let Some(call) = self.call.take().filter(|call| call.revision == revision) else {
            if Instant::now() >= self.retry_at {
                let asked = AssignmentChange::new(AssignmentKind::Assigned, &assigned.origin, &copy, due);
                self.call = Some(Call {
                    task: self.callback.spawn(
                        &self.runtime,
                        &assigned.origin,
                        &assigned.shared.calls,
                        asked.clone(),
                    ),
                    asked,
                    revision,
                });
            }
            return false;
        };
        let failure = match call.task.wait(Duration::ZERO) {
            Some(Ok(offsets)) => start_all(assigned, control, &call.asked, &offsets),
            Some(Err(reason)) => Some((call.asked.partitions, reason)),
            None => {
                if call.task.started.elapsed() >= self.stuck_after
                    && assigned.stored_offsets_problem.lock().is_none()
                {
                    report(assigned, due, &format!("it has not returned for {:?}", self.stuck_after));
                }
                self.call = Some(call);
                return false;
            }
        };
        if let Some((partitions, reason)) = failure {
            self.failures = self.failures.saturating_add(1);
            self.retry_at = Instant::now() + BACKOFF.delay(self.failures, fastrand::u64(..));
            assigned.shared.stats.callback_failures.increment();
            report(assigned, partitions, &reason);
        }
        true
    }
}

fn awaits_offset(state: &PartitionState) -> bool {
    state.notification == Notification::AwaitsOffset && !state.is_unresolved()
}

fn report(assigned: &AssignedPartitions, partitions: Vec<i32>, reason: &str) {
    let Origin { group, cluster, topic, .. } = &*assigned.origin;
    error!(%group, %cluster, %topic, ?partitions, reason = excerpt(reason),
        "partitions stay paused until they have their start offsets");
    let reason = format!("the callback for start offsets: {reason}");
    *assigned.stored_offsets_problem.lock() = Some(Cause::AssignmentCallback { partitions, reason });
}

/// Returns the partitions that cannot start, with the reason of the first.
fn start_all(
    assigned: &AssignedPartitions,
    control: &dyn ConsumerControl,
    asked: &AssignmentChange,
    offsets: &HashMap<String, i64>,
) -> Option<(Vec<i32>, String)> {
    let stored = assigned.stored.as_ref()?;
    let logs = || asked.partitions.iter().copied().zip(&asked.log_ids);
    let position = |partition, id: &String| stored.position(partition, offsets.get(id).copied());
    // Usually the group has committed the same offset, and no request is needed.
    let differs = |&(partition, id): &(i32, &String)| {
        position(partition, id)
            .is_some_and(|offset| assigned.states().get(&partition).and_then(group_offset) != Some(offset))
    };
    let moving: Vec<i32> = logs().filter(differs).map(|(partition, _)| partition).collect();
    let (ranges, failure) = if moving.is_empty() {
        (BTreeMap::new(), None)
    } else {
        log_ranges(control, &moving, REQUEST_TIMEOUT)
    };
    assigned.store_error(failure);

    let mut refused = BTreeMap::new();
    let mut states = assigned.states();
    for (partition, id) in logs() {
        let Some(state) = states.get_mut(&partition).filter(|state| awaits_offset(state)) else { continue };
        let has_row = offsets.contains_key(id);
        let Some(offset) = position(partition, id).filter(|_| moving.contains(&partition)) else {
            let group = state
                .withheld
                .take()
                .map(|it| if has_row { StartOffset::uncommitted(it.offset) } else { it });
            start(assigned, (partition, has_row), state, group);
            continue;
        };
        match check(partition, offset, ranges.get(&partition), &mut state.max_stored_offset) {
            Ok(stored) => {
                let Origin { group, cluster, topic, .. } = &*assigned.origin;
                info!(%group, %cluster, %topic, partition, offset, committed = group_offset(state), "starting at the stored offset");
                start(assigned, (partition, has_row), state, Some(stored));
            }
            Err(reason) => {
                refused.insert(partition, format!("the offset {offset} of log {id} {reason}"));
            }
        }
    }
    Some((refused.keys().copied().collect(), refused.into_values().next()?))
}

fn group_offset(state: &PartitionState) -> Option<i64> {
    let position = state.assignment.as_ref().map(|epoch| epoch.progress().tracker.position());
    position.or(state.withheld.as_ref().map(|start| start.offset))
}

/// Decides where a stored offset starts its partition. One below the log is reported like a group's, because no
/// wait brings its records back. One above the log is refused, also after the log has grown past it.
fn check(
    partition: i32,
    offset: i64,
    log: Option<&LogRange>,
    max: &mut Option<i64>,
) -> Result<StartOffset, String> {
    if offset < 0 {
        return Err("is negative".to_owned());
    }
    let &LogRange { low, high } =
        log.ok_or("cannot be checked, because the partition's leader does not answer")?;
    let end = max.map_or(high, |max| max.min(high));
    if offset > end {
        *max = Some(end);
        return Err(format!(
            "is beyond the log's end at {end}; if the log has lost records, lower the stored offset to that end, and do \
             so before a restart, after which a log that has grown hides the fault"
        ));
    }
    Ok(StartOffset { committed: None, ..StartQuery::running(partition, offset, low..high).decide() })
}

/// Lets a partition run, from `start` or else from where it is.
fn start(
    assigned: &AssignedPartitions,
    (partition, has_row): (i32, bool),
    state: &mut PartitionState,
    start: Option<StartOffset>,
) {
    (state.notification, state.withheld, state.max_stored_offset) = (Notification::Done, None, None);
    let offset = start.as_ref().map(|start| start.offset).or_else(|| group_offset(state));
    let progress =
        assigned.stored.as_ref().zip(offset).map(|(it, offset)| it.begin(partition, offset, has_row));
    let Some(start) = start else {
        state.assignment.iter().for_each(|epoch| epoch.progress().stored = progress);
        return;
    };
    report_starts(assigned, [(&partition, &start)]);
    if let Some(old) = state.assignment.replace(assigned.open(partition, start)) {
        old.close();
        assigned.request_purge();
    }
    state.seek = true;
}
