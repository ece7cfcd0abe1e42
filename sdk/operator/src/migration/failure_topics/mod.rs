//! The retry and dead-letter topics that migrate with the topic of their groups.
//!
//! One rule holds for every caller. A topic follows if a group's entry names it. Its letters follow only with
//! a history copy. If it fails its checks, its parent does not start.
//!
//! Each has a migration of its own, which starts when the topic has cut over. A refusal or an abort therefore
//! leaves them all on the source. Nothing records that they are due: every command derives that from the
//! groups' entries and the migration records, so it does not matter when an earlier command was killed.

mod followers;
pub(super) mod links;
mod selection;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use zms_core::{
    metadata::{
        MetaError,
        name::{ClusterName, GroupName, TopicName},
    },
    migration::{Check, FenceKind, Mode, Record, Remedy, Risk, SafetyOverrides},
};

pub(super) use self::selection::{Position, of_parent};
pub use self::selection::{Selection, has_same_route};
pub use super::action::Action;
use super::{MigrationOptions, scheduler::Job};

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
    /// The topic's name.
    pub name: TopicName,
    /// The group whose failed messages it holds.
    pub group: GroupName,
    /// Whether it holds retries, and not dead letters.
    pub is_retries: bool,
    /// Whether the group's entry names it. Any other topic stays, and is known only to be reported.
    pub(super) is_in_entry: bool,
    parent_groups: Arc<BTreeSet<GroupName>>,
}

/// A topic that a command covers.
#[derive(Debug, Clone)]
pub struct Covered {
    /// The topic and its group.
    pub topic: FailureTopic,
    /// The cluster in its entry.
    pub cluster: ClusterName,
    /// How far its migration is.
    pub stage: Stage,
    /// The topics that must still cut over before it starts.
    pub awaited: Vec<TopicName>,
}

/// How far the migration of a [`Covered`] topic is.
#[derive(Debug, Clone)]
pub enum Stage {
    /// It is still on the source.
    NotStarted,
    /// It is migrating, with this record.
    Running(Box<Record>),
    /// It has arrived.
    OnTarget,
    /// Its entry or its record cannot be read.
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
                options.copies_history = record.history_copy.is_some() && !overrides.source_is_dead;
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

    /// Returns a sentence that says where the topic is.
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
    /// An override for a group of the parent does not give up that group's backlog in this topic.
    fn own_groups(&self, groups: &[GroupName]) -> Vec<GroupName> {
        groups.iter().filter(|group| !self.parent_groups.contains(*group)).cloned().collect()
    }

    /// Derives the topic's options from those of its parent. The members move the waiting retries
    /// themselves, and no new group ever reads a retry topic, so its history is not copied.
    pub(super) fn options(&self, of_parent: &MigrationOptions) -> MigrationOptions {
        let mut options = of_parent.clone();
        options.copies_history &= !self.is_retries;
        options.is_taken_along = true;
        options.overrides.skip = self.own_groups(&options.overrides.skip);
        options
    }
}

/// Returns the check that refuses a parent of the `blocked` topics, or `None` if there are none.
pub(super) fn obstacle<'a>(blocked: impl IntoIterator<Item = &'a TopicName>) -> Option<Check> {
    let blocked: Vec<_> = blocked.into_iter().cloned().collect();
    let names = blocked.iter().map(TopicName::as_str).collect::<Vec<_>>().join(", ");
    let detail = format!("{names} must migrate with it, and cannot start");
    (!blocked.is_empty()).then(|| Check::block(CHECK, detail, Remedy::ResolveBlocksOf(blocked)))
}

/// Returns the options that started the migration of `record`, apart from the history copy.
fn recorded_options(record: &Record) -> Option<MigrationOptions> {
    // A source that has confirmed its fence is back.
    let is_back = record.mode == Mode::Forced && record.closed.from;
    let options = MigrationOptions::to(record.to.clone()?)
        .mode(if is_back { Mode::Ordered } else { record.mode.clone() })
        .hold_limit(Duration::from_millis(record.requested_hold_limit_ms()));
    let options = record.terms.awaits_producers.into_iter().fold(options, MigrationOptions::await_producers);
    let accepted = RISKS.into_iter().filter(|risk| record.accepts(*risk));
    let options = accepted.fold(options, MigrationOptions::accept);
    let options = match record.chosen_fence(record.from.as_ref()?) {
        Some(FenceKind::Acl) => options.fence(FenceKind::Acl),
        _ => options,
    };
    Some(if record.legacy { options.accept_legacy() } else { options })
}
