//! The poll loop of one Kafka client.

mod added_partitions;
mod assignment_check;
mod backpressure;
mod barrier;
mod barrier_check;
pub(crate) mod close;
pub(crate) mod connect;
mod dispatch;
pub(crate) mod group_lookup;
mod idle_workers;
mod later_stays;
pub(crate) mod manual_assign;
mod metadata;
mod pacing;
mod release_duties;
mod seek;
pub(crate) mod start_offset_lookup;
mod stored_offsets;
mod temporary_member;
mod topic_settings_check;

use std::{
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use tracing::{debug, info, warn};
use zms_core::{
    consumer::backpressure::Watermarks,
    routing::{cutover::ClientTarget, route::GroupRoute},
    text::escaped,
};

use self::{
    added_partitions::AddedPartitions,
    assignment_check::AssignmentCheck,
    barrier::BarrierGate,
    barrier_check::BarrierCheck,
    connect::OpenedClient,
    idle_workers::IdleWorkers,
    pacing::{Pacing, URGENT_WAIT},
    start_offset_lookup::{LookupClientFactory, StartOffsetLookup},
    stored_offsets::StoredOffsets,
    topic_settings_check::TopicSettingsCheck,
};
use super::{
    control::seek_queue::SeekRequest,
    handler::assignment::AssignmentKind,
    options::{MemberLimits, Options, mode::Mode},
    partition::{
        assigned::AssignedPartitions,
        commit::{CommitScheduler, commit_timed_out},
        offset_reset::{detect_recreated_topic, report_gaps},
        replay::Replay,
        timer::{ErrorStreak, Timer},
    },
    status::inspection::PauseReason,
    worker::pool::Pool,
};
use crate::engine::{ConsumerClient, ConsumerControl, EngineError, FailureKind, Records};

/// The assumed size of a record before the first poll, which keeps that poll small if records are large.
const INITIAL_RECORD_SIZE: usize = 64 << 10;
/// The timeout for blocking requests between polls.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How often log end offsets are recorded.
const LOG_END_INTERVAL: Duration = Duration::from_secs(1);
/// The commit interval while a cutover waits for this member's offsets. A migration's cutover offsets are committed at once.
const URGENT_COMMIT_INTERVAL: Duration = Duration::from_millis(50);

/// The final commit gets at least this long, even after the deadline.
const MIN_FINAL_COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a final commit that has only unchanged offsets.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// The caller's instructions for one poll.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PollDirective {
    /// Pauses all partitions for this reason.
    pub(crate) hold: Option<PauseReason>,
    /// Others are waiting for this member's progress, so it polls briefly and commits often.
    pub(crate) urgent: bool,
}

impl PollDirective {
    const LEAVE: Self = Self { hold: Some(PauseReason::Leaving), urgent: false };
}

/// A Kafka client, its assigned partitions and its worker pool. One poll loop owns it.
pub(crate) struct Member {
    pub(crate) target: ClientTarget,
    /// The subscription has switched here from another cluster.
    pub(crate) switched: bool,
    pub(crate) assigned: Arc<AssignedPartitions>,
    pub(crate) pool: Pool,
    client: Box<dyn ConsumerClient>,
    lookup_clients: LookupClientFactory,
    /// Retries the start offset lookups that failed during a rebalance.
    start_lookup: Option<StartOffsetLookup>,
    stored_offsets: Option<StoredOffsets>,
    limits: MemberLimits,
    records: Vec<Records>,
    /// Size of the largest record in the last batch that had any.
    record_size: usize,
    commits: CommitScheduler,
    /// Set if the assignment callback has failed in [`drain`](Self::drain).
    skips_final_commit: bool,
    seek_retry: Timer,
    errors: ErrorStreak,
    /// The revision of the assignment at which the coordinator last rejected the client's assignors.
    rejected_at: Option<u64>,
    /// The revision of the assignment that the pool has spread over its workers.
    placed_at: Option<u64>,
    recovery: Timer,
    pacing: Pacing,
    idle_workers: IdleWorkers,
    /// When log end offsets are next recorded.
    track_logs_at: Instant,
    metadata: metadata::MetadataRefresh,
    gate: BarrierGate,
    added_partitions: AddedPartitions,
    assignment_check: AssignmentCheck,
    settings_check: TopicSettingsCheck,
}

impl Member {
    pub(crate) fn new(
        target: ClientTarget,
        switched: bool,
        OpenedClient { mut client, assigned, lookup_clients, stored_offsets }: OpenedClient,
        pool: Pool,
        mut limits: MemberLimits,
    ) -> Self {
        limits.buffer.bytes = assigned.shared.prefetch.rest_of(limits.buffer.bytes);
        let now = Instant::now();
        client.set_waker(assigned.shared.wakeup.waker());
        let pacing = Pacing::new(now);
        Self {
            target,
            switched,
            assigned,
            pool,
            client,
            lookup_clients,
            start_lookup: None,
            stored_offsets,
            limits,
            records: Vec::new(),
            record_size: INITIAL_RECORD_SIZE,
            commits: CommitScheduler::new(now + limits.commit_interval),
            skips_final_commit: false,
            seek_retry: Timer::new(now),
            errors: ErrorStreak::default(),
            rejected_at: None,
            placed_at: None,
            recovery: Timer::new(now),
            pacing,
            idle_workers: IdleWorkers::new(now),
            track_logs_at: now,
            metadata: metadata::MetadataRefresh::new(now),
            gate: BarrierGate::new(now),
            added_partitions: AddedPartitions::default(),
            assignment_check: AssignmentCheck::new(now),
            settings_check: TopicSettingsCheck::new(now),
        }
    }

    /// Applies a new route and placement that need no new client.
    pub(crate) fn follow(&mut self, target: ClientTarget) {
        self.assigned.set_start_rule(target.placement.start.clone());
        self.target = target;
    }

    /// Applies the barriers in the latest route, which must precede every poll. Returns the directive for that poll.
    pub(crate) fn follow_barriers(
        &mut self,
        latest: &GroupRoute,
        options: &Options,
        directive: PollDirective,
    ) -> PollDirective {
        let has_changed =
            self.gate.update(latest, &self.assigned, &mut self.added_partitions, |barriers| BarrierCheck {
                barriers,
                assigned: Arc::clone(&self.assigned),
                clients: self.lookup_clients.clone(),
                // The client was opened in this mode, so it is valid.
                mode: Mode::of(&options.mode, &self.target.route).unwrap_or(Mode::Member),
            });
        let directive =
            PollDirective { urgent: directive.urgent || self.gate.barriers.is_active(), ..directive };
        if has_changed {
            self.regulate(directive);
        }
        directive
    }

    /// Returns the client's current error and the time at which its errors began.
    pub(crate) fn failure(&self) -> Option<(&EngineError, Instant)> {
        self.errors.present()
    }

    /// Whether the coordinator has rejected the client's assignors since its last assignment.
    pub(crate) fn is_rejected(&self) -> bool {
        self.rejected_at == Some(self.assigned.revision())
    }

    /// Returns the time by which the next poll is due, unless the poll loop is woken earlier.
    pub(crate) fn next_poll(&self) -> Instant {
        self.pacing.next_poll(Instant::now())
    }

    /// Polls once, dispatches the records, applies backpressure and commits. An error means that the client must be
    /// replaced.
    pub(crate) fn poll_once(&mut self, directive: PollDirective) -> Result<(), EngineError> {
        self.fetch(directive)?;
        if Instant::now() >= self.track_logs_at {
            self.track_logs();
            self.track_progress();
        }
        self.commit_if_due(directive);
        let has_errors = self.failure().is_some();
        if directive.hold != Some(PauseReason::Leaving) {
            self.assignment_check.poll(&mut *self.client, &self.assigned, &self.lookup_clients, has_errors);
        }
        if !has_errors {
            self.metadata.poll(&mut *self.client, &self.target, &self.assigned);
            if self.added_partitions.poll(&mut *self.client) {
                self.assignment_check.expedite();
            }
            if self.target.placement.handled {
                self.settings_check.poll(&self.assigned, &self.lookup_clients, self.pool.retry_store());
            }
        }
        Ok(())
    }

    fn fetch(&mut self, directive: PollDirective) -> Result<(), EngineError> {
        self.assigned.shared.pauses.follow_suspension();
        if self.assigned.origin.retries_of.is_some() {
            self.pool.set_urgent(directive.urgent);
            backpressure::end_due_pauses(&self.assigned, directive.urgent);
        }
        if let Some(timeout) = self.pacing.begin_poll() {
            self.poll_client(timeout, directive)?;
        }
        if self.assigned.take_purge_request() {
            let dropped = self.pool.purge();
            self.assigned.shared.stats.dropped.add(dropped);
        }
        if let Some(store) = self.pool.retry_store() {
            store.give_up_on_due_sends();
        }
        self.resolve_start_offsets();
        if let Some(stored) =
            self.stored_offsets.as_mut().filter(|_| directive.hold != Some(PauseReason::Leaving))
            && stored.poll(&self.assigned, &*self.client)
        {
            self.commit_again();
        }
        self.regulate(directive);
        self.pool.submit_resumed();
        self.submit_delayed(directive);
        self.submit_waiting_batches(directive);
        Ok(())
    }

    fn poll_client(&mut self, timeout: Duration, directive: PollDirective) -> Result<(), EngineError> {
        let load = self.assigned.shared.gauge.load();
        let watermarks = Watermarks::new(self.limits.buffer, self.assigned.states().len());
        let size = watermarks.poll_size(load, self.record_size, self.limits.batch);
        self.assigned.hold(directive.hold.or(backpressure::buffer_full(&watermarks, load)));
        self.client.report_workers(load.bytes, &self.idle_workers.poll(&self.assigned, &self.pool));
        let polled = self.client.poll_evenly(timeout, size, &mut self.records);
        if detect_recreated_topic(&self.assigned, self.client.known_topic_id()) {
            // They were fetched at offsets of the deleted topic.
            self.records.clear();
        }
        for partition in self.client.take_replaced_logs() {
            self.assigned.leave_replaced_log(partition);
        }
        self.pacing.end_poll(!self.records.is_empty(), polled.is_err(), load.messages > 0);
        let revision = self.assigned.revision();
        if self.placed_at.replace(revision) != Some(revision) {
            let partitions: Vec<i32> = self.assigned.states().keys().copied().collect();
            self.pool.place(&partitions);
        }
        self.dispatch();
        self.handle_poll_result(polled)
    }

    /// Passes on the delayed messages that are due, unless the application or the operator has paused them.
    fn submit_delayed(&mut self, directive: PollDirective) {
        let requested = self.assigned.shared.pauses.current();
        let is_paused = |partition| {
            directive.hold == Some(PauseReason::Suspended) || requested.reason(partition).is_some()
        };
        let due = self.pool.submit_due(is_paused);
        // Delayed messages can fill the buffer for hours, and no worker will make room.
        if directive.hold != Some(PauseReason::Leaving)
            && self.pool.delays_all(self.assigned.shared.gauge.load().messages)
        {
            self.pacing.update(false, directive.urgent);
        }
        if let Some(due) = due {
            self.pacing.not_later_than(due);
        }
    }

    /// Ends the wait of batches that are due, that a cutover waits for, or that a paused partition cannot fill.
    fn submit_waiting_batches(&mut self, directive: PollDirective) {
        let is_paused =
            |partition| self.assigned.states().get(&partition).is_none_or(|state| state.paused.is_some());
        if let Some(due) = self.pool.submit_waiting(|partition| directive.urgent || is_paused(partition)) {
            self.pacing.not_later_than(due);
        }
    }

    /// Stops fetching, discards queued messages, waits for running handlers until `deadline` and then cancels
    /// them. Keeps polling so that the group does not evict the member. Then runs the assignment callback.
    pub(crate) fn drain(&mut self, deadline: impl Fn() -> Instant) {
        self.track_logs();
        let assigned = Arc::clone(&self.assigned);
        let release = assigned.begin_release();
        self.regulate(PollDirective::LEAVE);
        self.pacing.stay_on_thread();
        release.drain(&assigned, &deadline, || {
            let polled = self.poll_once(PollDirective::LEAVE);
            assigned.serve_poll_loop(self.control());
            // Also stop any partitions that this poll assigned, or that a seek restarted.
            assigned.stop_all();
            polled.is_ok()
        });
        self.skips_final_commit |= !assigned.notify_all_released(AssignmentKind::Revoked, &deadline);
    }

    /// Waits for running handlers as in a revocation, and commits.
    pub(crate) fn finish(&mut self) {
        self.drain(self.assigned.drain_deadline());
        self.final_commit(self.assigned.drain_deadline());
    }

    /// Makes the final commit.
    ///
    /// During a rebalance, the coordinator rejects a commit or answers it only afterwards, because it processes this
    /// member's requests in order and the join is one of them. The member waits for that until `deadline` and keeps
    /// polling, as the rebalance may depend on it. It does not wait for an unreachable cluster.
    pub(crate) fn final_commit(&mut self, deadline: impl Fn() -> Instant) {
        if self.skips_final_commit {
            return self.assigned.shared.stats.failed_final_commits.increment();
        }
        let started = Instant::now();
        self.pacing.stay_on_thread();
        if self.failure().is_none() {
            self.commits.refresh();
        }
        let error = loop {
            let response = self.commits.poll_final_commit(&mut *self.client, &self.assigned);
            let waited = started.elapsed();
            let in_time = Instant::now() < deadline();
            match response {
                Poll::Ready(Ok(())) => return,
                // Only the refresh of unchanged offsets is outstanding, so no progress is lost.
                _ if (response.is_ready() || waited > REFRESH_TIMEOUT || !in_time)
                    && self.assigned.committer.is_up_to_date(&self.assigned.epochs()) =>
                {
                    return;
                }
                Poll::Ready(Err(error)) if error.kind != FailureKind::Superseded || !in_time => break error,
                Poll::Pending
                    if waited > MIN_FINAL_COMMIT_TIMEOUT && (!in_time || self.failure().is_some()) =>
                {
                    break commit_timed_out(waited);
                }
                Poll::Ready(Err(_)) | Poll::Pending => {}
            }
            if let Err(error) = self.fetch(PollDirective::LEAVE) {
                break error;
            }
            self.assigned.stop_all();
        };
        self.assigned.shared.stats.failed_final_commits.increment();
        warn!(group = %self.target.route.group, cluster = %self.target.route.cluster.name,
            error = %escaped(&error),
              "final commit failed; messages handled since the previous commit will be redelivered");
    }

    /// Ends all assignments, and stays in the group while `condition` holds. Keeps polling, so that the group does not
    /// evict the member and a rebalance does not wait for it.
    pub(crate) fn idle_while(&mut self, condition: impl Fn() -> bool) {
        self.pool.adopt_running(self.assigned.abandon());
        while condition() {
            self.pacing.stay_on_thread();
            if self.fetch(PollDirective::LEAVE).is_err() {
                break;
            }
            self.assigned.stop_all();
        }
    }

    /// Ends all assignments and returns the client and the pool. Handlers that finish later are not committed.
    fn into_parts(mut self) -> (Box<dyn ConsumerClient>, Pool) {
        self.pool.adopt_running(self.assigned.abandon());
        self.assigned.shared.stats.dropped.add(self.pool.purge());
        (self.client, self.pool)
    }

    /// Commits all offsets soon, because their metadata has changed.
    pub(crate) fn commit_again(&mut self) {
        self.commits.refresh();
        self.commits.not_later_than(Instant::now());
    }

    /// Returns the client's interface for seeks, commits and offset lookups.
    pub(crate) fn control(&self) -> &dyn ConsumerControl {
        &*self.client
    }

    /// Executes a seek and sends the result to its caller. Returns whether it has succeeded.
    pub(crate) fn seek(
        &mut self,
        request: SeekRequest,
        replay: Option<Replay>,
        directive: PollDirective,
    ) -> bool {
        let has_succeeded = seek::execute(&self.assigned, self.control(), request, replay);
        if has_succeeded {
            self.regulate(directive);
            self.commits.not_later_than(Instant::now());
        }
        has_succeeded
    }

    fn dispatch(&mut self) {
        if self.records.is_empty() {
            return;
        }
        let sizes =
            self.records.iter().flat_map(|records| (0..records.len()).map(|index| records.size(index)));
        self.record_size = sizes.max().unwrap_or(1).max(1);
        for (partition, gaps) in
            dispatch::dispatch(&self.assigned, &self.gate.barriers, &mut self.records, &mut self.pool)
        {
            report_gaps(&self.assigned, partition, &gaps, self.log_start(partition));
        }
    }

    /// Applies pending seeks and pauses, and chooses the wait for the next poll.
    fn regulate(&mut self, directive: PollDirective) {
        seek::reposition_client(&self.assigned, &*self.client, &mut self.seek_retry);
        let waits_for_workers = backpressure::update_pauses(
            &self.assigned,
            self.control(),
            &self.limits,
            &self.gate.barriers,
            directive.hold,
        );
        self.pacing.update(waits_for_workers, directive.urgent);
    }

    fn handle_poll_result(&mut self, polled: Result<(), EngineError>) -> Result<(), EngineError> {
        let (group, cluster) = (&self.target.route.group, &self.target.route.cluster.name);
        if let Err(error) = &polled {
            if error.is_assignor_mismatch() {
                self.rejected_at = Some(self.assigned.revision());
                return Ok(());
            }
            self.assigned.shared.stats.poll_errors.increment();
            if matches!(error.kind, FailureKind::Fatal | FailureKind::Fenced) {
                return polled;
            }
        }
        match polled.err().or_else(|| self.assigned.take_error()) {
            Some(error) if self.errors.take(&error, Instant::now()) => {
                warn!(%group, %cluster, error = %escaped(&error),
                    "client reports an error; polling continues");
            }
            Some(_) => self.pacing.back_off(),
            None => self.check_recovery(),
        }
        Ok(())
    }

    /// Ends a streak of errors once the cluster answers a request. Silence is not enough, because a rejected client
    /// reports the error only once.
    fn check_recovery(&mut self) {
        let now = Instant::now();
        if !self.errors.is_quiet(now) || !self.recovery.is_due(now) || self.commits.is_failing() {
            return;
        }
        match self.probe_cluster() {
            Ok(()) => {
                self.recovery.reset(now);
                if let Some((error, count)) = self.errors.end() {
                    let (group, cluster) = (&self.target.route.group, &self.target.route.cluster.name);
                    info!(%group, %cluster, error = %escaped(&error), count, "client has recovered");
                }
            }
            Err(error) => {
                debug!(error = %escaped(&error), "client has not recovered yet");
                self.recovery.fail(Instant::now());
            }
        }
    }

    /// Checks that the topic exists and, after a persistent error, that the client may access the group.
    fn probe_cluster(&self) -> Result<(), EngineError> {
        if self.client.partitions(REQUEST_TIMEOUT)? == 0 {
            let reason = format!("topic {} does not exist on this cluster", self.target.route.topic);
            return Err(EngineError { kind: FailureKind::UnknownTopic, reason });
        }
        match self.errors.present() {
            Some((error, _)) if error.kind.is_lasting() => {
                let any = self.assigned.states().keys().next().copied().unwrap_or(0);
                self.client.committed(&[any], REQUEST_TIMEOUT).map(drop)
            }
            _ => Ok(()),
        }
    }

    fn resolve_start_offsets(&mut self) {
        if self.assigned.unresolved().is_empty() || self.assigned.awaits_cutover() {
            self.start_lookup = None;
            return;
        }
        let revision = self.assigned.revision();
        if self.start_lookup.as_ref().is_none_or(|start_lookup| start_lookup.revision != revision) {
            self.start_lookup = match StartOffsetLookup::start(&self.assigned, &self.lookup_clients) {
                Ok(start_lookup) => Some(start_lookup),
                Err(error) => {
                    let reason = format!("cannot start a thread to look up start offsets: {error}");
                    self.assigned.store_error(Some(EngineError { kind: FailureKind::Other, reason }));
                    None
                }
            };
        }
        while let Some(start_lookup) = &self.start_lookup {
            match start_lookup.query.try_recv() {
                Ok(starts) => {
                    self.assigned.start_late(starts);
                    self.commits.not_later_than(Instant::now());
                }
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => self.start_lookup = None,
            }
        }
    }

    /// Records each partition's log range, and advances idle partitions over offsets that hold no record to handle.
    pub(crate) fn track_logs(&mut self) {
        self.track_logs_at = Instant::now() + LOG_END_INTERVAL;
        if self.assigned.is_topic_recreated() {
            return;
        }
        for assignment in self.assigned.epochs() {
            let partition = assignment.partition;
            if let Some(end) = self.client.known_end(partition) {
                assignment.set_log_end(end);
            }
            let (fetched, log_start) = (self.client.fetch_position(partition), self.log_start(partition));
            // Until a pending seek is done, the client's position is unrelated to the assignment's.
            let is_positioned =
                self.assigned.states().get(&partition).is_some_and(|state| !state.seek && !state.fresh);
            let Some(fetched) = fetched.filter(|_| is_positioned) else { continue };
            let mut progress = assignment.progress();
            let gap = progress.tracker.next()..fetched;
            if !gap.is_empty() && progress.tracker.window_len() == 0 && !progress.tracker.is_stopped() {
                progress.tracker.advance_to(fetched);
                drop(progress);
                report_gaps(&self.assigned, partition, &[gap], log_start);
            }
        }
    }

    fn track_progress(&self) {
        let (is_held, now) = (self.assigned.is_held(), Instant::now());
        let partitions: Vec<i32> = self.assigned.states().keys().copied().collect();
        for partition in partitions {
            let obstacle = self.client.fetch_obstacle(partition);
            if let Some(state) = self.assigned.states().get_mut(&partition) {
                state.obstacle = obstacle;
                state.track_progress(is_held, self.limits.standstill, now);
            }
        }
    }

    /// The last known log start offset. The client forgets it whenever a fetch fails.
    fn log_start(&self, partition: i32) -> i64 {
        let known = self.client.known_start(partition);
        self.assigned.states().get_mut(&partition).map_or(0, |state| {
            state.log_start = known.unwrap_or(state.log_start);
            state.log_start
        })
    }

    /// Returns `true` if the member has handled its partitions up to a migration's cutover offsets, and has not committed them.
    fn is_cutover_commit_due(&mut self) -> bool {
        let offsets = self.target.placement.marks.as_ref();
        let Some(offsets) = offsets.filter(|offsets| !self.assigned.has_committed(offsets)) else {
            return false;
        };
        // The last offsets may be transaction markers, over which no handler advances.
        self.track_logs_at = self.track_logs_at.min(Instant::now() + URGENT_WAIT);
        self.assigned.watch_positions(offsets)
    }

    fn commit_if_due(&mut self, directive: PollDirective) {
        let mut interval = self.limits.commit_interval;
        if directive.urgent {
            let limit = if self.is_cutover_commit_due() { Duration::ZERO } else { URGENT_COMMIT_INTERVAL };
            interval = interval.min(limit);
            // The next commit may have been scheduled with the normal interval.
            self.commits.not_later_than(Instant::now() + interval);
        }
        self.commits.tick(&mut *self.client, &self.assigned, interval);
    }
}
