//! The retry and dead-letter topics that migrate with the topic of their groups.
//!
//! Each has a migration of its own, which starts when the topic has cut over. A refusal or an abort therefore
//! leaves them all on the source. Nothing records that they are due: every command derives that from the
//! groups' entries and the migration records, so it does not matter when an earlier command was killed.

mod selection;

use std::time::Duration;

use zms_core::{
    metadata::{
        MetaError,
        name::{ClusterName, GroupName, TopicName},
    },
    migration::{FenceKind, Mode, Record, Risk, SafetyOverrides},
};

pub use self::selection::{Position, Selection, has_same_route};
use super::MigrationOptions;
use crate::admin::LinkSource;

/// The name of the checks about these topics.
pub const CHECK: &str = "failure-topics";

/// The risks that a migration record stores.
const RISKS: [Risk; 9] = [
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

/// A command's action on one topic.
#[derive(Debug, Clone)]
pub enum Action {
    /// Starts a migration to this cluster once the parents have cut over.
    Start(ClusterName, Box<MigrationOptions>),
    /// Resumes the migration, or verifies one that has ended. The groups switch without start offsets.
    Resume(SafetyOverrides, Vec<GroupName>),
    Abort,
}

impl Covered {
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
    /// Returns whether a migration takes the topic along. Scripts for version 0.1.2 migrate a dead-letter
    /// topic with a command of its own, so only an entry's link counts for one.
    pub fn is_taken_along(&self) -> bool {
        self.source == LinkSource::Entry || (self.is_retries && self.source == LinkSource::Member)
    }

    /// Completes the options that the topic shares with its parent. The members move the waiting retries
    /// themselves, and no new group ever reads a retry topic, so its history is not copied.
    pub fn options(&self, shared: MigrationOptions, copies_history: bool) -> MigrationOptions {
        if copies_history && !self.is_retries { shared.copy_history() } else { shared }
    }
}

/// Returns the options that started the migration of `record`, apart from the history copy.
pub fn recorded_options(record: &Record) -> Option<MigrationOptions> {
    // A source that has confirmed its fence is back.
    let is_back = record.mode == Mode::Forced && record.closed.from;
    let options = MigrationOptions::to(record.to.clone()?)
        .mode(if is_back { Mode::Ordered } else { record.mode.clone() })
        .hold_limit(Duration::from_millis(record.requested_hold_limit_ms()));
    let accepted = RISKS.into_iter().filter(|risk| record.accepts(*risk));
    let options = accepted.fold(options, MigrationOptions::accept);
    let options = match record.chosen_fence(record.from.as_ref()?) {
        Some(FenceKind::Acl) => options.fence(FenceKind::Acl),
        _ => options,
    };
    Some(if record.legacy { options.accept_legacy() } else { options })
}
