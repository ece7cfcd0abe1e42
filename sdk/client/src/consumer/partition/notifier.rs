//! Tells the application's assignment callback about the partitions of one client.
//!
//! `Assigned` runs beside the poll loop, and its partitions stay paused until it has succeeded. `Revoked` and `Lost` block the
//! poll loop, because the rebalance must wait for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::{error, warn};
use zms_core::{backoff::Backoff, text::excerpt};

use super::{assigned::SubscriptionShared, release::CHECK_INTERVAL};
use crate::consumer::{
    handler::{
        assignment::{AssignmentCallback, AssignmentChange, AssignmentKind, CallResult, CallbackTask},
        delivery::Origin,
        log_id::TopicCopy,
        running_calls::RunningCalls,
    },
    options::Options,
    status::{counts::Stats, health::Cause},
};

/// The backoff between attempts of `Assigned`, and of the callback for start offsets.
pub(crate) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// `Revoked` and `Lost` get at least this long, even if handlers have used up the deadline.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The limit of `Lost`. No commit depends on it, so it must not hold the member up for as long as `Revoked` may.
const MAX_LOST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a revocation waits for an unfinished `Assigned` before it cancels it.
const ASSIGNED_GRACE: Duration = Duration::from_millis(500);

/// Whether a partition's records may be passed to handlers, as far as the callback is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notification {
    /// The callback has succeeded for `Assigned`, or there is no callback.
    Done,
    /// The partition is newly assigned, and paused.
    New,
    /// The partition is on a migration's source, which the group has left. It is fetched, and becomes `Due` only if a late
    /// record arrives.
    OnDemand,
    /// The partition is paused until the callback has succeeded.
    Due,
    /// The partition is paused until the application has supplied its start offset.
    AwaitsOffset,
}

impl Notification {
    pub(crate) fn pauses(self) -> bool {
        matches!(self, Self::New | Self::Due | Self::AwaitsOffset)
    }
}

pub(crate) struct AssignmentNotifier {
    callback: AssignmentCallback,
    runtime: Handle,
    origin: Arc<Origin>,
    stats: Arc<Stats>,
    running_calls: Arc<RunningCalls>,
    stuck_after: Duration,
    /// Held while the poll loop waits for the callback.
    calls: Mutex<Calls>,
    /// Why partitions are waiting for `Assigned`, if it has failed or is stuck.
    problem: Mutex<Option<Cause>>,
}

#[derive(Default)]
struct Calls {
    /// The partitions for which `Assigned` was called, and whether it has succeeded.
    partitions: BTreeMap<i32, bool>,
    /// The running call of `Assigned`.
    running: Option<(CallbackTask, Vec<i32>)>,
    failures: u32,
    retry_at: Option<Instant>,
}

impl AssignmentNotifier {
    /// Returns `None` if the subscription has neither callback.
    pub(crate) fn new(options: &Options, origin: &Arc<Origin>, shared: &SubscriptionShared) -> Option<Self> {
        // Start offsets are due at the same times as `Assigned`.
        let idle = || options.start_offsets.as_ref().map(|_| AssignmentCallback::new(|_| async {}));
        Some(Self {
            callback: options.on_assignment.clone().or_else(idle)?.for_client(),
            runtime: options.runtime.clone()?,
            origin: Arc::clone(origin),
            stats: Arc::clone(&shared.stats),
            running_calls: Arc::clone(&shared.calls),
            stuck_after: options.stuck_after,
            calls: Mutex::default(),
            problem: Mutex::default(),
        })
    }

    pub(crate) fn problem(&self) -> Option<Cause> {
        self.problem.lock().clone()
    }

    /// Starts, checks or retries `Assigned` for the `due` partitions, without blocking. Returns those for which it has
    /// succeeded.
    pub(super) fn poll_assigned(&self, copy: &TopicCopy, due: Vec<i32>) -> Vec<i32> {
        let mut calls = self.calls.lock();
        if let Some((task, partitions)) = calls.running.take() {
            if let Some(result) = task.wait(Duration::ZERO) {
                self.end_assigned(&mut calls, partitions, result);
            } else {
                self.report_if_stuck(&task, &partitions);
                calls.running = Some((task, partitions));
            }
        }
        let (done, waiting): (Vec<_>, Vec<_>) =
            due.into_iter().partition(|partition| calls.partitions.get(partition) == Some(&true));
        if !waiting.is_empty()
            && calls.running.is_none()
            && calls.retry_at.is_none_or(|at| at <= Instant::now())
        {
            calls.partitions.extend(waiting.iter().map(|&partition| (partition, false)));
            calls.running = Some((self.spawn(AssignmentKind::Assigned, copy, waiting.clone()), waiting));
        }
        done
    }

    /// Calls `Revoked` or `Lost` for those of `partitions` that the callback has been told of, and
    /// waits until `keep_waiting` says otherwise. Returns `false` if `Revoked` has failed.
    pub(super) fn release(
        &self,
        copy: &TopicCopy,
        partitions: &[i32],
        kind: AssignmentKind,
        keep_waiting: &dyn Fn() -> bool,
    ) -> bool {
        let mut calls = self.calls.lock();
        if !partitions.iter().any(|partition| calls.partitions.contains_key(partition)) {
            return true;
        }
        // A client's calls do not overlap, so this one must end first. It is repeated for the partitions that stay.
        if let Some((task, assigned)) = calls.running.take() {
            self.end_assigned(&mut calls, assigned, task.finish(ASSIGNED_GRACE));
        }
        let (mut revoked, mut lost) = (Vec::new(), Vec::new());
        for partition in partitions.iter().copied().collect::<BTreeSet<_>>() {
            match calls.partitions.remove(&partition) {
                Some(true) if kind == AssignmentKind::Revoked => revoked.push(partition),
                Some(_) => lost.push(partition),
                None => {}
            }
        }
        if calls.partitions.values().all(|has_succeeded| *has_succeeded) {
            self.clear_failures(&mut calls);
        }
        let is_flushed = self.call(AssignmentKind::Revoked, copy, &revoked, keep_waiting);
        self.call(AssignmentKind::Lost, copy, &lost, keep_waiting);
        is_flushed
    }

    /// Calls the callback and waits for it. Returns whether it has succeeded.
    fn call(
        &self,
        kind: AssignmentKind,
        copy: &TopicCopy,
        partitions: &[i32],
        keep_waiting: &dyn Fn() -> bool,
    ) -> bool {
        if partitions.is_empty() {
            return true;
        }
        let task = self.spawn(kind, copy, partitions.to_vec());
        let result = loop {
            let elapsed = task.started.elapsed();
            let is_overdue = !keep_waiting() || (kind == AssignmentKind::Lost && elapsed >= MAX_LOST_TIMEOUT);
            if is_overdue && elapsed >= MIN_TIMEOUT {
                break task.finish(Duration::ZERO);
            }
            if let Some(result) = task.wait(CHECK_INTERVAL) {
                break result;
            }
        };
        result.inspect_err(|reason| self.report_failure(kind, partitions, reason)).is_ok()
    }

    fn spawn(&self, kind: AssignmentKind, copy: &TopicCopy, partitions: Vec<i32>) -> CallbackTask {
        self.callback.spawn(
            &self.runtime,
            &self.origin,
            &self.running_calls,
            AssignmentChange::new(kind, &self.origin, copy, partitions),
        )
    }

    fn end_assigned(&self, calls: &mut Calls, partitions: Vec<i32>, result: CallResult) {
        let Err(reason) = result else {
            calls.partitions.extend(partitions.into_iter().map(|partition| (partition, true)));
            return self.clear_failures(calls);
        };
        self.report_failure(AssignmentKind::Assigned, &partitions, &reason);
        calls.failures = calls.failures.saturating_add(1);
        calls.retry_at = Some(Instant::now() + BACKOFF.delay(calls.failures, fastrand::u64(..)));
        *self.problem.lock() = Some(Cause::AssignmentCallback { partitions, reason });
    }

    fn clear_failures(&self, calls: &mut Calls) {
        (calls.failures, calls.retry_at) = (0, None);
        *self.problem.lock() = None;
    }

    fn report_failure(&self, kind: AssignmentKind, partitions: &[i32], reason: &str) {
        self.stats.callback_failures.increment();
        let Origin { group, cluster, topic, .. } = &*self.origin;
        let effect = match kind {
            AssignmentKind::Assigned => "the partitions stay paused until it succeeds",
            AssignmentKind::Revoked => "the partitions are released without a final commit",
            AssignmentKind::Lost => "it is not called again",
        };
        error!(%group, %cluster, %topic, ?partitions, ?kind, reason = excerpt(reason),
            "the assignment callback failed; {effect}");
    }

    fn report_if_stuck(&self, task: &CallbackTask, partitions: &[i32]) {
        if task.started.elapsed() < self.stuck_after || self.problem.lock().is_some() {
            return;
        }
        let Origin { group, cluster, topic, .. } = &*self.origin;
        let reason = format!("it has not returned for {:?}", self.stuck_after);
        warn!(%group, %cluster, %topic, ?partitions, reason, "partitions are waiting for the assignment callback");
        *self.problem.lock() = Some(Cause::AssignmentCallback { partitions: partitions.to_vec(), reason });
    }
}
