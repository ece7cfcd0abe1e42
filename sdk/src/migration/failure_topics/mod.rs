//! The retry and dead-letter topics that migrate with the topic of their groups.
//!
//! Each has a migration of its own, which starts when the topic has cut over. A refusal or an abort therefore
//! leaves them all on the source. Nothing records that they are due: every command derives that from the
//! groups' entries and the migration records, so it does not matter when an earlier command was killed.

mod followers;
mod selection;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use zms_core::{
    metadata::{
        MetaError,
        name::{ClusterName, GroupName, TopicName},
    },
    migration::{FenceKind, Mode, Record, Risk, SafetyOverrides},
};

pub(super) use self::selection::{Position, of_parent};
pub use self::selection::{Selection, has_same_route};
use super::{MigrationOptions, scheduler::Job};
pub use super::{action::Action, scheduler::was_left_behind};
use crate::admin::LinkSource;

/// The name of the checks about these topics.
pub const CHECK: &str = "failure-topics";

/// The risks that a migration record stores.
const RISKS: [Risk; 11] = [
    Risk::Unchecked,
    Risk::ConsumerRestarts,
    Risk::StrandedConsumers,
    Risk::StrandedProducers,
    Risk::DeniedClients,
    Risk::HistoryLoss,
    Risk::FewerReplicas,
    Risk::UnderMinIsr,
    Risk::ShorterRetention,
    Risk::CleanupPolicy,
    Risk::SmallerMessageLimit,
];

/// A retry or dead-letter topic of a group.
#[derive(Debug, Clone)]
pub struct FailureTopic {
    pub name: TopicName,
    pub group: GroupName,
    pub is_retries: bool,
    source: LinkSource,
    parent_groups: Arc<BTreeSet<GroupName>>,
}

/// A topic that a command covers.
#[derive(Debug, Clone)]
pub struct Covered {
    pub topic: FailureTopic,
    /// The cluster in its entry.
    pub cluster: ClusterName,
    pub stage: Stage,
    /// The topics that must still cut over before it starts.
    pub awaited: Vec<TopicName>,
}

/// How far the migration of a [`Covered`] topic is.
#[derive(Debug, Clone)]
pub enum Stage {
    NotStarted,
    Running(Box<Record>),
    OnTarget,
    Unreadable(MetaError),
}

impl Covered {
    /// Returns the action that makes the topic follow a parent which is started with `options`.
    pub fn following(&self, options: &MigrationOptions) -> Action {
        match self.stage {
            Stage::NotStarted => Action::Start(Box::new(self.topic.options(options))),
            _ => Action::resume(),
        }
    }

    /// Returns the action that makes the topic follow a resumed parent, whose record is `record`.
    pub fn resuming(
        &self,
        record: &Record,
        overrides: &SafetyOverrides,
        without_offsets: &[GroupName],
    ) -> Option<Action> {
        let overrides = match &self.stage {
            Stage::NotStarted => {
                let mut options = recorded_options(record)?;
                options.copies_history = record.history_copy().is_some() && !overrides.source_is_dead;
                let options = if overrides.source_is_dead { options.mode(Mode::Forced) } else { options };
                return Some(Action::Start(Box::new(
                    self.topic.options(&options.permits(overrides.clone())),
                )));
            }
            // The operator's statements about the source do not apply to another cluster.
            Stage::Running(other) if other.from != record.from => {
                SafetyOverrides { skip: overrides.skip.clone(), ..SafetyOverrides::default() }
            }
            _ => overrides.clone(),
        };
        let skip = self.topic.own_groups(&overrides.skip);
        Some(Action::Resume(SafetyOverrides { skip, ..overrides }, self.topic.own_groups(without_offsets)))
    }

    pub(super) fn job(&self, action: Action) -> Job {
        let mut job = Job { topic: self.topic.name.clone(), action: Ok(action), parents: Vec::new() };
        match &self.stage {
            // A running migration may have paused its producers, so it never waits.
            Stage::Running(_) => {}
            Stage::Unreadable(error) => job.action = Err(error.clone().into()),
            Stage::NotStarted | Stage::OnTarget => job.parents.clone_from(&self.awaited),
        }
        job
    }

    pub fn describe(&self) -> String {
        let name = &self.topic.name;
        match &self.stage {
            Stage::NotStarted => {
                format!("{name} is still on {}, and its migration has not started", self.cluster)
            }
            Stage::Running(record) => format!("the migration of {name} is in phase {}", record.phase),
            Stage::OnTarget => format!("{name} is on {}", self.cluster),
            Stage::Unreadable(error) => format!("the state of {name} is unknown: {error}"),
        }
    }
}

impl FailureTopic {
    /// Returns whether a migration takes the topic along. A default name alone may be an application's.
    pub fn is_taken_along(&self) -> bool {
        self.source != LinkSource::Name
    }

    /// Returns whether a command fails if the topic cannot follow. Scripts for version 0.1.2 migrate a
    /// dead-letter topic with a command of its own, so only an entry's link counts for one.
    pub fn is_required(&self) -> bool {
        self.source == LinkSource::Entry || (self.is_retries && self.source == LinkSource::Member)
    }

    /// An override for a group of the parent does not give up that group's backlog in this topic.
    fn own_groups(&self, groups: &[GroupName]) -> Vec<GroupName> {
        groups.iter().filter(|group| !self.parent_groups.contains(*group)).cloned().collect()
    }

    /// Derives the topic's options from those of its parent. The members move the waiting retries
    /// themselves, and no new group ever reads a retry topic, so its history is not copied.
    pub(super) fn options(&self, of_parent: &MigrationOptions) -> MigrationOptions {
        let mut options = of_parent.clone();
        options.copies_history &= !self.is_retries;
        options.copies_letters &= !self.is_retries;
        options.is_taken_along = true;
        options.is_optional = !self.is_required();
        options.overrides.skip = self.own_groups(&options.overrides.skip);
        options
    }
}

/// Returns the options that started the migration of `record`, apart from the history copy.
fn recorded_options(record: &Record) -> Option<MigrationOptions> {
    // A source that has confirmed its fence is back.
    let is_back = record.mode == Mode::Forced && record.closed.from;
    let options = MigrationOptions::to(record.to.clone()?)
        .leaving_letters()
        .mode(if is_back { Mode::Ordered } else { record.mode.clone() })
        .hold_limit(Duration::from_millis(record.requested_hold_limit_ms()));
    let options = record.awaits_producers().into_iter().fold(options, MigrationOptions::await_producers);
    let accepted = RISKS.into_iter().filter(|risk| record.accepts(*risk));
    let options = accepted.fold(options, MigrationOptions::accept);
    let options = match record.chosen_fence(record.from.as_ref()?) {
        Some(FenceKind::Acl) => options.fence(FenceKind::Acl),
        _ => options,
    };
    Some(if record.legacy { options.accept_legacy() } else { options })
}
