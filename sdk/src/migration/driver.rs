//! Runs a coordinator: reads the registry, queries the brokers and executes each step.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, watch},
    time::Instant,
};
use zms_core::{
    metadata::{name::TopicName, path},
    migration::{
        Blocker, BrokerAction, Coordinator, FenceKind, NodeState, ObservedState, Phase, Record, Step, Task,
        Warning, Write,
    },
};

use super::{
    MigrationError, MigrationOptions, MigrationProgress, MigrationReport, Migrator, Shared, copy,
    group_timer::Following,
    pause_timer::HoldTimer,
    preflight::{Gate, recheck_java_entries},
    progress::{begins_fence, warnings},
    queries::look_up,
    reader::Reader,
    refusals::action_ended,
    standby::{Standbys, waiting_java_groups},
    target,
    verify::ConsumerObserver,
    wake::Wake,
};
use crate::registry::{
    port::{ChangeListener, RegistryError},
    write::{commit, is_current, written},
};

/// The poll interval while producers wait for the coordinator. Brokers do not push changes.
const WHILE_HELD: Duration = Duration::from_millis(50);
const ELSE: Duration = Duration::from_secs(1);
/// The longest sleep while only a timer is pending.
const LONGEST: Duration = Duration::from_secs(5);
/// The backoff per consecutive write conflict.
const AFTER_REFUSAL: Duration = Duration::from_millis(20);

/// Runs one coordinator task for one topic.
pub(super) struct Driver {
    shared: Arc<Shared>,
    topic: TopicName,
    coordinator: Coordinator,
    progress: watch::Sender<MigrationProgress>,
    wake: Arc<Wake>,
    gate: Option<Gate>,
    /// The permit to pause this topic's producers.
    fence: Option<OwnedSemaphorePermit>,
    holds: HoldTimer,
    following: Following,
    consumers: ConsumerObserver,
    standbys: Standbys,
    /// When a Java group last finished or began waiting for its backlog, and whether it has one.
    java_wait: Option<(Instant, bool)>,
    warnings: Vec<Warning>,
    /// The number of consecutive write conflicts.
    refusals: u32,
}

impl Driver {
    pub(super) fn new(
        shared: Arc<Shared>,
        topic: &TopicName,
        coordinator: Coordinator,
        progress: watch::Sender<MigrationProgress>,
    ) -> Self {
        let wake = Arc::new(Wake::default());
        shared.registry.listen(Arc::downgrade(&wake) as Weak<dyn ChangeListener>);
        Self {
            shared,
            topic: topic.clone(),
            consumers: ConsumerObserver::new(coordinator.permits().source_is_dead),
            coordinator,
            progress,
            wake,
            gate: None,
            fence: None,
            holds: HoldTimer::default(),
            following: Following::default(),
            warnings: Vec::new(),
            standbys: Standbys::default(),
            java_wait: None,
            refusals: 0,
        }
    }

    /// Makes the run start with the preflight checks.
    pub(super) fn gated(self, gate: Gate) -> Self {
        Self { gate: Some(gate), ..self }
    }

    /// Runs the task, then verifies the result unless the task is an abort.
    pub(super) async fn run_verified(mut self, moves: Migrator) -> Result<MigrationReport, MigrationError> {
        let (progress, is_abort) = (self.progress.clone(), self.is_abort());
        let report = self.run().await;
        std::mem::take(&mut self.standbys).leave().await;
        drop(self);
        let report = report?;
        if is_abort { Ok(report) } else { moves.verified(report, &progress).await }
    }

    fn is_abort(&self) -> bool {
        *self.coordinator.task() == Task::Abort
    }

    /// Runs until the task is done or refused.
    async fn run(&mut self) -> Result<MigrationReport, MigrationError> {
        let begun = Instant::now();
        let mut world = self.read().await?;
        let options = self.gate.as_ref().map(|gate| gate.options.clone());
        if let Some(gate) = self.gate.take() {
            let fence = gate.check(&self.shared, &self.topic, &self.coordinator, world).await?;
            if fence == Some(FenceKind::Acl) {
                self.coordinator = self.coordinator.clone().choosing_fence(fence);
            }
            world = self.read().await?;
        } else if world.current().is_some_and(|record| record.value.history_copy().is_some()) {
            self.recheck_target(&world).await?;
        }
        let mut copier = copy::CopyDriver::new(Arc::clone(&self.shared), &self.topic);
        loop {
            let step = self.coordinator.step(self.shared.now(), &world);
            if let Step::Look(facts) = step {
                look_up(&self.shared.clusters, &self.topic, facts, &mut self.coordinator, &mut world).await;
                continue;
            }
            if target::create_for(&step, &self.shared.clusters, &self.topic, &world, options.as_ref()).await?
            {
                world = self.read().await?;
                continue;
            }
            // A refusal is reported as the run's error.
            if !matches!(step, Step::Refused(_)) {
                self.tell(&world, &step, &copier.warnings);
            }
            if matches!(step, Step::Wait(_)) && !self.holds.is_paused() {
                // A new blocker appeared after the permit was granted, so let another topic use it.
                self.fence = None;
            }
            let has_copied = copier.serve(&mut self.coordinator, &world, &step).await;
            match step {
                Step::Wait(_) if has_copied => {}
                Step::Look(_) => {}
                Step::Commit(write) => self.write(&world, write, options.as_ref()).await?,
                Step::Broker { action, record_version } => self.act(action, record_version).await?,
                Step::Wait(obstacles) => self.wait(&world, &obstacles).await,
                Step::Done(ending) => {
                    let report = MigrationReport::new(&self.topic, ending, &world);
                    return Ok(MigrationReport {
                        longest_hold: self.holds.longest(report.rounds),
                        took: begun.elapsed(),
                        followed: self.following.delays(),
                        ..report
                    });
                }
                Step::Refused(obstacles) => return Err(MigrationError::Refused(obstacles)),
            }
            world = self.read().await?;
        }
    }

    /// Reads the registry, retrying for as long as it is unavailable.
    async fn read(&mut self) -> Result<ObservedState, MigrationError> {
        loop {
            let reader = Reader::new(&self.shared.registry, &self.shared.groups, Some(&self.wake));
            match reader.read(&self.topic).await {
                Ok(mut world) => {
                    self.note_fence(world.migration());
                    self.following.see(&world);
                    self.standbys.expire(&world);
                    if is_draining(&world) && self.join_java_groups(&world).await {
                        continue;
                    }
                    if !self.is_abort() {
                        self.consumers.observe(&self.shared, &self.topic, &mut world).await;
                    }
                    return Ok(world);
                }
                Err(error) => self.pass(error).await?,
            }
        }
    }

    /// Sleeps before a retry if the registry is unavailable. Returns any other error.
    async fn pass(&mut self, error: RegistryError) -> Result<(), MigrationError> {
        let RegistryError::Unavailable { .. } = &error else { return Err(error.into()) };
        self.holds.interrupt();
        self.progress.send_modify(|progress| progress.trouble = Some(error.to_string()));
        tokio::time::sleep(ELSE).await;
        Ok(())
    }

    async fn write(
        &mut self,
        world: &ObservedState,
        write: Write,
        options: Option<&MigrationOptions>,
    ) -> Result<(), MigrationError> {
        let after = write.stored_record(&self.topic);
        if after.as_ref().is_some_and(|after| matches!(after.phase, Phase::Fence | Phase::Settle)) {
            if self.join_java_groups(world).await {
                return Ok(());
            }
            self.recheck_target(world).await?;
        }
        if after.is_some_and(|after| begins_fence(world.migration(), &after)) {
            if self.fence.is_none() && !self.may_hold_now().await {
                return Ok(());
            }
            self.holds.start();
        }
        if world.record == NodeState::Missing {
            self.make_parent().await?;
        }
        tracing::info!(topic = %self.topic, write = %write.purpose, "advancing the migration");
        // `write` stays unchanged: after a rejection, the coordinator compares its size with that of its next write.
        let mut complete = write.clone().guarded(&self.topic, world);
        if let Some(options) = options {
            complete = complete.accepting(&self.topic, |risk| options.accepts(risk));
        }
        let result = commit(&*self.shared.registry, complete).await;
        self.coordinator.wrote(written(&result));
        match result {
            Ok(()) => self.refusals = 0,
            Err(error @ RegistryError::Unavailable { .. }) => self.pass(error).await?,
            Err(RegistryError::Invalid { reason }) => self.coordinator.write_rejected(&write, reason),
            Err(error @ (RegistryError::Closed | RegistryError::Denied { .. })) => {
                return Err(error.into());
            }
            Err(error) => {
                tracing::debug!(topic = %self.topic, %error, "migration write conflicted; reading again");
                self.refusals = (self.refusals + 1).min(50);
                tokio::time::sleep(AFTER_REFUSAL * self.refusals).await;
            }
        }
        Ok(())
    }

    /// Returns `true` if `observed` is outdated afterwards.
    async fn join_java_groups(&mut self, world: &ObservedState) -> bool {
        !self.is_abort()
            && !self.coordinator.permits().source_is_dead
            && self.standbys.join(&self.shared.clusters, &self.topic, world).await
    }

    /// Acquires the permit to pause producers. Returns `false` if that took a wait, which outdates the
    /// observed state.
    async fn may_hold_now(&mut self) -> bool {
        let now = Arc::clone(&self.shared.fences).try_acquire_owned().ok();
        let is_now = now.is_some();
        self.fence = match now {
            Some(permit) => Some(permit),
            None => Arc::clone(&self.shared.fences).acquire_owned().await.ok(),
        };
        is_now
    }

    async fn recheck_target(&self, world: &ObservedState) -> Result<(), MigrationError> {
        if self.is_abort() || self.coordinator.permits().source_is_dead {
            return Ok(());
        }
        target::recheck(&self.shared.clusters, &self.topic, world).await?;
        recheck_java_entries(&self.shared, &self.topic, world).await
    }

    /// Times the pause, and releases its permit once producers have resumed.
    fn note_fence(&mut self, record: Option<&Record>) {
        let is_held = record.is_some_and(|record| matches!(record.phase, Phase::Fence | Phase::Cut));
        if !is_held && self.holds.is_paused() {
            self.fence = None;
        }
        self.holds.observe(record.map_or(0, |record| record.round), is_held);
    }

    async fn make_parent(&mut self) -> Result<(), MigrationError> {
        match self.shared.registry.create(path::MIGRATIONS, bytes::Bytes::new()).await {
            Ok(()) | Err(RegistryError::Exists { .. }) => Ok(()),
            Err(error) => self.pass(error).await,
        }
    }

    /// Brokers have no compare-and-set, so the record's version is checked immediately before the request.
    async fn act(&mut self, action: BrokerAction, record_version: Option<i32>) -> Result<(), MigrationError> {
        let shared = Arc::clone(&self.shared);
        let turn = shared.clusters.turn().await;
        let is_unchanged =
            match is_current(&*shared.registry, path::migration(&self.topic), record_version).await {
                Ok(is_unchanged) => is_unchanged,
                Err(error) => return self.pass(error).await,
            };
        if !is_unchanged {
            self.coordinator.acted(&action, Ok(()));
            return Ok(());
        }
        tracing::info!(topic = %self.topic, ?action, "sending a broker request for the migration");
        let outcome = if self.standbys.commit(&action).await {
            Ok(())
        } else {
            turn.act(&self.topic, action.clone()).await
        };
        action_ended(&mut self.coordinator, &action, outcome);
        Ok(())
    }

    async fn wait(&mut self, world: &ObservedState, obstacles: &[Blocker]) {
        let phase = world.current().map(|record| &record.value.phase);
        let poll = match phase {
            Some(Phase::Fence | Phase::Cut | Phase::Settle) => WHILE_HELD,
            _ => ELSE,
        };
        let times: Option<Vec<Duration>> = obstacles.iter().map(time_left).collect();
        let limit = match times.and_then(|times| times.into_iter().max()) {
            Some(left) => left.min(LONGEST),
            None => poll,
        };
        let limit = self.java_poll_interval(world, obstacles).map_or(limit, |interval| interval.min(limit));
        self.wake.wait(limit).await;
    }

    /// A Java group receives nothing until the coordinator switches it. The interval grows while that takes long.
    fn java_poll_interval(&mut self, world: &ObservedState, obstacles: &[Blocker]) -> Option<Duration> {
        waiting_java_groups(world).next().filter(|_| is_draining(world))?;
        let is_behind = obstacles.iter().any(|obstacle| matches!(obstacle, Blocker::GroupBehind { .. }));
        self.java_wait.take_if(|(_, was_behind)| *was_behind != is_behind);
        let (since, _) = self.java_wait.get_or_insert_with(|| (Instant::now(), is_behind));
        Some((since.elapsed() / 30).clamp(WHILE_HELD, ELSE))
    }

    fn tell(&mut self, world: &ObservedState, step: &Step, of_copy: &[Warning]) {
        // Only some steps query the brokers for these, so they are kept for later progress updates.
        if let Some(warnings) = warnings(world, world.migration()) {
            self.warnings = warnings;
        }
        let mut progress = MigrationProgress::new(&self.topic, world, step);
        if let Task::Move(wanted) = self.coordinator.task()
            && progress.phase == Phase::Idle
            && !matches!(step, Step::Done(_))
        {
            progress = progress.before_start(wanted, world);
        }
        progress.warnings = [&self.warnings, of_copy].concat();
        self.progress.send_if_modified(|known| {
            let is_news = *known != progress;
            *known = progress;
            is_news
        });
    }
}

fn is_draining(world: &ObservedState) -> bool {
    world.current().is_some_and(|record| record.value.phase == Phase::Drain)
}

/// Returns the remaining time of a blocker that clears by itself.
fn time_left(obstacle: &Blocker) -> Option<Duration> {
    match obstacle {
        Blocker::TooSoon { left }
        | Blocker::BackOff { left, .. }
        | Blocker::EndsYoung { left, .. }
        | Blocker::RollingBack { left }
        | Blocker::Linger { left } => Some(*left),
        _ => None,
    }
}
