//! Recovery from a step that cannot succeed: paused producers are released first, then the coordinator stops.
//!
//! In `fence` the round ends. In `cut` the source may be closed already, so the attempt is rolled back:
//!
//! 1. The record is marked. From then on no coordinator sends a request that closes the source.
//! 2. The coordinator waits for requests in flight, and reopens the source if it is closed.
//! 3. The phase returns to `prepare`, which releases producers onto the source.
//! 4. The mark is removed once every earlier request has expired and the source is still open.
//!
//! If step 2 fails, producers are released onto the target through `settle`, where the cutover offsets are read later.
//! If step 4 cannot confirm that the source is open, the mark and the saved fence stay in the record, even after an abort.

use std::time::Duration;

use super::{
    Blocker, BrokerAction, Safeguard, SafetyOverrides, Step, Task, WriteState,
    context::{Decision, StepContext, wait},
    memory::Memory,
    refusal::{Overrides, Refusal, Remedy, StoppedMigration},
    without,
};
use crate::{
    metadata::name::ClusterName,
    migration::{Phase, Record, Rollback, Versioned},
};

/// The time that a configuration change normally needs to reach all leaders.
const PROPAGATION: Duration = Duration::from_secs(2);

/// The failures that one coordinator has seen.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Recovery {
    refusals: Vec<Refusal>,
    /// The round that this coordinator gave up, and the refusals that caused it.
    cause: Option<(u64, Vec<Refusal>)>,
    attempt: Option<Attempt>,
    /// The round in which the source could not be reopened, and the time since which producers wait for the history copy.
    final_copy: Option<(u64, Duration)>,
}

/// Progress in `cut` or in a rollback. It is valid for one version of the record.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Attempt {
    version: i32,
    since: Duration,
    /// Clusters that have acknowledged a request to open the topic, with the time of the next step after that.
    opened: Vec<(ClusterName, Option<Duration>)>,
    /// Every request to close the source had expired before those in `opened` were sent.
    closes_expired: bool,
    /// Reopening the source is overdue. It is not requested again while the release onto the target advances.
    is_releasing: bool,
}

impl Recovery {
    pub(super) fn add(&mut self, refusal: Refusal) {
        match self.refusals.iter_mut().find(|known| known.is_same_request(&refusal)) {
            Some(known) => *known = refusal,
            None => self.refusals.push(refusal),
        }
    }

    pub(super) fn refusal_of(&self, action: &BrokerAction) -> Option<&String> {
        self.refusals.iter().find_map(|refusal| refusal.reason_for(action))
    }

    /// Returns the refusals that a step waits for.
    pub(super) fn blocking(&self, step: &Step) -> Vec<Refusal> {
        let Step::Wait(blockers) = step else { return Vec::new() };
        let mut found = Vec::new();
        for refusal in &self.refusals {
            found.extend(blockers.iter().filter_map(|blocker| refusal.blocking(blocker)));
        }
        found.dedup();
        found
    }

    pub(super) fn action_succeeded(&mut self, action: &BrokerAction) {
        if let (BrokerAction::Open { cluster, .. }, Some(attempt)) = (action, &mut self.attempt)
            && attempt.opened.iter().all(|(opened, _)| opened != cluster)
        {
            attempt.opened.push((cluster.clone(), None));
        }
    }

    fn attempt_since(&self) -> Option<Duration> {
        self.attempt.as_ref().map(|attempt| attempt.since)
    }

    /// The start of the timeout that began last.
    #[cfg(all(test, not(loom)))]
    pub(super) fn timeout_since(&self) -> Option<Duration> {
        self.attempt_since().max(self.final_copy.map(|(_, since)| since))
    }

    fn final_copy_for(&mut self, round: u64, now: Duration) -> Duration {
        self.final_copy.take_if(|(known, _)| *known != round);
        now.saturating_sub(self.final_copy.get_or_insert((round, now)).1)
    }

    /// Discards the acknowledgements that a delayed request to close the source may have overtaken.
    fn expire_closes(&mut self) {
        if let Some(attempt) = self.attempt.as_mut().filter(|attempt| !attempt.closes_expired) {
            attempt.opened.clear();
            attempt.closes_expired = true;
        }
    }

    fn set_releasing(&mut self, is_releasing: bool) {
        if let Some(attempt) = &mut self.attempt {
            attempt.is_releasing = is_releasing;
        }
    }

    fn observe(&mut self, record: &Versioned<Record>, now: Duration) {
        self.attempt.take_if(|attempt| attempt.version != record.version);
        self.final_copy.take_if(|_| record.value.phase != Phase::Cut);
        if record.value.phase == Phase::Cut || record.value.rollback().is_some() {
            self.attempt.get_or_insert(Attempt {
                version: record.version,
                since: now,
                opened: Vec::new(),
                closes_expired: false,
                is_releasing: false,
            });
        }
    }

    fn opened_for(&mut self, cluster: &ClusterName, now: Duration) -> Option<Duration> {
        let (_, since) = self.attempt.as_mut()?.opened.iter_mut().find(|(opened, _)| opened == cluster)?;
        Some(now.saturating_sub(*since.get_or_insert(now)))
    }
}

impl StepContext<'_> {
    /// Takes the next step of the migration, or a step that recovers from its failure.
    pub(super) fn step_or_recover(&self, task: &Task, memory: &mut Memory) -> Decision {
        let record = self.migration();
        if record.mode.is_grow() && record.phase == Phase::Cut {
            // No source is closed, and the partitions cannot be rolled back.
            return self.grow(task, memory);
        }
        memory.recovery.observe(self.record, self.now.monotonic);
        let rollback = record.rollback();
        if record.phase == Phase::Cut {
            // An attempt that is rolled back counts for the backoff.
            memory.attempt_started(&self.round(), self.now.monotonic);
        }
        let needs_rollback = record.phase == Phase::Cut || rollback.is_some();
        if *task == Task::Abort && needs_rollback && rollback != Some(Rollback::Abort) {
            if record.phase == Phase::Cut && self.has_opened_target()? {
                return Ok(self.too_late());
            }
            return self.begin_rollback(Rollback::Abort);
        }
        let cause = memory.recovery.cause.as_ref();
        let step = if rollback.is_some() && (!self.is_forced() || cause.is_some()) {
            self.roll_back(task, memory)
        } else if let Some((round, refusals)) = cause
            && record.phase.is_before_the_flip()
            && (record.phase == Phase::Prepare || record.round > *round)
        {
            return Ok(self.stop(task, refusals.clone()));
        } else {
            return self.advance(task, memory);
        };
        let step = self.fit(step.unwrap_or_else(|early| early));
        Ok(step.unwrap_or_else(|refusal| self.stop(task, vec![*refusal])))
    }

    fn advance(&self, task: &Task, memory: &mut Memory) -> Decision {
        let (refusals, step) = match self.fit(self.step(task, memory).unwrap_or_else(|early| early)) {
            Ok(step) => (memory.recovery.blocking(&step), step),
            Err(refusal) => (vec![*refusal], Step::Wait(Vec::new())),
        };
        let record = self.migration();
        if refusals.is_empty() || without(Safeguard::StopOnRefusal) {
            let is_overdue = record.phase == Phase::Cut
                && !self.is_forced()
                && is_failing(&step)
                && self.elapsed(memory) >= self.hold_limit()
                && !without(Safeguard::CutTimeout);
            return if is_overdue { self.leave_cut(&step) } else { Ok(step) };
        }
        let is_paused = matches!(record.phase, Phase::Fence | Phase::Cut) || record.rollback().is_some();
        if !is_paused || without(Safeguard::ReleaseOnRefusal) {
            return Ok(self.stop(task, refusals));
        }
        memory.recovery.cause = Some((record.round, refusals));
        match record.phase {
            _ if record.rollback().is_some() => self.roll_back(task, memory),
            Phase::Fence => Ok(self.end_round()),
            _ => self.leave_cut(&step),
        }
    }

    fn leave_cut(&self, failed: &Step) -> Decision {
        // The source is confirmed closed and the target is open, so strict order holds without the end offsets.
        let lacks_only_ends = matches!(failed, Step::Wait(blockers) if matches!(
            &blockers[..],
            [Blocker::NoAnswer { fact: super::BrokerQuery::Ends { .. }, .. }]
        ));
        if lacks_only_ends
            && self.may_release_to_target()
            && matches!(self.state.writes(self.from), Ok(WriteState::Closed))
            && self.has_opened_target()?
        {
            return self.release_to_target(self.migration().clone());
        }
        self.begin_rollback(Rollback::ToPrepare)
    }

    pub(super) fn begin_rollback(&self, rollback: Rollback) -> Decision {
        if without(Safeguard::RollbackMark)
            && matches!(self.state.writes(self.from)?, WriteState::Open { .. })
        {
            return Ok(self.end_round());
        }
        let record = self.migration().clone().with_rollback(Some(rollback));
        Ok(self.commit(self.purpose("roll the cutover back"), record, Vec::new()))
    }

    fn roll_back(&self, task: &Task, memory: &mut Memory) -> Decision {
        if self.migration().phase == Phase::Prepare {
            return self.finish_rollback(task, memory);
        }
        self.await_requests(self.propagation(), memory)?;
        let failed = match self.reopen_source(memory) {
            Ok(()) => return Ok(self.end_round()),
            Err(step) => step,
        };
        let mut refusals = memory.recovery.blocking(&failed);
        let is_releasing = memory.recovery.attempt.as_ref().is_some_and(|attempt| attempt.is_releasing);
        let is_overdue = (is_releasing || matches!(failed, Step::Wait(_)))
            && is_failing(&failed)
            && (self.elapsed(memory) >= self.hold_limit() / 2
                || self.migration().history_copy.is_some_and(|copy| copy.is_abandoned));
        if refusals.is_empty() && !is_overdue {
            return Ok(failed);
        }
        if *task != Task::Abort && self.may_release_to_target() {
            let target = self.ensure_open(self.to, self.migration().was_closed, memory);
            memory.recovery.set_releasing(is_overdue && matches!(target, Ok(()) | Err(Step::Look(_))));
            match target {
                Ok(()) if self.migration().is_copying() => {
                    let waited = memory.recovery.final_copy_for(self.migration().round, self.now.monotonic);
                    let is_overdue = waited >= self.hold_limit() && !without(Safeguard::FinalCopyTimeout);
                    if let Some(step) = self.finish_copy_unfenced(is_overdue, memory) {
                        if is_overdue && is_failing(&step) {
                            memory.recovery.set_releasing(false);
                        }
                        return Ok(step);
                    }
                }
                Ok(()) => return self.release_to_target(self.migration().clone().downgraded()),
                Err(step) => match memory.recovery.blocking(&step) {
                    more if more.is_empty() || refusals.is_empty() => return Ok(step),
                    more => refusals.extend(more),
                },
            }
        }
        Ok(if refusals.is_empty() { failed } else { self.stop(task, refusals) })
    }

    /// Producers use the source again. A delayed request of another coordinator could still close it.
    fn finish_rollback(&self, task: &Task, memory: &mut Memory) -> Decision {
        let unreadable = match self.state.writes(self.from) {
            Err(look @ Step::Look(_)) => return Err(look),
            Ok(WriteState::Closed | WriteState::Changing) if self.may_have_closed_source() => {
                let step = self.open(self.from, memory);
                let refusals = memory.recovery.blocking(&step);
                return Ok(if refusals.is_empty() { step } else { self.stop(task, refusals) });
            }
            writes => writes.err().filter(|_| self.may_have_closed_source()),
        };
        self.await_requests(BrokerAction::LIMIT.min(self.settings.rest), memory)?;
        memory.recovery.expire_closes();
        // Strict mode cannot continue with a target that it opened before the source was closed.
        let aborts = self.migration().rollback() == Some(Rollback::Abort) || self.may_have_opened()?;
        let mut record = self.migration().clone();
        if let Some(unreadable) = unreadable
            && memory.recovery.opened_for(self.from, self.now.monotonic).is_none()
        {
            match self.open(self.from, memory) {
                Step::Wait(_) if aborts => {}
                failed @ Step::Wait(_) => return Ok(self.await_source(task, [unreadable, failed], memory)),
                request => return Ok(request),
            }
        } else {
            record = record.with_rollback(None);
            record.forget_fence(self.from);
        }
        if let Some(plan) = &mut record.fence_plan {
            // The next attempt validates the fence again before it pauses producers.
            (plan.chosen, plan.is_saved) = (None, false);
        }
        if aborts {
            let cause = memory.recovery.cause.clone();
            memory.conflict = cause.map(|(_, refusals)| {
                Blocker::Stopped(Box::new(StoppedMigration::before_start(self.topic, refusals)))
            });
            let record = Versioned::new(record, self.record.version);
            return StepContext { record: &record, ..*self }.abort();
        }
        Ok(self.commit(self.purpose("end the rollback"), record, Vec::new()))
    }

    /// The source could be neither read nor reopened. Retries unless both were refused, or a refusal caused the rollback.
    fn await_source(&self, task: &Task, [read, open]: [Step; 2], memory: &Memory) -> Step {
        let recovery = &memory.recovery;
        let (of_read, of_open) = (recovery.blocking(&read), recovery.blocking(&open));
        let mut refusals = match &recovery.cause {
            Some((_, refusals)) => refusals.clone(),
            None if of_read.is_empty() => return read,
            None if of_open.is_empty() => return open,
            None => Vec::new(),
        };
        for refusal in of_read.into_iter().chain(of_open) {
            if !refusals.contains(&refusal) {
                refusals.push(refusal);
            }
        }
        let stopped = self.stopped(task, refusals).with_unconfirmed_source(self.from);
        Step::Refused(vec![Blocker::Stopped(Box::new(stopped))])
    }

    fn await_requests(&self, duration: Duration, memory: &Memory) -> Decision<()> {
        let left = duration.saturating_sub(self.elapsed(memory));
        if left.is_zero() || !self.may_have_closed_source() {
            return Ok(());
        }
        Err(wait(Blocker::RollingBack { left }))
    }

    fn reopen_source(&self, memory: &mut Memory) -> Decision<()> {
        if !self.may_have_closed_source() || without(Safeguard::ReopenSource) {
            return Ok(());
        }
        self.ensure_open(self.from, true, memory)
    }

    /// Succeeds once the cluster accepts writes. If its settings may not be read, an acknowledged request counts.
    fn ensure_open(&self, cluster: &ClusterName, may_be_closed: bool, memory: &mut Memory) -> Decision<()> {
        let opened_for = memory.recovery.opened_for(cluster, self.now.monotonic);
        match (self.state.writes(cluster), opened_for) {
            (Ok(WriteState::Open { .. }), _) => Ok(()),
            (Err(step), _) if memory.recovery.blocking(&step).is_empty() => Err(step),
            (Err(_), _) if !may_be_closed => Ok(()),
            (_, None) => Err(self.open(cluster, memory)),
            (Ok(_), Some(_)) => Err(wait(Blocker::NotYet { cluster: cluster.clone(), wanted: "open" })),
            (Err(_), Some(elapsed)) => match self.propagation().saturating_sub(elapsed) {
                Duration::ZERO => Ok(()),
                left => Err(wait(Blocker::RollingBack { left })),
            },
        }
    }

    /// Every coordinator saves the source's settings in the record before it closes the source.
    fn may_have_closed_source(&self) -> bool {
        self.migration().topic.previous_limits.contains_key(self.from)
    }

    fn has_opened_target(&self) -> Decision<bool> {
        match self.migration().was_closed.then(|| self.state.writes(self.to)) {
            Some(Err(look @ Step::Look(_))) => Err(look),
            writes => Ok(matches!(writes, Some(Ok(WriteState::Open { .. })))),
        }
    }

    fn may_release_to_target(&self) -> bool {
        let cluster = self.state.topic.as_ref().map(|node| &node.value.cluster);
        [Some(self.from), Some(self.to)].contains(&cluster) && !without(Safeguard::ReleaseToTarget)
    }

    fn release_to_target(&self, record: Record) -> Decision {
        let topic_version = self.topic_node()?.version + 1;
        let record =
            Record { phase: Phase::Settle, topic_version, ..self.as_opened(record.with_rollback(None)) };
        Ok(self.commit(self.purpose("release producers onto the target"), record, vec![self.set_topic()?]))
    }

    fn stop(&self, task: &Task, refusals: Vec<Refusal>) -> Step {
        Step::Refused(vec![Blocker::Stopped(Box::new(self.stopped(task, refusals)))])
    }

    fn stopped(&self, task: &Task, refusals: Vec<Refusal>) -> StoppedMigration {
        let current = match task {
            Task::Abort => Remedy::Abort,
            Task::Move(_) | Task::Resume => Remedy::Resume(Overrides {
                safety: SafetyOverrides {
                    // It has no effect before the cutover, so it is not recommended there.
                    accept_stragglers: self.overrides.accept_stragglers
                        && !self.migration().phase.is_before_the_flip(),
                    ..self.overrides.clone()
                },
                without_offsets: self.without_offsets.to_vec(),
            }),
        };
        StoppedMigration::new(self.topic, refusals, self.migration(), current)
    }

    fn too_late(&self) -> Step {
        Step::Refused(vec![Blocker::TooLate { phase: self.migration().phase.to_string() }])
    }

    fn elapsed(&self, memory: &Memory) -> Duration {
        memory
            .recovery
            .attempt_since()
            .map_or(Duration::ZERO, |since| self.now.monotonic.saturating_sub(since))
    }

    /// `CoordinatorConfig::rest` is the upper bound for any broker request.
    fn propagation(&self) -> Duration {
        PROPAGATION.min(self.hold_limit() / 2).min(self.settings.rest)
    }
}

/// Whether a step repeats or waits for something that has no deadline of its own.
fn is_failing(step: &Step) -> bool {
    match step {
        Step::Broker { .. } => true,
        Step::Wait(blockers) => blockers.iter().any(|blocker| {
            super::pause_producers::aborts_attempt(blocker)
                || matches!(
                    blocker,
                    Blocker::Failed { .. }
                        | Blocker::NotYet { .. }
                        | Blocker::UnknownWriter { .. }
                        | Blocker::Copying { .. }
                        | Blocker::CopyInterrupted { .. }
                )
        }),
        _ => false,
    }
}
