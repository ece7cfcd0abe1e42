//! Whoever runs a move.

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
    name::{ClusterName, GroupName, TopicName},
    path,
};

/// Decides what a move needs next, from what was read. Has nothing resident, and remembers nothing but for how long
/// something has been so: a coordinator may be killed at any moment, and any other one, or several at once, go on.
///
/// The driver's loop:
///
/// 1. read a [`ObservedState`] (see there for the order),
/// 2. [`step`](Self::step); on [`Step::Look`] ask the brokers, put the answers into the same world, and do this again,
/// 3. do what the step says; after a write say [`wrote`](Self::wrote), after an action at a broker
///    [`acted`](Self::acted); report a permanent failure with [`refused`](Self::refused) or
///    [`write_rejected`](Self::write_rejected) as well,
/// 4. after [`Step::Done`] or [`Step::Refused`] stop; else begin anew with 1.
///
/// [`survey`](Self::survey) is the dry run: the same conditions, nothing written.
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
    /// A coordinator for `topic`.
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

    /// The same with permits. They can also be given while a move runs: by a coordinator of one's own, with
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

    /// What to do next, by what was read. `now` must not go back.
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

    /// What a move would meet, for a dry run of a [`Task::Move`]. `now` as in [`step`](Self::step).
    pub fn survey(&self, now: Now, world: &ObservedState) -> MigrationPlan {
        let Task::Move(wanted) = &self.task else { return MigrationPlan::default() };
        let running = world.current().filter(|record| record.value.is_running());
        if let Some(record) = running {
            return MigrationPlan { refusals: vec![another_move(&record.value)], ..MigrationPlan::default() };
        }
        self.beginning(wanted, now, world, std::time::Duration::ZERO).survey()
    }

    /// A write has ended. However it has: the next world shows what came of it.
    pub fn wrote(&mut self, outcome: Written) {
        self.memory.copy.write_ended(outcome);
        self.memory.write_ended();
    }

    /// An action at a broker has ended; an error in words. An action that was not done because the record had changed
    /// counts as done: the next world shows that it was not.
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

    /// Since when it has seen a final end stand still.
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

    /// How the move ended that this coordinator was about, if it has.
    fn ending(&self, world: &ObservedState) -> Option<TaskOutcome> {
        let record = &world.current()?.value;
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
        let move_ = &record.value;
        if let Phase::Unknown(what) = &move_.phase {
            return Step::Refused(vec![Blocker::NotUnderstood { what: what.clone() }]);
        }
        if let Some(refusal) = self.is_about_another(move_) {
            return Step::Refused(vec![refusal]);
        }
        let (Some(from), Some(to)) = (&move_.from, &move_.to) else {
            let phase = move_.phase.to_string();
            return Step::Refused(vec![Blocker::Incomplete { phase, what: "its clusters" }]);
        };
        let unreadable = self.unreadable_parts(world);
        if !unreadable.is_empty() {
            return Step::Wait(unreadable);
        }
        self.memory.begin(&move_.id);
        let mut memory = std::mem::take(&mut self.memory);
        let step = self.scene(now, world, (record, from, to)).step_or_recover(&self.task, &mut memory);
        self.memory = memory;
        step.unwrap_or_else(|early| early)
    }

    /// Nodes of the move itself: what they say must not be taken for nothing.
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

    fn scene<'a>(
        &'a self,
        now: Now,
        world: &'a ObservedState,
        (record, from, to): (&'a Versioned<Record>, &'a ClusterName, &'a ClusterName),
    ) -> StepContext<'a> {
        let (topic, settings, permits) = (&self.topic, &self.settings, &self.permits);
        let (without_offsets, write_limit) = (&self.without_offsets, &self.write_limit);
        StepContext {
            copy: self.copy,
            topic,
            settings,
            permits,
            without_offsets,
            write_limit,
            time_offsets: &self.time_offsets,
            now,
            world,
            record,
            from,
            to,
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
