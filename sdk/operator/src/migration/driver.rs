//! Runs a coordinator: reads the registry, queries the brokers and executes each step.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::try_join_all;
use tokio::{
    sync::{OwnedSemaphorePermit, watch},
    time::Instant,
};
use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{
        Blocker, BrokerAction, Coordinator, FenceKind, Mode, NodeState, ObservedState, PartitionRequest,
        Phase, Record, Step, Task, TaskOutcome, Terms, Warning, Write, WriteOp,
    },
    text::escaped,
};
use zms_sdk_client::registry::{
    port::{ChangeListener, RegistryError},
    write::{commit, is_current, written},
};

use super::{
    copy,
    error::MigrationError,
    group_timer::GroupTimer,
    grow::request_partitions,
    hand_over::{Inquiry, is_return, store, upkeep},
    inventory::SCAN_AGE,
    late_java,
    migrator::Migrator,
    open_source,
    options::{MigrationOptions, PreflightScope},
    pause_timer::PauseTimer,
    placeholder_members::{PlaceholderMembers, waiting_java_groups},
    preflight::{DrainCache, PreflightGate, recheck_java_entries},
    presence::{self, Presence, Subject},
    progress::{MigrationProgress, delays, ends_pauses, pauses_producers, warnings},
    queries::{action_ended, look_up},
    reader::{Pause, Reader},
    report::{MigrationOutcome, MigrationReport},
    shared::Shared,
    target,
    verify::ConsumerObserver,
    wake::ChangeSignal,
};

/// The poll interval while producers wait for the coordinator. Brokers do not push changes.
const PAUSED_POLL_INTERVAL: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest sleep while only a timer is pending.
const MAX_SLEEP: Duration = Duration::from_secs(5);
/// The backoff per consecutive write conflict.
const CONFLICT_BACKOFF: Duration = Duration::from_millis(20);

/// Runs one coordinator task for one topic.
pub(super) struct Driver {
    shared: Arc<Shared>,
    topic: TopicName,
    coordinator: Coordinator,
    progress: watch::Sender<MigrationProgress>,
    /// `None` until the checks have passed, so that a refused command does not pose as the coordinator.
    presence: watch::Sender<Option<Presence>>,
    wake: Arc<ChangeSignal>,
    gate: Option<PreflightGate>,
    pause_permit: Option<OwnedSemaphorePermit>,
    pause_timer: PauseTimer,
    /// Set until the first read of a pause.
    new_pause: Option<Box<Pause>>,
    group_timer: GroupTimer,
    consumers: ConsumerObserver,
    placeholders: PlaceholderMembers,
    /// When a Java group last finished or began waiting for its backlog, and whether it has one.
    java_wait: Option<(Instant, bool)>,
    is_open_to_java: bool,
    /// Whether the cutover has happened, and the topic can have Java clients.
    notifies_java: watch::Sender<bool>,
    /// The source and the target, from the cutover on.
    cutover: watch::Sender<Option<(ClusterName, ClusterName)>>,
    /// Has the scan of the preflight checks, if the run has begun with them.
    batch: Option<Arc<DrainCache>>,
    /// When the plain groups were last given their start offsets in `prepare`.
    groups_prepared: Option<Instant>,
    warnings: Vec<Warning>,
    /// The number of consecutive write conflicts.
    conflicts: u32,
    /// The last round of a partition increase that this run has read.
    grow_rounds: u64,
    /// The run has ended before its start, because its precondition no longer held.
    is_outdated: bool,
}

impl Driver {
    pub(super) fn new(
        shared: Arc<Shared>,
        topic: &TopicName,
        coordinator: Coordinator,
        progress: watch::Sender<MigrationProgress>,
    ) -> Self {
        let wake = Arc::new(ChangeSignal::default());
        shared.registry.listen(Arc::downgrade(&wake) as Weak<dyn ChangeListener>);
        Self {
            shared,
            topic: topic.clone(),
            consumers: ConsumerObserver::new(coordinator.permits().source_is_dead),
            coordinator,
            progress,
            presence: watch::Sender::new(None),
            wake,
            gate: None,
            pause_permit: None,
            pause_timer: PauseTimer::default(),
            new_pause: None,
            group_timer: GroupTimer::default(),
            warnings: Vec::new(),
            placeholders: PlaceholderMembers::default(),
            java_wait: None,
            is_open_to_java: false,
            notifies_java: watch::Sender::new(false),
            cutover: watch::Sender::new(None),
            batch: None,
            groups_prepared: None,
            conflicts: 0,
            grow_rounds: 0,
            is_outdated: false,
        }
    }

    /// Makes the run start with the preflight checks.
    pub(super) fn gated(self, gate: Option<PreflightGate>) -> Self {
        Self { batch: gate.as_ref().map(|gate| Arc::clone(&gate.batch)), gate, ..self }
    }

    /// Runs the task, then verifies the result of a migration to another cluster.
    pub(super) async fn run_verified(
        mut self,
        migrator: Migrator,
    ) -> Result<MigrationReport, MigrationError> {
        let progress = self.progress.clone();
        let shared = Arc::clone(&self.shared);
        let topic = self.topic.clone();
        let notices = Box::pin(late_java::keep_notifying(&shared, &topic, self.notifies_java.subscribe()));
        let hand_over = Box::pin(upkeep::after_cutover(&shared, &topic, self.cutover.subscribe()));
        let presence = self.presence.subscribe();
        let presence = Box::pin(presence::keep(&shared.registry, Subject::Migration(&topic), presence));
        let report = tokio::select! {
            biased;
            report = self.run() => report,
            never = presence => match never {},
            never = notices => match never {},
            never = hand_over => match never {},
        };
        let is_growth = self.coordinator.is_growing();
        let has_nothing_to_verify = self.is_abort() || is_growth || self.is_outdated;
        let may_have_java = self.is_open_to_java;
        std::mem::take(&mut self.placeholders).leave().await;
        drop(self);
        let report = report?;
        migrator.unseal_dead_letters(&report.topic).await?;
        let record = migrator.record(&topic).await?;
        let shared = record.as_ref().map_or_else(|| shared.patient(), |it| shared.patient_in(&it.value.mode));
        let inquiry = match record.filter(|_| !has_nothing_to_verify) {
            Some(record) => upkeep::after_end(&shared, &topic, &record.value).await,
            None => Inquiry::new(&shared, &topic),
        };
        // The verification reports a group that this has left without start offsets.
        upkeep::log(&topic, inquiry.update().await);
        // A migration must not wait for the cluster of an earlier growth, which may be dead.
        let may_owe_offsets = is_growth || report.ending == MigrationOutcome::NothingToDo;
        let report =
            if may_owe_offsets { Box::pin(migrator.finish_growth(report, &progress)).await? } else { report };
        if has_nothing_to_verify {
            return Ok(report);
        }
        // The verification names the clients that this does not reach.
        if may_have_java && let Err(error) = Box::pin(late_java::notify(&shared, &topic)).await {
            tracing::debug!(%topic, error = %escaped(&error), "cannot notify late Java clients");
        }
        migrator.verified(report, &progress).await
    }

    fn is_abort(&self) -> bool {
        *self.coordinator.task() == Task::Abort
    }

    /// Runs until the task is done or refused.
    async fn run(&mut self) -> Result<MigrationReport, MigrationError> {
        let begun = Instant::now();
        let mut state = self.read().await?;
        let options = self.gate.as_ref().map(|gate| gate.options.clone());
        if let Some(gate) = self.gate.take() {
            self.coordinator.set_terms(Terms {
                awaits_producers: gate.options.awaits_producers(),
                is_taken_along: gate.options.is_taken_along,
                ..Terms::accepting(|risk| gate.options.accepts(risk))
            });
            let is_failover = gate.options.checks == PreflightScope::Failover;
            let fence = gate.check(&self.shared, &self.topic, &self.coordinator, &mut state).await?;
            if fence == Some(FenceKind::Acl) {
                self.coordinator = self.coordinator.clone().choosing_fence(fence);
            }
            if let Some(options) = &options {
                target::create_broadcast_groups(&self.shared.clusters, &self.topic, &state, options).await?;
                Box::pin(self.store_history_loaders(&state, options)).await?;
            }
            // The checks of a failover are brief, and its first write fails if an entry has changed.
            if !is_failover {
                state = self.read().await?;
            }
        } else if state.migration().is_some_and(|record| record.history_copy.is_some()) {
            self.recheck_target(&state).await?;
        }
        self.presence.send_replace(Some(self.shared.presence.clone()));
        let mut copier = copy::CopyDriver::new(Arc::clone(&self.shared), &self.topic);
        loop {
            let mut step = self.coordinator.step(self.shared.now(), &state);
            if let Step::Look(queries) = step {
                look_up(&self.shared.clusters, &self.topic, queries, &mut self.coordinator, &mut state).await;
                continue;
            }
            let precondition = options.as_ref().and_then(|options| options.precondition);
            let is_start = matches!(step, Step::Commit(_) | Step::Wait(_))
                && !state.migration().is_some_and(Record::is_running);
            if is_start && precondition.is_some_and(|precondition| !precondition.holds(&state)) {
                self.is_outdated = true;
                return Ok(MigrationReport::new(&self.topic, TaskOutcome::NothingToDo, &state));
            }
            if target::create_for(&step, &self.shared.clusters, &self.topic, &state, options.as_ref()).await?
            {
                state = self.read().await?;
                continue;
            }
            open_source::add_address(&self.shared, &state, &mut step).await;
            open_source::publish(&step, &self.presence);
            // A refusal is reported as the run's error.
            if !matches!(step, Step::Refused(_)) {
                self.publish_progress(&state, &step, &copier.warnings);
            }
            if matches!(step, Step::Wait(_)) && !self.pause_timer.is_paused() {
                // A new blocker appeared after the permit was granted, so let another topic use it.
                self.pause_permit = None;
            }
            let has_copied = copier.serve(&mut self.coordinator, &state, &step).await;
            let partitions = self.coordinator.take_partition_request();
            match step {
                Step::Wait(_) if has_copied => {}
                Step::Look(_) => {}
                Step::Commit(write) => self.write(&state, write).await?,
                Step::Broker { action, record_version } => self.act(action, record_version).await?,
                Step::Wait(blockers) => match partitions {
                    Some(request) => self.request_partitions(&request).await?,
                    None if self.skip_dismissed(&state, &blockers).await => {}
                    None => self.wait(&state, &blockers).await,
                },
                Step::Done(ending) => {
                    // The write that ended the pauses may have had an unknown outcome, or another
                    // coordinator.
                    if !state.migration().is_some_and(Record::is_running) {
                        self.close_record_to_services().await;
                    }
                    let mut report = MigrationReport::new(&self.topic, ending, &state);
                    if self.coordinator.is_growing() {
                        // The record describes the last migration again.
                        (report.rounds, report.stragglers, report.skipped) =
                            (self.grow_rounds, 0, Vec::new());
                    }
                    return Ok(MigrationReport {
                        longest_hold: self.pause_timer.longest(report.rounds),
                        took: begun.elapsed(),
                        followed: self.group_timer.delays(),
                        ..report
                    });
                }
                Step::Refused(blockers) => return Err(MigrationError::Refused(blockers)),
            }
            state = self.read().await?;
        }
    }

    /// Reads the registry, retrying for as long as it is unavailable.
    async fn read(&mut self) -> Result<ObservedState, MigrationError> {
        loop {
            let pause = self.new_pause.take();
            let reader = Reader::new(&self.shared.registry, &self.shared.groups, Some(&self.wake))
                .during(pause.as_deref());
            match Box::pin(reader.read_with_ranges(&self.topic)).await {
                Ok((mut state, ranges)) => {
                    self.coordinator.found_acked_ranges(ranges);
                    self.observe_pause(state.migration());
                    self.group_timer.observe(&state);
                    self.is_open_to_java = state.is_open_to_java();
                    let is_after_cutover = state.migration().is_some_and(Record::is_after_cutover);
                    self.notifies_java.send_replace(self.is_open_to_java && is_after_cutover);
                    let ends = state.migration().and_then(|it| it.from.clone().zip(it.to.clone()));
                    self.cutover.send_replace(ends.filter(|_| is_after_cutover));
                    self.placeholders.expire(&state);
                    if Box::pin(self.prepare_plain_groups(&state)).await? {
                        continue;
                    }
                    if is_draining(&state) && self.join_java_groups(&state).await {
                        continue;
                    }
                    if !self.is_abort() {
                        self.consumers.observe(&self.shared, &self.topic, &mut state).await;
                    }
                    return Ok(state);
                }
                Err(error) => self.retry_or_fail(error).await?,
            }
        }
    }

    /// Sleeps before a retry if the registry is unavailable. Returns any other error.
    async fn retry_or_fail(&mut self, error: RegistryError) -> Result<(), MigrationError> {
        let RegistryError::Unavailable { .. } = &error else { return Err(error.into()) };
        self.pause_timer.interrupt();
        self.progress.send_modify(|progress| progress.trouble = Some(error.to_string()));
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    async fn write(&mut self, state: &ObservedState, write: Write) -> Result<(), MigrationError> {
        let after = write.stored_record(&self.topic);
        let is_idle = !state.migration().is_some_and(Record::is_running);
        let after_start = after.clone().filter(|after| is_idle && after.is_running());
        // A round that begins with a readiness check continues in `fence` without these requests.
        let is_new_round = |after: &&Record| {
            state.migration().is_some_and(|before| before.id == after.id && before.round != after.round)
        };
        if let Some(after) = after.as_ref().filter(is_new_round) {
            if !after.mode.is_grow() {
                if self.join_java_groups(state).await {
                    return Ok(());
                }
                self.recheck_target(state).await?;
            }
            self.coordinator.check_begins(self.shared.now().monotonic);
        }
        let ends_pauses = after.as_ref().is_some_and(|after| ends_pauses(state.migration(), after));
        if let Some(after) = after.filter(|after| pauses_producers(state.migration(), after)) {
            // Producers end the pause in the record if this process dies.
            if let Err(error) = self.let_services_write(true).await {
                return self.retry_or_fail(error).await;
            }
            if self.pause_permit.is_none() && !self.acquire_pause_permit().await {
                return Ok(());
            }
            self.pause_timer.start();
            let limit = self.coordinator.pause_begins(&after, self.shared.now().monotonic);
            let acks_due = Instant::now() + limit.min(POLL_INTERVAL);
            *self.shared.clusters.paused_until.lock() = Some(acks_due);
            self.new_pause = Some(Box::new(Pause { acks_due, before: state.clone() }));
        }
        if state.record == NodeState::Missing {
            self.create_parent().await?;
        }
        tracing::info!(topic = %self.topic, write = %write.purpose, "advancing the migration");
        // `write` stays unchanged: after a rejection, the coordinator compares its size with that of its next write.
        let mut complete = write.clone();
        if let Some(started) = after_start {
            match self.cluster_guards(&started).await {
                Ok(guards) => complete.ops.extend(guards),
                Err(error) => return self.retry_or_fail(error).await,
            }
        }
        let result = commit(&*self.shared.registry, complete).await;
        self.coordinator.wrote(written(&result));
        if ends_pauses && result.is_ok() {
            self.close_record_to_services().await;
        }
        match result {
            Ok(()) => self.conflicts = 0,
            Err(error @ RegistryError::Unavailable { .. }) => self.retry_or_fail(error).await?,
            Err(RegistryError::Invalid { reason }) => self.coordinator.write_rejected(&write, reason),
            Err(error @ (RegistryError::Closed | RegistryError::Denied { .. })) => {
                return Err(error.into());
            }
            Err(error) => {
                tracing::debug!(topic = %self.topic, error = %escaped(&error),
                    "migration write conflicted; reading again");
                self.conflicts = (self.conflicts + 1).min(50);
                tokio::time::sleep(CONFLICT_BACKOFF * self.conflicts).await;
            }
        }
        Ok(())
    }

    async fn let_services_write(&self, may_write: bool) -> Result<(), RegistryError> {
        self.shared.registry.let_services_write(&path::migration(&self.topic), may_write).await
    }

    async fn close_record_to_services(&self) {
        if let Err(error) = self.let_services_write(false).await {
            tracing::warn!(topic = %self.topic, error = %escaped(&error),
                "services may still be able to write the migration's record; run `zmsctl secure`");
        }
    }

    /// Returns the checks that keep a migration from starting on a cluster that is being removed.
    async fn cluster_guards(&self, started: &Record) -> Result<Vec<WriteOp>, RegistryError> {
        // A forced migration needs nothing from its source, whose entry may be gone.
        let source = started.from.iter().filter(|_| started.mode != Mode::Forced);
        let guards = source.chain(&started.to).map(|cluster| async move {
            let path = path::cluster(cluster);
            match self.shared.registry.read(&path).await? {
                Some(node) => Ok(WriteOp::Check { path, version: node.version }),
                None => Err(RegistryError::Missing { path }),
            }
        });
        try_join_all(guards).await
    }

    /// Stores the operator's answers before the migration begins, so that whoever resumes it has them.
    async fn store_history_loaders(
        &self,
        state: &ObservedState,
        options: &MigrationOptions,
    ) -> Result<(), MigrationError> {
        let answers = &options.history_loaders;
        let source = state.topic.as_ref().map(|entry| &entry.value.cluster);
        let Some(source) = source.filter(|_| options.copies_history && !answers.is_empty()) else {
            return Ok(());
        };
        let scans = self.batch.as_ref().map_or(&*self.shared.scans, |batch| &batch.groups);
        let shared = &self.shared.patient();
        let scan = scans.get(&shared.clusters, source, SCAN_AGE).await;
        Inquiry::new(shared, &self.topic).searching(source, scan).declare(answers).await
    }

    /// Remembers the plain groups and commits their start offsets, before any producer is paused. Returns
    /// `true` if `state` is outdated afterwards.
    async fn prepare_plain_groups(&mut self, state: &ObservedState) -> Result<bool, MigrationError> {
        let is_due = !self.is_abort()
            && !self.coordinator.permits().source_is_dead
            && self.groups_prepared.is_none_or(|at| at.elapsed() >= SCAN_AGE);
        let record =
            state.migration().filter(|it| is_due && it.phase == Phase::Prepare && it.mode != Mode::Forced);
        let record = record.filter(|it| !it.mode.is_grow());
        let Some((source, target)) = record.and_then(|it| it.from.as_ref().zip(it.to.as_ref())) else {
            return Ok(false);
        };
        let scans = self.batch.as_ref().map_or(&*self.shared.scans, |batch| &batch.groups);
        let shared = &self.shared.patient();
        let mut inquiry = Inquiry::new(shared, &self.topic);
        for cluster in [source].into_iter().chain(is_return(state, target).then_some(target)) {
            inquiry = inquiry.searching(cluster, scans.get(&shared.clusters, cluster, SCAN_AGE).await);
        }
        match inquiry.update().await {
            Ok(()) => self.groups_prepared = Some(Instant::now()),
            Err(MigrationError::Registry(error)) => self.retry_or_fail(error).await?,
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Stops waiting for the registered groups whose records an operator has given up. Returns `true` if there
    /// is a new one.
    async fn skip_dismissed(&mut self, state: &ObservedState, blockers: &[Blocker]) -> bool {
        let awaited = blockers.iter().filter_map(|blocker| match blocker {
            Blocker::GroupBehind { group, .. } | Blocker::BacklogUnchecked { group, .. } => Some(group),
            _ => None,
        });
        let mut awaited: BTreeSet<_> = awaited.collect();
        // A consumer that registers shows that the group is alive, whatever was said of it before.
        awaited.retain(|group| state.members.get(*group).is_none_or(BTreeMap::is_empty));
        awaited.retain(|group| !self.coordinator.permits().skip.contains(group));
        let mut has_skipped = false;
        for group in awaited {
            if store::is_dismissed(&self.shared, &self.topic, group.as_str()).await.unwrap_or(false) {
                self.coordinator.skip_group(group.clone());
                has_skipped = true;
            }
        }
        has_skipped
    }

    /// Returns `true` if `state` is outdated afterwards.
    async fn join_java_groups(&mut self, state: &ObservedState) -> bool {
        !self.is_abort()
            && !self.coordinator.permits().source_is_dead
            && self.placeholders.join(&self.shared.clusters, &self.topic, state).await
    }

    /// Acquires the permit to pause producers. Returns `false` if that took a wait, which outdates the observed state.
    async fn acquire_pause_permit(&mut self) -> bool {
        let now = Arc::clone(&self.shared.pauses).try_acquire_owned().ok();
        let is_now = now.is_some();
        self.pause_permit = match now {
            Some(permit) => Some(permit),
            None => Arc::clone(&self.shared.pauses).acquire_owned().await.ok(),
        };
        is_now
    }

    async fn recheck_target(&self, state: &ObservedState) -> Result<(), MigrationError> {
        if self.is_abort() || self.coordinator.permits().source_is_dead {
            return Ok(());
        }
        target::recheck(&self.shared.clusters, &self.topic, state).await?;
        recheck_java_entries(&self.shared, &self.topic, state).await
    }

    /// Times the pause, and releases its permit once producers have resumed.
    fn observe_pause(&mut self, record: Option<&Record>) {
        let is_held = record.is_some_and(|record| matches!(record.phase, Phase::Fence | Phase::Cut));
        if !is_held && self.pause_timer.is_paused() {
            self.pause_permit = None;
        }
        self.pause_timer.observe(record.map_or(0, Record::attempts), is_held);
        self.grow_rounds =
            record.filter(|record| record.mode.is_grow()).map_or(self.grow_rounds, Record::attempts);
    }

    async fn create_parent(&mut self) -> Result<(), MigrationError> {
        match self.shared.registry.create(path::MIGRATIONS, bytes::Bytes::new()).await {
            Ok(()) | Err(RegistryError::Exists { .. }) => Ok(()),
            Err(error) => self.retry_or_fail(error).await,
        }
    }

    /// Brokers have no compare-and-set, so the record's version is checked immediately before the request.
    async fn act(&mut self, action: BrokerAction, record_version: Option<i32>) -> Result<(), MigrationError> {
        let shared = Arc::clone(&self.shared);
        let mut request = action.clone();
        if let BrokerAction::CommitAsMember { group, offsets, tag, .. } = &mut request {
            match store::plain_group(&shared, &self.topic, group.as_str()).await {
                Ok(None) => {}
                // A registered plain group gets the same start offsets as an unregistered one.
                Ok(Some(plain)) if plain.may_load_history() && offsets.iter().any(|offset| *offset > 0) => {
                    self.coordinator.leave_without_offsets(group.clone());
                    self.coordinator.acted(&action, Ok(()));
                    return Ok(());
                }
                Ok(Some(_)) => *tag = Some(StartTag::of_plain_group()),
                Err(error) => return self.retry_or_fail(error).await,
            }
        }
        let turn = shared.clusters.turn().await;
        let is_unchanged =
            match is_current(&*shared.registry, path::migration(&self.topic), record_version).await {
                Ok(is_unchanged) => is_unchanged,
                Err(error) => return self.retry_or_fail(error).await,
            };
        if !is_unchanged {
            self.coordinator.acted(&action, Ok(()));
            return Ok(());
        }
        tracing::info!(topic = %self.topic, ?action, "sending a broker request for the migration");
        let outcome = if self.placeholders.commit(&request).await {
            Ok(())
        } else {
            turn.act(&self.topic, request).await
        };
        action_ended(&mut self.coordinator, &action, outcome);
        Ok(())
    }

    /// Like [`act`](Self::act), for the request of a partition increase.
    async fn request_partitions(&mut self, request: &PartitionRequest) -> Result<(), MigrationError> {
        let (shared, version) = (Arc::clone(&self.shared), Some(request.record_version));
        let _turn = shared.clusters.turn().await;
        match is_current(&*shared.registry, path::migration(&self.topic), version).await {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(error) => return self.retry_or_fail(error).await,
        }
        tracing::info!(topic = %self.topic, ?request, "requesting partitions");
        let PartitionRequest { cluster, partitions, validate_only, .. } = request;
        let response =
            request_partitions(&shared.clusters, &self.topic, (cluster, *partitions), *validate_only);
        self.coordinator.partitions_answered(request, response.await);
        Ok(())
    }

    async fn wait(&mut self, state: &ObservedState, blockers: &[Blocker]) {
        let phase = state.migration().map(|record| &record.phase);
        let poll = match phase {
            Some(Phase::Fence | Phase::Cut | Phase::Settle) => PAUSED_POLL_INTERVAL,
            _ => POLL_INTERVAL,
        };
        let times: Option<Vec<Duration>> = blockers.iter().map(time_left).collect();
        let limit = match times.and_then(|times| times.into_iter().max()) {
            Some(left) => left.min(MAX_SLEEP),
            None => poll,
        };
        let limit = self.java_poll_interval(state, blockers).map_or(limit, |interval| interval.min(limit));
        let check = self.coordinator.check_ends_in(self.shared.now().monotonic);
        self.wake.wait(check.map_or(limit, |left| left.min(limit))).await;
    }

    /// A Java group receives nothing until the coordinator switches it. The interval grows while that takes long.
    fn java_poll_interval(&mut self, state: &ObservedState, blockers: &[Blocker]) -> Option<Duration> {
        waiting_java_groups(state).next().filter(|_| is_draining(state))?;
        let is_behind = blockers.iter().any(|blocker| matches!(blocker, Blocker::GroupBehind { .. }));
        self.java_wait.take_if(|(_, was_behind)| *was_behind != is_behind);
        let (since, _) = self.java_wait.get_or_insert_with(|| (Instant::now(), is_behind));
        Some((since.elapsed() / 30).clamp(PAUSED_POLL_INTERVAL, POLL_INTERVAL))
    }

    fn publish_progress(&mut self, state: &ObservedState, step: &Step, of_copy: &[Warning]) {
        // Only some steps query the brokers for these, so they are kept for later progress updates.
        if let Some(warnings) = warnings(state, state.migration()) {
            self.warnings = warnings;
        }
        let mut progress = MigrationProgress::new(&self.topic, state, step);
        if let Task::Move(request) = self.coordinator.task()
            && progress.phase == Phase::Idle
            && !matches!(step, Step::Done(_))
        {
            progress = progress.before_start(request, state);
        }
        if self.coordinator.is_growing() && progress.phase == Phase::Idle {
            let idle = MigrationProgress::of(&self.topic, None);
            progress = MigrationProgress { mode: Mode::Grow, waits_for: progress.waits_for, ..idle };
        }
        progress.warnings = [&self.warnings, of_copy].concat();
        progress.warnings.extend(delays(state.migration()));
        self.progress.send_if_modified(|known| {
            let has_changed = *known != progress;
            *known = progress;
            has_changed
        });
    }
}

fn is_draining(state: &ObservedState) -> bool {
    state.migration().is_some_and(|record| record.phase == Phase::Drain)
}

/// Returns the remaining time of a blocker that clears by itself.
fn time_left(blocker: &Blocker) -> Option<Duration> {
    match blocker {
        Blocker::TooSoon { left }
        | Blocker::BackOff { left, .. }
        | Blocker::WatchingWrites { left, .. }
        | Blocker::EndsYoung { left, .. }
        | Blocker::RollingBack { left }
        | Blocker::Linger { left } => Some(*left),
        _ => None,
    }
}
