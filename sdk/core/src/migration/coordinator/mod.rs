//! The coordinator, which decides each step of a migration.
//!
//! `context.rs` has the inputs of a step, and hands it to the file of its phase:
//!
//! | phase | file |
//! |---|---|
//! | `idle` to `init` | `begin.rs` |
//! | `init` | `group_offsets.rs` |
//! | `prepare` | `prepare.rs`, `copy/` |
//! | `fence`, `cut`, `settle` | `pause_producers.rs`, `unknown_writers.rs` |
//! | `drain` | `drain.rs` |
//! | `closing` | `finish.rs` |
//! | any phase, once the source is dead | `dead_source.rs` |
//! | a partition increase | `grow_start.rs`, `grow.rs` |
//!
//! `broker_fence.rs` closes a cluster for writes, in `cut`, `drain` or `closing`. `recovery.rs` wraps every
//! step and releases paused producers if it cannot succeed, and `batches.rs` splits a write that is too
//! large.

mod access;
mod batches;
mod begin;
mod blocker;
mod broker_fence;
mod broker_fence_choice;
mod closing_waits;
mod context;
mod copy;
mod dead_source;
mod drain;
mod finish;
mod group_offsets;
mod grow;
mod grow_start;
mod memory;
mod observed;
mod pause_producers;
mod prepare;
mod reads;
mod recovery;
mod refusal;
mod safeguard;
mod step;
mod unknown_writers;
mod warning;

pub use self::blocker::{Blocker, OutdatedClient};
pub use self::broker_fence_choice::{FenceQuery, FenceResponse};
pub use self::observed::{
    BrokerQuery, BrokerResponse, Client, Commit, GroupMembers, NodeState, ObservedState, PartitionEnds,
    TopicFacts, WriteState,
};
pub use self::warning::Warning;
pub use access::{Acl, AclGrant, AclOperation, TopicAccess};
pub use closing_waits::{ClosingWaits, TimerReason};
pub use finish::ReplicationQuery;
pub use grow::{PartitionRequest, PartitionResponse};
pub use refusal::{Refusal, StoppedMigration};
pub use step::{
    BrokerAction, CoordinatorConfig, MigrationPlan, MigrationRequest, Now, SafetyOverrides, Step, Task,
    TaskOutcome,
};

pub(crate) use self::safeguard::{Safeguard, without};
#[cfg(all(test, not(loom)))]
pub(crate) use self::{
    refusal::{Overrides, Remedy},
    safeguard::take_away,
};

use std::time::Duration;

use self::{batches::WriteLimit, begin::StartContext, context::StepContext, memory::Memory};
use super::{GrowRequest, PastOutcome, Phase, Record, Terms, Versioned, Write, Written};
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
/// 1. Read an [`ObservedState`], in the order documented there. Report the producers' ranges with
///    [`found_acked_ranges`](Self::found_acked_ranges).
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
    overrides: SafetyOverrides,
    settings: CoordinatorConfig,
    copy: copy::CopySettings,
    terms: Terms,
    grow: Option<GrowRequest>,
    memory: Memory,
    without_offsets: Vec<GroupName>,
    write_limit: WriteLimit,
    time_offsets: group_offsets::TimeOffsets,
}

impl Coordinator {
    /// Creates a coordinator for `topic`.
    pub fn new(topic: TopicName, task: Task, settings: CoordinatorConfig) -> Self {
        Self {
            topic,
            task,
            overrides: SafetyOverrides::default(),
            settings,
            copy: copy::CopySettings::default(),
            terms: Terms::default(),
            grow: None,
            memory: Memory::default(),
            without_offsets: Vec::new(),
            write_limit: WriteLimit::default(),
            time_offsets: group_offsets::TimeOffsets::new(),
        }
    }

    /// Sets the operator's overrides. To apply them to a running migration, start another coordinator with
    /// [`Task::Resume`].
    #[must_use]
    pub fn with(mut self, overrides: SafetyOverrides) -> Self {
        self.overrides = overrides;
        self
    }

    /// Sets the terms of a migration that this coordinator starts.
    pub fn set_terms(&mut self, terms: Terms) {
        self.terms = terms;
    }

    /// Lets these groups switch to the target without committing or checking their start offsets there.
    #[must_use]
    pub fn without_offsets(mut self, groups: Vec<GroupName>) -> Self {
        self.without_offsets = groups;
        self
    }

    /// Adds a group to those of [`without_offsets`](Self::without_offsets).
    pub fn leave_without_offsets(&mut self, group: GroupName) {
        self.without_offsets.push(group);
    }

    /// Adds a group to [`SafetyOverrides::skip`].
    pub fn skip_group(&mut self, group: GroupName) {
        self.overrides.skip.push(group);
    }

    /// Returns the coordinator's task.
    pub fn task(&self) -> &Task {
        &self.task
    }

    /// Returns the operator's overrides.
    pub fn permits(&self) -> &SafetyOverrides {
        &self.overrides
    }

    /// Returns the next step. `now` must not go backwards between calls.
    pub fn step(&mut self, now: Now, state: &ObservedState) -> Step {
        let step = self.decide(now, state);
        self.memory.fence_inputs.step_ended(&step);
        self.memory.writers.step_ended(&step);
        step
    }

    fn decide(&mut self, now: Now, state: &ObservedState) -> Step {
        if let Some(reason) = state.unreadable.get(&path::migration(&self.topic)) {
            let path = path::migration(&self.topic);
            return context::wait(Blocker::Unreadable { path, reason: reason.clone() });
        }
        match state.current().filter(|record| record.value.is_running()) {
            None if self.is_growing() => self.grow_while_idle(now, state).unwrap_or_else(|early| early),
            None => self.while_idle(now, state),
            Some(record) => self.while_running(now, state, record),
        }
    }

    /// Returns the dry run of a [`Task::Move`] or of a partition increase. `now` is as in [`step`](Self::step).
    pub fn survey(&self, now: Now, state: &ObservedState) -> MigrationPlan {
        if let Some(request) = &self.grow {
            return self.survey_growth(request, now, state);
        }
        let Task::Move(request) = &self.task else { return MigrationPlan::default() };
        let running = state.current().filter(|record| record.value.is_running());
        if let Some(record) = running {
            return MigrationPlan {
                refusals: vec![another_migration(&record.value)],
                ..MigrationPlan::default()
            };
        }
        self.start_context(request, now, state, Duration::ZERO).survey()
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

    fn start_context<'a>(
        &'a self,
        request: &'a MigrationRequest,
        now: Now,
        state: &'a ObservedState,
        waited: Duration,
    ) -> StartContext<'a> {
        let Self { copy, topic, settings, terms, .. } = self;
        StartContext { copy: *copy, topic, settings, now, state, request, terms, waited }
    }

    fn while_idle(&mut self, now: Now, state: &ObservedState) -> Step {
        if let Some(outcome) = self.outcome(state) {
            let source = state.migration().and_then(|record| record.unconfirmed_source());
            return match (outcome, source.cloned()) {
                (TaskOutcome::Aborted { conflict, .. }, Some(cluster)) => Step::Refused(
                    conflict.into_iter().chain([Blocker::SourceUnconfirmed { cluster }]).collect(),
                ),
                (outcome, _) => Step::Done(outcome),
            };
        }
        let Task::Move(request) = &self.task else { return Step::Done(TaskOutcome::NothingToDo) };
        let waited = self.memory.waited(now.monotonic);
        let mut memory = std::mem::take(&mut self.memory);
        let step = self.start_context(request, now, state, waited).step(&mut memory);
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
    fn outcome(&self, state: &ObservedState) -> Option<TaskOutcome> {
        let record = state.migration()?;
        let request = match &self.task {
            Task::Move(request) => Some(request.id.as_str()),
            Task::Resume | Task::Abort => self.memory.id.as_deref(),
        };
        let past = record.topic.past.iter().find(|past| Some(past.id.as_str()) == request)?;
        let id = past.id.clone();
        match past.outcome {
            PastOutcome::Aborted => Some(TaskOutcome::Aborted { id, conflict: self.memory.conflict.clone() }),
            PastOutcome::Moved => {
                let to = record.to.clone().filter(|_| record.id == id);
                let history = state.history.content();
                let past = history.and_then(|history| history.value.moves.iter().find(|past| past.id == id));
                let to = to.or_else(|| past.map(|past| past.to.clone()))?;
                Some(TaskOutcome::Moved { id, to })
            }
        }
    }

    fn while_running(&mut self, now: Now, state: &ObservedState, record: &Versioned<Record>) -> Step {
        let migration = &record.value;
        if let Phase::Unknown(what) = &migration.phase {
            return Step::Refused(vec![Blocker::NotUnderstood { what: what.clone() }]);
        }
        if let Some(refusal) = self.other_migration(migration) {
            return Step::Refused(vec![refusal]);
        }
        let (Some(from), Some(to)) = (&migration.from, &migration.to) else {
            let phase = migration.phase.to_string();
            return Step::Refused(vec![Blocker::Incomplete { phase, what: "the source or the target" }]);
        };
        let unreadable = self.unreadable_children(state);
        if !unreadable.is_empty() {
            return Step::Wait(unreadable);
        }
        self.memory.begin(&migration.id);
        self.memory.grow.is_observed = migration.mode.is_grow();
        let mut memory = std::mem::take(&mut self.memory);
        let context = StepContext {
            copy: self.copy,
            topic: &self.topic,
            settings: &self.settings,
            overrides: &self.overrides,
            without_offsets: &self.without_offsets,
            write_limit: &self.write_limit,
            time_offsets: &self.time_offsets,
            now,
            state,
            record,
            from,
            to,
        };
        let step = context.step_or_recover(&self.task, &mut memory);
        self.memory = memory;
        step.unwrap_or_else(|early| early)
    }

    /// Returns the unreadable children of the record, which must not be mistaken for absent ones.
    fn unreadable_children(&self, state: &ObservedState) -> Vec<Blocker> {
        let below = format!("{}/", path::migration(&self.topic));
        let nodes = state.unreadable_nodes().into_iter();
        nodes
            .filter(|node| matches!(node, Blocker::Unreadable { path, .. } if path.starts_with(&below)))
            .collect()
    }

    fn other_migration(&self, record: &Record) -> Option<Blocker> {
        match &self.task {
            Task::Move(request) => (request.id.as_str() != record.id).then(|| another_migration(record)),
            Task::Resume | Task::Abort => {
                let own = self.grow.as_ref().map(|request| request.id.as_str()).or(self.memory.id.as_deref());
                own.is_some_and(|id| id != record.id).then(|| another_migration(record))
            }
        }
    }
}

/// Access for the model, which controls the clock.
#[cfg(all(test, not(loom)))]
impl Coordinator {
    /// Splits every write that can be split.
    pub(crate) fn with_smallest_batches(mut self) -> Self {
        self.write_limit.batch = 0;
        self
    }

    pub(crate) fn cut_since(&self) -> Option<Duration> {
        self.memory.recovery.timeout_since()
    }

    pub(crate) fn final_end_since(&self) -> Option<Duration> {
        self.memory.final_end_since()
    }
}

fn another_migration(record: &Record) -> Blocker {
    Blocker::AnotherMove { id: record.id.clone(), phase: record.phase.to_string() }
}
