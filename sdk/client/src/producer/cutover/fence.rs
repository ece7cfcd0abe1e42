//! The producer's part in a planned migration: preparing the target, holding sends for the fence, and acknowledging.
//!
//! [`ProducerParticipant`] makes the decisions. This module performs its effects and feeds the results back. An effect
//! that has to wait runs as a task, which locks the cutover's state again to report.

use std::{
    mem,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::{
        AckedRanges, Mode, Phase, ProducerEffect, ProducerParticipant, Round, TopicView, Write, Written,
    },
    routing::route::TopicRoute,
};

use super::route_swap::{Cutover, CutoverState};
use crate::{
    producer::{
        clients::ClientLease,
        pipeline::{ClientBinding, HoldReason, RangeCollector, TopicPipeline, trim_heap_during_resend},
    },
    routing::MigrationWriter,
};

/// The least time between two attempts at a registry write or at opening the target's client.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How often the age of the records in flight is reported while a migration is being prepared.
const LATENCY_INTERVAL: Duration = Duration::from_millis(500);
/// How often it is read at first while a readiness check waits for them.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The time between two attempts to recall records from a dead cluster.
const RECALL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a client sends without lingering when a pause begins or ends.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(20);
/// After a longer pause, the switch fetches the target's metadata again.
const FRESH_FOR: Duration = Duration::from_millis(100);

/// A topic's migration state machine, and the tasks that work for it.
pub(super) struct MigrationState {
    participant: ProducerParticipant,
    fence: Option<Fence>,
    /// The fence has ended, and the held records are about to be sent.
    is_resuming: bool,
    ranges: Option<RangeCollector>,
    target: Option<Target>,
    departure_task: Option<Task>,
    /// A registry write, or the read that follows it. No other write starts until that read has ended.
    write_task: Option<Task>,
    latency_task: Option<Task>,
    check_task: Option<Task>,
}

impl MigrationState {
    pub(super) fn new(topic: TopicName, delivery_timeout: Duration) -> Self {
        Self {
            participant: ProducerParticipant::new(topic, delivery_timeout),
            fence: None,
            is_resuming: false,
            ranges: None,
            target: None,
            departure_task: None,
            write_task: None,
            latency_task: None,
            check_task: None,
        }
    }

    /// Returns `true` if `lease` is for the target's client, and that has just fetched the topic's metadata.
    pub(super) fn has_fresh_metadata(&self, lease: &ClientLease) -> bool {
        let target =
            self.target.as_ref().filter(|it| it.refreshed_at.is_some_and(|at| at.elapsed() < FRESH_FOR));
        target.and_then(|target| target.lease.as_ref()).is_some_and(|target| target.same_client(lease))
    }

    fn is_fenced_in(&self, round: &Round) -> bool {
        self.fence.as_ref().is_some_and(|fence| fence.round.as_ref() == Some(round))
    }
}

/// A hold that a migration has placed on the topic.
struct Fence {
    round: Option<Round>,
    since: Instant,
    _tasks: Vec<Task>,
}

/// Keeps the client of a migration's target open until the migration ends.
struct Target {
    migration_id: String,
    lease: Option<Arc<ClientLease>>,
    /// When the client fetched the topic's metadata during the current pause.
    refreshed_at: Option<Instant>,
    _task: Task,
}

/// A task that is aborted when this handle is dropped.
struct Task(Option<JoinHandle<()>>);

impl Task {
    /// The task gets a weak reference, so that it does not keep the topic alive.
    fn spawn<F>(cutover: &Arc<Cutover>, task: impl FnOnce(Weak<Cutover>) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self(Some(cutover.pipeline.shared.runtime.spawn(task(Arc::downgrade(cutover)))))
    }

    fn detach(mut self) {
        self.0 = None;
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

/// Passes a route to the state machine and performs the effects.
pub(super) async fn on_route(cutover: &Arc<Cutover>, state: &mut CutoverState, route: &TopicRoute) {
    let (migration, running) = (&mut state.migration, running_migration(route));
    migration.target.take_if(|target| running.is_none_or(|(id, _)| target.migration_id != id));
    if matches!(running, Some((_, Phase::Init | Phase::Prepare))) {
        migration.latency_task.get_or_insert_with(|| Task::spawn(cutover, report_latency));
    } else {
        migration.latency_task = None;
        migration.check_task = None;
    }
    let record = route.moving.as_ref().map(|moving| Arc::new(moving.record.clone()));
    let view = TopicView { session: route.session, record, cluster: route.cluster.name.clone() };
    if let Some(active) = cutover.pipeline.active_owned() {
        migration.participant.set_delivery_timeout(active.limits.delivery_timeout);
    }
    if let Some(round) = migration.participant.withhold_answer(&view) {
        migration.check_task = Some(Task::spawn(cutover, |cutover| answer_check(cutover, round)));
    }
    let effects = migration.participant.adopt(view);
    let source = migration.participant.ranges_source();
    if migration.ranges.as_ref().map(|ranges| &ranges.cluster) != source {
        migration.ranges = source.map(|source| cutover.pipeline.acked.collect_ranges(source));
    }
    perform(cutover, state, effects).await;
}

/// Called once sends follow the route. The records that a fence has held have waited long enough for their batches.
pub(super) fn on_followed(cutover: &Cutover, migration: &mut MigrationState) {
    if mem::take(&mut migration.is_resuming) {
        flush_now(&cutover.pipeline);
        migration.target.iter_mut().for_each(|target| target.refreshed_at = None);
    }
}

/// Sends the records that linger in the topic's client.
fn flush_now(pipeline: &TopicPipeline) {
    if let Some(binding) = pipeline.binding().filter(|_| pipeline.in_flight() > 0) {
        let client = binding.lease.client().clone();
        pipeline.shared.runtime.spawn_blocking(move || client.hurry(FLUSH_TIMEOUT));
    }
}

/// Performs the effects in order. Boxed because the tasks that it spawns call it too.
fn perform<'a>(
    cutover: &'a Arc<Cutover>,
    state: &'a mut CutoverState,
    effects: Vec<ProducerEffect>,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        for effect in effects {
            tracing::debug!(topic = %cutover.pipeline.name, ?effect, "performing a migration step");
            let migration = &mut state.migration;
            match effect {
                ProducerEffect::Hold { round, limit, reason } => {
                    cutover.pipeline.hold(HoldReason::Route(reason));
                    let moving = state.route.as_ref().and_then(|route| route.moving.as_ref());
                    let is_ordered = moving.is_some_and(|moving| moving.record.value.mode == Mode::Ordered);
                    start_fence(cutover, migration, round, limit, is_ordered);
                }
                // `Cutover::adopt` follows the route next, and that releases the pipeline.
                ProducerEffect::Release { .. } => migration.is_resuming |= migration.fence.take().is_some(),
                ProducerEffect::Warm { id, cluster } => {
                    let task = Task::spawn(cutover, |cutover| prepare_target(cutover, id.clone(), cluster));
                    migration.target =
                        Some(Target { migration_id: id, lease: None, refreshed_at: None, _task: task });
                }
                ProducerEffect::ReportLeft { round, cluster } => {
                    let task = Task::spawn(cutover, |cutover| report_departure(cutover, round, cluster));
                    migration.departure_task = Some(task);
                }
                ProducerEffect::TakeBack { from, to } => recall(cutover, state, &from, &to).await,
                ProducerEffect::Acknowledge => {
                    let session = state.route.as_ref().and_then(|route| route.session);
                    if let (Some(writer), Some(session)) = (cutover.writer(), session) {
                        let (participant, none) = (&migration.participant, AckedRanges::default());
                        let ranges = participant.acked_ranges(session).unwrap_or(&none);
                        writer.acknowledge_with(session, &participant.data(session), ranges);
                    }
                }
                ProducerEffect::Write(write) => {
                    if let (Some(writer), None) = (cutover.writer(), &migration.write_task) {
                        migration.write_task =
                            Some(Task::spawn(cutover, |cutover| commit(cutover, writer, write)));
                    }
                }
                ProducerEffect::ReadAgain => {
                    let Some(writer) = cutover.writer() else { continue };
                    let task = Task::spawn(cutover, |cutover| read_again(cutover, writer));
                    // The write's task may be the one that is running this.
                    migration.write_task.replace(task).into_iter().for_each(Task::detach);
                }
            }
        }
    })
}

fn start_fence(
    cutover: &Arc<Cutover>,
    migration: &mut MigrationState,
    round: Option<Round>,
    timeout: Option<Duration>,
    is_ordered: bool,
) {
    let since = migration.fence.as_ref().map_or_else(Instant::now, |fence| fence.since);
    let mut tasks = Vec::new();
    if let Some(round) = &round {
        tasks.push(Task::spawn(cutover, |cutover| report_drained(cutover, round.clone())));
        if let Some(deadline) = timeout.and_then(|timeout| since.checked_add(timeout)) {
            tasks.push(Task::spawn(cutover, |cutover| expire_fence(cutover, round.clone(), deadline)));
        }
    }
    if let Some(target) = &mut migration.target {
        target.refreshed_at = None;
        // In strict mode the target may still be closed.
        if let Some(lease) = target.lease.clone().filter(|_| is_ordered && round.is_some()) {
            tasks.push(Task::spawn(cutover, |cutover| refresh_target(cutover, lease)));
        }
    }
    migration.fence = Some(Fence { round, since, _tasks: tasks });
}

/// Fetches the target's metadata while the producer waits for the coordinator, so that the switch does not have to.
/// Partitions may have been added since the client was opened.
async fn refresh_target(cutover: Weak<Cutover>, lease: Arc<ClientLease>) {
    let Some(cutover) = cutover.upgrade() else { return };
    if !cutover.pipeline.skips_warm_up(&lease) && cutover.pipeline.fetch_metadata(&lease).await.is_ok() {
        let migration = &mut cutover.state.lock().await.migration;
        if let Some(target) = migration.target.as_mut().filter(|_| migration.fence.is_some()) {
            target.refreshed_at = Some(Instant::now());
        }
    }
}

/// Waits until nothing is in flight on any cluster, and then lets the state machine acknowledge the fence.
async fn report_drained(cutover: Weak<Cutover>, round: Round) {
    let Some(cutover) = cutover.upgrade() else { return };
    let pipeline = &cutover.pipeline;
    let flush = pipeline.binding().map(|binding| binding.lease.flush_early(&pipeline.shared.runtime));
    flush_now(pipeline);
    pipeline.wait_idle(&[], |_| false).await;
    drop(flush);
    let mut state = cutover.state.lock().await;
    // Checked again under the lock: the round may have ended, and the topic been released, in between.
    if state.migration.is_fenced_in(&round) && pipeline.is_held() && pipeline.in_flight() == 0 {
        let moving = state.route.as_ref().and_then(|route| route.moving.as_ref());
        let source = moving.and_then(|moving| moving.record.value.from.as_ref());
        let max_acked = source.map_or_else(Vec::new, |source| pipeline.acked.on(source).offsets());
        let ranges = state.migration.ranges.as_ref().map_or_default(RangeCollector::ranges);
        let effects = state.migration.participant.quiet_with(&round, &max_acked, ranges);
        perform(&cutover, &mut state, effects).await;
    }
}

/// Ends the round for all participants if the fence still holds at `deadline`.
async fn expire_fence(cutover: Weak<Cutover>, round: Round, deadline: Instant) {
    sleep_until(deadline).await;
    let Some(cutover) = cutover.upgrade() else { return };
    let mut state = cutover.state.lock().await;
    if state.migration.is_fenced_in(&round) {
        tracing::warn!(
            topic = %cutover.pipeline.name, round = round.round, id = round.id,
            "the hold timeout has expired; ending this round of the migration for all participants"
        );
        cutover.pipeline.shared.counters.ended_rounds.increment();
        let effects = state.migration.participant.hold_limit_over(&round);
        perform(&cutover, &mut state, effects).await;
    }
}

/// Periodically reports the age of the oldest send. A fence would wait about that long.
async fn report_latency(cutover: Weak<Cutover>) {
    loop {
        sleep(LATENCY_INTERVAL).await;
        let Some(cutover) = cutover.upgrade() else { return };
        let mut state = cutover.state.lock().await;
        let age = oldest_send(&cutover, &state);
        let effects = state.migration.participant.oldest_in_flight(age);
        perform(&cutover, &mut state, effects).await;
    }
}

fn oldest_send(cutover: &Cutover, state: &CutoverState) -> Duration {
    let now = Instant::now();
    let counters = &cutover.pipeline.shared.counters;
    let ages = bindings(cutover, state).map(|it| it.ages.read(now).age.max(it.silent_for(counters, now)));
    ages.max().unwrap_or_default()
}

/// Flushes the sends in flight as a fence would, but holds no new ones. Answers the check once they have
/// ended.
async fn answer_check(cutover: Weak<Cutover>, round: Round) {
    let Some(cutover) = cutover.upgrade() else { return };
    let began = Instant::now();
    let mut age = Duration::ZERO;
    let pipeline = &cutover.pipeline;
    let _flush = pipeline.binding().map(|binding| binding.lease.flush_early(&pipeline.shared.runtime));
    flush_now(pipeline);
    loop {
        let mut state = cutover.state.lock().await;
        age = age.max(oldest_send(&cutover, &state));
        if bindings(&cutover, &state).all(|it| it.ages.read(Instant::now()).ended_until >= Some(began)) {
            let ranges = state.migration.ranges.as_ref().map_or_default(RangeCollector::ranges);
            let effects = state.migration.participant.answer_check(&round, age, ranges);
            return perform(&cutover, &mut state, effects).await;
        }
        drop(state);
        sleep((began.elapsed() / 8).clamp(CHECK_INTERVAL, LATENCY_INTERVAL)).await;
    }
}

/// Waits until new sends go to another cluster and nothing is in flight on `cluster`, and reports that.
async fn report_departure(cutover: Weak<Cutover>, round: Round, cluster: ClusterName) {
    while let Some(cutover) = cutover.upgrade() {
        let mut state = cutover.state.lock().await;
        let has_left = cutover.pipeline.cluster().is_some_and(|current| current != cluster)
            && bindings(&cutover, &state).all(|binding| *binding.cluster() != cluster || binding.is_idle());
        if has_left {
            let max_acked = cutover.pipeline.acked.on(&cluster).offsets();
            let effects = state.migration.participant.left(&round, &max_acked);
            return perform(&cutover, &mut state, effects).await;
        }
        drop(state);
        drop(cutover);
        sleep(RETRY_INTERVAL).await;
    }
}

/// Opens the client of a migration's target. Retries until that works or the migration no longer needs it.
async fn prepare_target(cutover: Weak<Cutover>, id: String, cluster: ClusterName) {
    let mut is_logged = false;
    while let Some(cutover) = cutover.upgrade() {
        let Some(route) = cutover.state.lock().await.route.clone() else { return };
        if !matches!(running_migration(&route), Some((running, phase)) if running == id && phase.is_before_the_flip())
        {
            return;
        }
        let opened = match route.moving.as_ref().and_then(|moving| moving.spec(&cluster)).cloned() {
            Some(target) => cutover.connector.connect_target(&route, target).await,
            None => Err("the cluster's registry entry is invalid".to_owned()),
        };
        match opened {
            Ok(lease) => {
                let mut state = cutover.state.lock().await;
                let target = state.migration.target.as_mut().filter(|target| target.migration_id == id);
                let Some(target) = target else { return };
                target.lease = Some(Arc::new(lease));
                let effects = state.migration.participant.warmed(&id);
                return perform(&cutover, &mut state, effects).await;
            }
            Err(reason) if !mem::replace(&mut is_logged, true) => {
                tracing::warn!(topic = %cutover.pipeline.name, %cluster, reason, "cannot prepare the migration's target; retrying");
            }
            Err(_) => {}
        }
        drop((cutover, route));
        sleep(RETRY_INTERVAL).await;
    }
}

/// Takes back the records in flight to a dead cluster, so that they are the first to be sent to the new one.
async fn recall(cutover: &Cutover, state: &CutoverState, from: &ClusterName, to: &ClusterName) {
    let pipeline = &cutover.pipeline;
    pipeline.hold(HoldReason::Switching(to.clone()));
    pipeline.quota.assign_cluster(to);
    let bindings: Vec<_> = bindings(cutover, state).filter(|binding| binding.cluster() == from).collect();
    // A send that the gate counted before the hold may still be handing its record over.
    let deadline = Instant::now() + pipeline.shared.config.options.switch_stall;
    let mut messages = 0;
    loop {
        messages += bindings.iter().map(|binding| pipeline.recall(binding)).sum::<usize>();
        if bindings.iter().all(|binding| binding.is_idle()) || Instant::now() >= deadline {
            break;
        }
        sleep(RECALL_INTERVAL).await;
    }
    if messages > 0 {
        trim_heap_during_resend(&pipeline.shared, messages);
        tracing::warn!(
            topic = %pipeline.name, %from, %to, messages,
            "the source cluster is declared dead; resending its unacknowledged messages to the target"
        );
    }
}

async fn commit(cutover: Weak<Cutover>, writer: Arc<dyn MigrationWriter>, write: Write) {
    let written = writer.commit(write).await;
    if written != Written::Done {
        sleep(RETRY_INTERVAL).await;
    }
    let Some(cutover) = cutover.upgrade() else { return };
    let mut state = cutover.state.lock().await;
    let effects = state.migration.participant.wrote(written);
    perform(&cutover, &mut state, effects).await;
}

async fn read_again(cutover: Weak<Cutover>, writer: Arc<dyn MigrationWriter>) {
    if !writer.refresh().await {
        return;
    }
    let Some(cutover) = cutover.upgrade() else { return };
    let mut state = cutover.state.lock().await;
    state.migration.write_task.take().into_iter().for_each(Task::detach);
    // The state machine must see the route even if it is unchanged: that shows that the write did not take effect.
    if let Some(route) = state.route.clone() {
        on_route(&cutover, &mut state, &route).await;
    }
}

/// Returns every client that may have records of the topic, oldest first.
fn bindings(cutover: &Cutover, state: &CutoverState) -> impl Iterator<Item = Arc<ClientBinding>> {
    state.abandoned.iter().cloned().chain(cutover.pipeline.binding())
}

/// Returns the id and phase of the route's migration, if one is running.
fn running_migration(route: &TopicRoute) -> Option<(&str, &Phase)> {
    let record = &route.moving.as_ref()?.record.value;
    record.is_running().then_some((record.id.as_str(), &record.phase))
}
