//! The coordinator, which decides each step of a migration.
//!
//! | phase | file |
//! |---|---|
//! | `idle` to `init` | `begin.rs` |
//! | `init` | `init.rs` |
//! | `prepare` | `prepare.rs`, `copy/` |
//! | `fence`, `cut`, `settle` | `pause_producers.rs` |
//! | `drain` | `drain.rs`, `java_groups.rs` |
//! | `closing` | `finish.rs`, `final_offsets.rs` |
//!
//! `broker_fence.rs` closes a cluster for writes, in `cut`, `drain` or `closing`. `recovery.rs` wraps every
//! step and releases paused producers if it cannot succeed.

mod access;
mod batches;
mod begin;
mod blocker;
mod broker_fence;
mod broker_fence_choice;
mod context;
mod copy;
mod dead_source;
mod drain;
mod final_offsets;
mod finish;
mod group_offsets;
mod init;
mod java_groups;
mod memory;
mod observed;
mod pause_producers;
mod prepare;
mod recovery;
mod refusal;
mod safeguard;
mod step;
mod unread;

pub use self::blocker::{Blocker, Warning};
pub use self::broker_fence_choice::{FenceQuery, FenceResponse};
pub use self::observed::{
    BrokerQuery, BrokerResponse, Client, Commit, GroupMembers, NodeState, ObservedState, PartitionEnds,
    TopicFacts, WriteState,
};
pub use access::{Acl, AclGrant, AclOperation, TopicAccess};
pub use java_groups::ReplicationQuery;
pub use refusal::{Refusal, StoppedMigration};
pub use step::{
    BrokerAction, CoordinatorConfig, MigrationPlan, MigrationRequest, Now, SafetyOverrides, Step, Task,
    TaskOutcome,
};

#[cfg(all(test, not(loom)))]
pub(crate) use self::safeguard::take_away;
pub(crate) use self::safeguard::{Safeguard, without};
#[cfg(all(test, not(loom)))]
pub(crate) use refusal::{Overrides, Remedy};

use self::{
    batches::WriteLimit,
    begin::Beginning,
    context::{Decision, StepContext},
    memory::Memory,
};
use super::{PastOutcome, Phase, Record, Versioned, Write, Written};
use crate::metadata::{
    name::{GroupName, TopicName},
    path,
};

/// Decides the next step of a migration from the observed state.
///
/// All durable state is in the registry. A coordinator may be killed at any time and another one resumes the
/// migration. Several can run concurrently.
///
/// The driver runs this loop:
///
/// 1. Read an [`ObservedState`], in the order documented there.
/// 2. Call [`step`](Self::step). On [`Step::Look`], query the brokers, add the responses to the same state,
///    and call it again.
/// 3. Execute the step. Report a write with [`wrote`](Self::wrote) and a broker action with
///    [`acted`](Self::acted). Also report a permanent failure with [`refused`](Self::refused) or
///    [`write_rejected`](Self::write_rejected).
/// 4. Stop after [`Step::Done`] or [`Step::Refused`]. Otherwise repeat from 1.
///
/// [`survey`](Self::survey) evaluates the same conditions as a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Coordinator {
    topic: TopicName,
    task: Task,
    permits: SafetyOverrides,
    settings: CoordinatorConfig,
    copy: copy::CopySettings,
    memory: Memory,
    without_offsets: Vec<GroupName>,
    write_limit: WriteLimit,
    time_offsets: unread::TimeOffsets,
}

impl Coordinator {
    /// Creates a coordinator for `topic`.
    pub fn new(topic: TopicName, task: Task, settings: CoordinatorConfig) -> Self {
        Self {
            topic,
            task,
            permits: SafetyOverrides::default(),
            settings,
            copy: copy::CopySettings::default(),
            memory: Memory::default(),
            without_offsets: Vec::new(),
            write_limit: WriteLimit::default(),
            time_offsets: unread::TimeOffsets::new(),
        }
    }

    /// Sets the operator's overrides. To apply them to a running migration, start another coordinator with
    /// [`Task::Resume`].
    #[must_use]
    pub fn with(mut self, permits: SafetyOverrides) -> Self {
        self.permits = permits;
        self
    }

    /// Lets these groups switch to the target without committing or checking their start offsets there.
    #[must_use]
    pub fn without_offsets(mut self, groups: Vec<GroupName>) -> Self {
        self.without_offsets = groups;
        self
    }

    /// Returns the coordinator's task.
    pub fn task(&self) -> &Task {
        &self.task
    }

    /// Returns the operator's overrides.
    pub fn permits(&self) -> &SafetyOverrides {
        &self.permits
    }

    /// Returns the next step. `now` must not go backwards between calls.
    pub fn step(&mut self, now: Now, world: &ObservedState) -> Step {
        let step = self.decide(now, world);
        self.memory.fence_inputs.step_ended(&step);
        step
    }

    fn decide(&mut self, now: Now, world: &ObservedState) -> Step {
        if let Some(reason) = world.unreadable.get(&path::migration(&self.topic)) {
            let path = path::migration(&self.topic);
            return context::wait(Blocker::Unreadable { path, reason: reason.clone() });
        }
        match world.current().filter(|record| record.value.is_running()) {
            None => self.while_idle(now, world),
            Some(record) => self.while_running(now, world, record),
        }
    }

    /// Returns the dry run of a [`Task::Move`]. `now` is as in [`step`](Self::step).
    pub fn survey(&self, now: Now, world: &ObservedState) -> MigrationPlan {
        let Task::Move(wanted) = &self.task else { return MigrationPlan::default() };
        let running = world.current().filter(|record| record.value.is_running());
        if let Some(record) = running {
            return MigrationPlan { refusals: vec![another_move(&record.value)], ..MigrationPlan::default() };
        }
        self.beginning(wanted, now, world, std::time::Duration::ZERO).survey()
    }

    /// Reports the outcome of a [`Step::Commit`].
    pub fn wrote(&mut self, outcome: Written) {
        self.memory.copy.write_ended(outcome);
        self.memory.write_ended();
    }

    /// Reports the outcome of a [`Step::Broker`]. Report an action that was skipped because the record had
    /// changed as `Ok`; the next observed state shows that it had no effect.
    pub fn acted(&mut self, action: &BrokerAction, outcome: Result<(), String>) {
        self.memory.action_ended(action, outcome);
    }

    /// Reports that a failed query or action would fail again. If the migration needs it, the coordinator releases paused
    /// producers and then stops with [`Blocker::Stopped`]. Other failures are retried.
    pub fn refused(&mut self, refusal: Refusal) {
        self.memory.recovery.add(refusal);
    }

    /// Reports that the registry does not accept a write of this size. The coordinator continues with smaller writes, and
    /// treats one that cannot be split as [`refused`](Self::refused).
    pub fn write_rejected(&mut self, write: &Write, reason: String) {
        self.write_limit.reject(write, reason);
    }

    /// Splits every write that can be split.
    #[cfg(all(test, not(loom)))]
    pub(crate) fn with_smallest_batches(mut self) -> Self {
        self.write_limit.batch = 0;
        self
    }

    /// The start of the current timeout in `cut`.
    #[cfg(all(test, not(loom)))]
    pub(crate) fn cut_since(&self) -> Option<std::time::Duration> {
        self.memory.recovery.timeout_since()
    }

    /// Returns since when the final offsets have been unchanged.
    #[cfg(all(test, not(loom)))]
    pub(crate) fn final_end_since(&self) -> Option<std::time::Duration> {
        self.memory.final_end_since()
    }

    fn beginning<'a>(
        &'a self,
        wanted: &'a MigrationRequest,
        now: Now,
        world: &'a ObservedState,
        rested: std::time::Duration,
    ) -> Beginning<'a> {
        Beginning {
            copy: self.copy,
            topic: &self.topic,
            settings: &self.settings,
            now,
            world,
            wanted,
            rested,
        }
    }

    fn while_idle(&mut self, now: Now, world: &ObservedState) -> Step {
        if let Some(ending) = self.ending(world) {
            let source = world.current().and_then(|record| record.value.unconfirmed_source());
            return match (ending, source.cloned()) {
                (TaskOutcome::Aborted { conflict, .. }, Some(cluster)) => Step::Refused(
                    conflict.into_iter().chain([Blocker::SourceUnconfirmed { cluster }]).collect(),
                ),
                (ending, _) => Step::Done(ending),
            };
        }
        let Task::Move(wanted) = &self.task else { return Step::Done(TaskOutcome::NothingToDo) };
        let rested = self.memory.rested(now.monotonic);
        let mut memory = std::mem::take(&mut self.memory);
        let step = self.beginning(wanted, now, world, rested).step(&mut memory);
        self.memory = memory;
        let refusals = match step.unwrap_or_else(|early| early) {
            Step::Commit(write) => match self.write_limit.trim(&self.topic, write) {
                Ok(step) => return step,
                Err(refusal) => vec![*refusal],
            },
            step => match self.memory.recovery.blocking(&step) {
                refusals if refusals.is_empty() => return step,
                refusals => refusals,
            },
        };
        Step::Refused(vec![Blocker::Stopped(Box::new(StoppedMigration::before_start(&self.topic, refusals)))])
    }

    /// Returns the outcome of this coordinator's migration if it has ended.
    fn ending(&self, world: &ObservedState) -> Option<TaskOutcome> {
        let record = world.migration()?;
        let wanted = match &self.task {
            Task::Move(wanted) => Some(wanted.id.as_str()),
            Task::Resume | Task::Abort => self.memory.id.as_deref(),
        };
        let past = record.past.iter().find(|past| Some(past.id.as_str()) == wanted)?;
        let id = past.id.clone();
        match past.outcome {
            PastOutcome::Aborted => Some(TaskOutcome::Aborted { id, conflict: self.memory.conflict.clone() }),
            PastOutcome::Moved => {
                let to = record.to.clone().filter(|_| record.id == id);
                let history = world.history.content();
                let past = history.and_then(|history| history.value.moves.iter().find(|past| past.id == id));
                let to = to.or_else(|| past.map(|past| past.to.clone()))?;
                Some(TaskOutcome::Moved { id, to })
            }
        }
    }

    fn while_running(&mut self, now: Now, world: &ObservedState, record: &Versioned<Record>) -> Step {
        let migration = &record.value;
        if let Phase::Unknown(what) = &migration.phase {
            return Step::Refused(vec![Blocker::NotUnderstood { what: what.clone() }]);
        }
        if let Some(refusal) = self.is_about_another(migration) {
            return Step::Refused(vec![refusal]);
        }
        let (Some(from), Some(to)) = (&migration.from, &migration.to) else {
            let phase = migration.phase.to_string();
            return Step::Refused(vec![Blocker::Incomplete { phase, what: "the source or the target" }]);
        };
        let unreadable = self.unreadable_parts(world);
        if !unreadable.is_empty() {
            return Step::Wait(unreadable);
        }
        self.memory.begin(&migration.id);
        let mut memory = std::mem::take(&mut self.memory);
        let context = StepContext {
            copy: self.copy,
            topic: &self.topic,
            settings: &self.settings,
            permits: &self.permits,
            without_offsets: &self.without_offsets,
            write_limit: &self.write_limit,
            time_offsets: &self.time_offsets,
            now,
            world,
            record,
            from,
            to,
        };
        let step = context.step_or_recover(&self.task, &mut memory);
        self.memory = memory;
        step.unwrap_or_else(|early| early)
    }

    /// Returns the unreadable children of the record, which must not be mistaken for absent ones.
    fn unreadable_parts(&self, world: &ObservedState) -> Vec<Blocker> {
        let below = format!("{}/", path::migration(&self.topic));
        let nodes = world.unreadable_nodes().into_iter();
        nodes
            .filter(|node| matches!(node, Blocker::Unreadable { path, .. } if path.starts_with(&below)))
            .collect()
    }

    fn is_about_another(&self, record: &Record) -> Option<Blocker> {
        match &self.task {
            Task::Move(wanted) => (wanted.id.as_str() != record.id).then(|| another_move(record)),
            Task::Resume | Task::Abort => {
                let own = self.memory.id.as_ref();
                own.is_some_and(|id| *id != record.id).then(|| another_move(record))
            }
        }
    }
}

fn another_move(record: &Record) -> Blocker {
    Blocker::AnotherMove { id: record.id.clone(), phase: record.phase.to_string() }
}

impl StepContext<'_> {
    fn step(&self, task: &Task, memory: &mut Memory) -> Decision {
        let can_abort = matches!(self.move_().phase, Phase::Init | Phase::Prepare | Phase::Fence);
        if *task == Task::Abort {
            if can_abort {
                return self.abort();
            }
            let phase = self.move_().phase.to_string();
            let is_aborting =
                self.move_().phase == Phase::Closing && self.move_().tail.as_ref() == Some(self.to);
            if !is_aborting {
                return Ok(Step::Refused(vec![Blocker::TooLate { phase }]));
            }
        }
        if can_abort && let Some(conflict) = self.foreign_topic() {
            memory.conflict = Some(conflict);
            return self.abort();
        }
        if let Some(step) = self.copy_step(memory)? {
            return Ok(step);
        }
        if self.is_forced_now() {
            return self.force(memory);
        }
        if let Some(step) = self.forget_the_source().or_else(|| self.skip_in_closing()) {
            return Ok(step);
        }
        match self.move_().phase {
            Phase::Init => self.init(memory),
            Phase::Prepare => self.prepare(memory),
            Phase::Fence => self.fence(memory),
            Phase::Cut => self.cut(memory),
            Phase::Settle => self.settle(),
            Phase::Drain => self.drain(memory),
            Phase::Closing => self.closing(memory),
            Phase::Idle | Phase::Unknown(_) => Ok(Step::Wait(Vec::new())),
        }
    }
}
