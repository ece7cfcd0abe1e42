//! Publishes a member's health in its registration, where `zmsctl group lag` and the web page read it.
//!
//! Every client can read a registration, so an application's errors go to its log instead, unless it asks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use serde::Serialize;
use zms_core::{
    consumer::member_health::{MemberHealth, MemberProblem},
    text::excerpt,
};

use crate::{
    consumer::{
        control::context::SubscriptionContext,
        group_binding::SubscriptionControl,
        partition::{assigned::PartitionState, standstill::THROTTLED},
        status::{
            error::Fault,
            health::{Cause, Health, PersistentFailureKind},
            inspection::PauseReason,
        },
        worker::worker_status::ActiveCall,
    },
    engine::FetchObstacle,
    routing::MigrationWriter,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time between writes doubles up to this while the health keeps changing. A thousand members of a failing
/// service then cause about 60 writes a second.
const MAX_WRITE_INTERVAL: Duration = Duration::from_secs(16);

/// Publishes the health of the subscription's topic at `index` until the subscription stops.
pub(super) fn publish(
    control: SubscriptionControl,
    index: usize,
    writer: Arc<dyn MigrationWriter>,
    with_errors: bool,
) {
    crate::util::runtime::background().spawn(async move {
        let context = &control.0[index];
        let mut reporter = Reporter { with_errors, ..Reporter::default() };
        let mut pacing = Pacing::new(Instant::now());
        let checks = async {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let report = reporter.report(context, &control.health_of(context));
                if pacing.admits(&report, Instant::now()) {
                    reporter.log_withheld(context, &report);
                    writer.report_health(report);
                }
            }
        };
        tokio::select! {
            () = checks => {}
            () = context.stopping() => {}
        }
        // The registration stays until the handlers have finished, and must not stay `healthy` meanwhile.
        writer.report_health(reporter.report(context, &control.health_of(context)));
    });
}

/// Limits the rate of writes.
struct Pacing {
    written: Option<MemberHealth>,
    written_at: Instant,
    interval: Duration,
}

impl Pacing {
    fn new(now: Instant) -> Self {
        Self { written: None, written_at: now, interval: Duration::ZERO }
    }

    /// Returns whether `report` must be written now, and then counts it as written.
    fn admits(&mut self, report: &MemberHealth, now: Instant) -> bool {
        let quiet = now.saturating_duration_since(self.written_at);
        if self.written.as_ref() == Some(report) || quiet < self.interval {
            return false;
        }
        let has_settled = quiet >= MAX_WRITE_INTERVAL * 2;
        let interval = if has_settled { Duration::ZERO } else { self.interval * 2 };
        self.interval = interval.clamp(CHECK_INTERVAL, MAX_WRITE_INTERVAL);
        (self.written, self.written_at) = (Some(report.clone()), now);
        true
    }
}

#[derive(Default)]
struct Reporter {
    /// The offset of each partition's failing message at the last check.
    failing: BTreeMap<i32, i64>,
    with_errors: bool,
    /// The errors that the last report has left out, by the partition and offset of their message.
    withheld: BTreeMap<(i32, i64), String>,
    logged: BTreeSet<(i32, i64)>,
}

impl Reporter {
    /// Lists the causes of `health`, and the reasons for lag that do not degrade it.
    fn report(&mut self, context: &SubscriptionContext, health: &Health) -> MemberHealth {
        let (cluster, assigned) = {
            let view = context.view();
            (view.cluster.to_string(), view.assigned.clone())
        };
        let states = assigned.map_or_default(|assigned| assigned.states().clone());
        let mut problems = self.failing_messages(&states);
        match health {
            Health::Starting { causes } | Health::Degraded { causes } => {
                problems.extend(causes.iter().flat_map(|cause| describe(cause, context)));
            }
            Health::Failed { failure } => {
                let may_quote = failure.kind == PersistentFailureKind::Ended;
                problems
                    .push(MemberProblem { may_quote, ..problem(&name(&failure.kind), &[], &failure.reason) });
            }
            Health::Stopped { fault: Some(fault) } => {
                let may_quote = matches!(fault, Fault::Service { .. } | Fault::WorkerLost { .. });
                problems.push(MemberProblem { may_quote, ..problem("ended", &[], &fault.to_string()) });
            }
            Health::Healthy | Health::Stopped { fault: None } => {}
        }
        let is_paused = |state: &PartitionState| state.paused == Some(PauseReason::Requested);
        problems.extend(problem_of(&states, is_paused, "paused", "the application has paused it"));
        let is_throttled = |state: &PartitionState| state.obstacle == Some(FetchObstacle::Quota);
        problems.extend(problem_of(&states, is_throttled, "quota", THROTTLED));
        self.withheld.clear();
        for problem in problems.iter_mut().filter(|problem| problem.may_quote && !self.with_errors) {
            self.withheld.extend(message_of(problem).map(|message| (message, excerpt(&problem.reason))));
            problem.withhold_error();
        }
        let partitions = states.into_keys().collect();
        MemberHealth { status: name(health), cluster, partitions, problems, is_partial: false }.bounded()
    }

    /// Logs the error of each message that a report names for the first time. The report sends operators to
    /// the log, and the workers' warnings are throttled.
    fn log_withheld(&mut self, context: &SubscriptionContext, report: &MemberHealth) {
        let (group, topic) = (&context.group, context.view().topic.clone());
        self.logged.retain(|message| self.withheld.contains_key(message));
        for message @ (partition, offset) in report.problems.iter().filter_map(message_of) {
            if let Some(reason) = self.withheld.get(&message).filter(|_| self.logged.insert(message)) {
                tracing::warn!(%group, %topic, partition, offset, reason,
                    "the partition waits for a failing message");
            }
        }
    }

    /// Leaves out a message that has only just failed, because most succeed at their next attempt.
    fn failing_messages(&mut self, states: &BTreeMap<i32, PartitionState>) -> Vec<MemberProblem> {
        let before = std::mem::take(&mut self.failing);
        let mut problems = Vec::new();
        for (&partition, state) in states {
            let Some(progress) = state.assignment.as_ref().map(|it| it.progress()) else { continue };
            let Some(failing) = &progress.first_failing else { continue };
            self.failing.insert(partition, failing.offset);
            let is_blocked = progress.blocked.contains(&failing.offset);
            if is_blocked || before.get(&partition) == Some(&failing.offset) {
                let cause = if is_blocked { "blocked" } else { "retrying" };
                problems.push(MemberProblem {
                    offset: Some(failing.offset),
                    last_offset: progress
                        .failed_batch
                        .as_ref()
                        .filter(|it| *it.start() == failing.offset)
                        .map(|it| *it.end()),
                    may_quote: true,
                    ..problem(cause, &[partition], &failing.reason)
                });
            }
        }
        problems
    }
}

fn describe(cause: &Cause, context: &SubscriptionContext) -> Vec<MemberProblem> {
    let name = name(cause);
    let (partitions, reason): (&[i32], &str) = match cause {
        Cause::StuckHandler { partitions, .. } => {
            let mut calls = context.sizer.stuck_calls(Instant::now());
            calls.retain(|call| partitions.contains(&call.partition));
            calls.sort_by_key(|call| (call.partition, call.offset));
            let stuck = |call: &ActiveCall| MemberProblem {
                offset: Some(call.offset),
                last_offset: (call.last_offset > call.offset).then_some(call.last_offset),
                ..problem(&name, &[call.partition], "a handler call has not returned")
            };
            return calls.iter().map(stuck).collect();
        }
        Cause::Blocked { partitions } => (partitions, "a message has exhausted its attempts"),
        Cause::NoProgress { partitions, reason, .. } | Cause::AssignmentCallback { partitions, reason } => {
            (partitions, reason)
        }
        Cause::Broker { reason, .. }
        | Cause::DeadLetterTopic { reason }
        | Cause::Move { reason, .. }
        | Cause::Settings { reason }
        | Cause::StaleRoute { reason }
        | Cause::RetryTopic { reason } => (&[], reason),
        Cause::CatchingUp => (&[], "the member is not ready before it has handled its backlog"),
        Cause::Joining { .. } => (&[], "the member has no assignment"),
        Cause::RegistryAway { .. } => (&[], "the member has lost its connection to the registry"),
        Cause::Stalled { .. } => (&[], "the poll loop is blocked in the client"),
    };
    // The retry topic's partitions are taken out of a cause, and get one of their own.
    let is_emptied =
        partitions.is_empty() && matches!(cause, Cause::Blocked { .. } | Cause::NoProgress { .. });
    let may_quote = matches!(cause, Cause::AssignmentCallback { .. });
    if is_emptied {
        Vec::new()
    } else {
        vec![MemberProblem { may_quote, ..problem(&name, partitions, reason) }]
    }
}

fn message_of(problem: &MemberProblem) -> Option<(i32, i64)> {
    problem.partitions.first().copied().zip(problem.offset)
}

fn problem_of(
    states: &BTreeMap<i32, PartitionState>,
    is_affected: impl Fn(&PartitionState) -> bool,
    cause: &str,
    reason: &str,
) -> Option<MemberProblem> {
    let partitions: Vec<i32> = states.iter().filter(|it| is_affected(it.1)).map(|it| *it.0).collect();
    (!partitions.is_empty()).then(|| problem(cause, &partitions, reason))
}

fn problem(cause: &str, partitions: &[i32], reason: &str) -> MemberProblem {
    MemberProblem {
        cause: cause.to_owned(),
        partitions: partitions.to_vec(),
        offset: None,
        last_offset: None,
        reason: reason.to_owned(),
        may_quote: false,
    }
}

/// Returns the name that a status, a cause or a kind of failure has in the health's JSON.
fn name(variant: &impl Serialize) -> String {
    let json = serde_json::to_value(variant).unwrap_or_default();
    let tag = json.get("status").or_else(|| json.get("cause")).unwrap_or(&json);
    tag.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_slow_down_while_the_health_keeps_changing_and_speed_up_once_it_has_settled() {
        let start = Instant::now();
        let mut pacing = Pacing::new(start);
        let report = |second: u64| MemberHealth {
            status: if (80..200).contains(&second) { String::new() } else { second.to_string() },
            cluster: "a".to_owned(),
            partitions: Vec::new(),
            problems: Vec::new(),
            is_partial: false,
        };
        let writes: Vec<u64> = (1..205)
            .filter(|second| pacing.admits(&report(*second), start + Duration::from_secs(*second)))
            .collect();
        assert_eq!(writes, [1, 2, 4, 8, 16, 32, 48, 64, 80, 200, 201, 203]);
    }
}
