//! Builds a subscription's inspection and health reports.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use zms_core::{consumer::tracker::Tracker, metadata::name::TopicName};

use super::{
    context::{Phase, SubscriptionContext},
    worker_monitor::stuck_handler,
};
use crate::consumer::{
    partition::assigned::{AssignedPartitions, PartitionState},
    status::{
        health::{Cause, Health},
        inspection::{Inspection, OldestView, PartitionView, State},
    },
};

/// The poll loop counts as stalled after this long. Its longest waits for a broker add up to less, and it
/// shows signs of life while it waits for handlers.
const STALL_TIMEOUT: Duration = Duration::from_secs(35);

/// Takes one lock at a time and only to copy, so neither the poll loop nor a worker waits for the whole report.
pub(crate) fn inspect(context: &SubscriptionContext) -> Inspection {
    let phase = context.phase.borrow().clone();
    let (assigned, migration, mut inspection) = {
        let view = context.view();
        let inspection = Inspection {
            state: State::Opening,
            cluster: view.cluster.clone(),
            route: view.route.clone(),
            topic: view.topic.clone(),
            failure: view.failure.clone(),
            buffered_messages: 0,
            buffered_bytes: 0,
            prefetched_bytes: context.shared.prefetch.used(),
            counts: context.shared.stats.snapshot(),
            partitions: Vec::new(),
            moving: None,
            topics: Vec::new(),
        };
        (view.assigned.clone(), view.migration.clone(), inspection)
    };
    inspection.state = match phase {
        Phase::Closed(_) => State::Closed,
        _ if context.stop.deadline().is_some() => State::Stopping,
        Phase::Opening | Phase::Refused(_) => State::Opening,
        _ if inspection.cluster != inspection.route => State::Switching,
        Phase::Joining => State::Joining,
        Phase::Running => State::Running,
    };
    let now = context.shared.now_ms();
    let states = assigned.as_ref().map_or_default(|assigned| assigned.states().clone());
    inspection.partitions = states
        .iter()
        .map(|(&partition, state)| partition_view(context, &inspection.topic, partition, state, now))
        .collect();
    inspection.moving = migration.view(assigned.as_deref());
    let load = context.shared.gauge.load();
    (inspection.buffered_messages, inspection.buffered_bytes) = (load.messages, load.bytes);
    inspection
}

pub(crate) fn health(context: &SubscriptionContext) -> Health {
    if context.stop.deadline().is_some() || matches!(*context.phase.borrow(), Phase::Closed(_)) {
        return Health::Stopped { fault: context.fault.get().cloned() };
    }
    let present = context.health_monitor.present();
    if let Some(failure) = present.failure {
        return Health::Failed { failure };
    }
    let (assigned, migration, has_run, unassigned_since, seen) = {
        let view = context.view();
        (view.assigned.clone(), view.migration.clone(), view.has_run, view.unassigned_since, view.last_poll)
    };
    let error = present.error.map(|(reason, since)| Cause::Broker { reason, since });
    let partitions = assigned.as_deref().map_or_default(blocked);
    let blocked = (!partitions.is_empty()).then_some(Cause::Blocked { partitions });
    let joining = unassigned_since.filter(|_| has_run).map(|since| Cause::Joining { since });
    let outage = context.registry.as_ref().and_then(|probe| (probe.away_since)());
    let stale = context.registry.as_ref().and_then(|probe| (probe.stale_reason)());
    let stale = stale.or_else(|| assigned.as_ref()?.fence_problem.lock().clone());
    let stalled = seen.0.elapsed() >= STALL_TIMEOUT;
    let settings = context.view().unused_settings.clone().map(|reason| Cause::Settings { reason });
    let dead_letter_topic = context.view().dead_letter_topic.clone();
    let retry_topic = context.view().retry_topic.clone();
    let obstacle = context.view().obstacle.clone();
    let unused_links = context.view().unused_links.clone();
    let mut causes: Vec<Cause> = [
        error,
        settings,
        blocked,
        dead_letter_topic.map(|reason| Cause::DeadLetterTopic { reason }),
        retry_topic.map(|reason| Cause::RetryTopic { reason }),
        stuck_handler(&context.sizer),
        callback_problem(assigned.clone()),
        migration
            .secondary
            .as_ref()
            .and_then(|secondary| callback_problem(secondary.view().assigned.clone())),
        migration.failure().map(|(cluster, reason)| Cause::Move { cluster, reason }),
        obstacle,
        joining,
        assigned.as_ref().and_then(|assigned| assigned.assignment_problem.lock().clone()),
        outage.map(|since| Cause::RegistryAway { since }),
        stale.map(|reason| Cause::StaleRoute { reason }),
        stalled.then_some(Cause::Stalled { since: seen.1 }),
    ]
    .into_iter()
    .flatten()
    .chain(unused_links)
    .collect();
    causes.extend(assigned.map_or_default(|assigned| standstills(&assigned, &causes)));
    let is_catching_up = context.caught_up.delays_readiness();
    causes.extend(is_catching_up.then_some(Cause::CatchingUp));
    match (has_run && !is_catching_up, causes.is_empty()) {
        (false, _) => Health::Starting { causes },
        (true, true) => Health::Healthy,
        (true, false) => Health::Degraded { causes },
    }
}

fn partition_view(
    context: &SubscriptionContext,
    topic: &TopicName,
    partition: i32,
    state: &PartitionState,
    now: u64,
) -> PartitionView {
    let progress = state.assignment.as_ref().map(|assignment| assignment.progress());
    let tracker = progress.as_ref().map(|progress| &progress.tracker);
    let trouble = progress.as_ref().and_then(|progress| progress.failing.clone());
    let load = tracker.map_or_default(Tracker::load);
    let oldest = tracker.and_then(|tracker| Some((tracker.epoch(), tracker.oldest()?)));
    let oldest = oldest.map(|(epoch, oldest)| {
        let running = context.sizer.running(epoch.0, oldest.offset);
        let waiting = trouble.as_ref().filter(|trouble| trouble.offset == oldest.offset);
        OldestView {
            offset: oldest.offset,
            age: Duration::from_millis(now.saturating_sub(oldest.delivered_at)),
            attempt: running.map(|(_, running)| running.attempt).or(waiting.map(|trouble| trouble.attempts)),
            key_hash: running.and_then(|(_, running)| running.key_hash),
            worker: running.map(|(worker, _)| worker),
        }
    });
    PartitionView {
        topic: topic.clone(),
        partition,
        position: tracker.map(Tracker::position),
        committed: tracker.and_then(Tracker::committed),
        log_end: state.assignment.as_ref().and_then(|assignment| assignment.known_end()),
        queued_messages: tracker.map_or(0, Tracker::window_len),
        queued_bytes: load.bytes,
        blocked_messages: progress.as_ref().map_or(0, |progress| progress.blocked.len()),
        paused: state.paused,
        oldest,
        trouble,
    }
}

fn callback_problem(assigned: Option<Arc<AssignedPartitions>>) -> Option<Cause> {
    let assigned = assigned?;
    assigned.notifier.as_ref()?.problem().or_else(|| assigned.stored_offsets_problem.lock().clone())
}

/// Returns one cause for each reason why partitions stand still, unless one of `known` names them.
fn standstills(assigned: &AssignedPartitions, known: &[Cause]) -> Vec<Cause> {
    let is_named = |partition: &i32| {
        known.iter().any(|cause| match cause {
            Cause::Blocked { partitions }
            | Cause::StuckHandler { partitions, .. }
            | Cause::AssignmentCallback { partitions, .. } => partitions.contains(partition),
            _ => false,
        })
    };
    let mut by_reason: BTreeMap<String, (Vec<i32>, SystemTime)> = BTreeMap::new();
    let states = assigned.states().clone();
    for (partition, state) in states.iter().filter(|(partition, _)| !is_named(partition)) {
        let Some(standstill) = state.standstill.filter(|it| it.is_overdue) else { continue };
        let (partitions, since) =
            by_reason.entry(state.wait_reason()).or_insert((Vec::new(), standstill.since));
        partitions.push(*partition);
        *since = standstill.since.min(*since);
    }
    let cause = |(reason, (partitions, since))| Cause::NoProgress { partitions, reason, since };
    by_reason.into_iter().map(cause).collect()
}

fn blocked(assigned: &AssignedPartitions) -> Vec<i32> {
    let assignments = assigned.epochs();
    let blocked = assignments.iter().filter(|assignment| !assignment.progress().blocked.is_empty());
    blocked.map(|assignment| assignment.partition).collect()
}
