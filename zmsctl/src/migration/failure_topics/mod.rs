//! Migrates the retry and dead-letter topics of a topic's groups with that topic.
//!
//! Each has a migration of its own, which starts when the topic has cut over. A refusal or an abort therefore
//! leaves them all on the source. Nothing records that they are due: every command derives that from the
//! groups' entries and the migration records, so it does not matter when an earlier command was killed.
//!
//! - [`selection`] decides which of these topics a command covers.
//! - [`inspection`] adds them to the commands that change nothing.
//! - [`runs`] runs their migrations.

mod inspection;
mod runs;
mod selection;

use std::time::Duration;

use serde_json::{Value, json};
use zms_core::migration::Record;
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::{LinkSource, MetaError},
    migration::{FenceKind, MigrationOptions, Mode, Risk},
};

pub(crate) use self::{
    runs::{Action, Runs},
    selection::{Selection, has_same_route},
};

/// The key under which the report of one topic lists these topics.
const KEY: &str = "failureTopics";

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
pub(crate) struct FailureTopic {
    pub(crate) name: TopicName,
    pub(crate) group: GroupName,
    pub(crate) is_retries: bool,
    source: LinkSource,
}

/// A topic that a command covers.
#[derive(Debug, Clone)]
pub(crate) struct Covered {
    pub(crate) topic: FailureTopic,
    /// The cluster in its entry.
    pub(crate) cluster: ClusterName,
    pub(crate) stage: Stage,
    /// The topics that must still cut over before it starts.
    awaited: Vec<TopicName>,
}

/// How far the migration of a [`Covered`] topic is.
#[derive(Debug, Clone)]
pub(crate) enum Stage {
    NotStarted,
    Running(Box<Record>),
    OnTarget,
    Unreadable(MetaError),
}

impl FailureTopic {
    /// Returns whether a migration takes the topic along. Scripts for version 0.1.2 migrate a dead-letter
    /// topic with a command of its own, so only an entry's link counts for one.
    fn is_taken_along(&self) -> bool {
        self.source == LinkSource::Entry || (self.is_retries && self.source == LinkSource::Member)
    }

    fn kind(&self) -> &'static str {
        if self.is_retries { "retry topic" } else { "dead-letter topic" }
    }

    /// Adds the topic's name and role to a JSON object.
    fn label(&self, mut value: Value) -> Value {
        value["topic"] = json!(self.name.as_str());
        value["group"] = json!(self.group.as_str());
        value["kind"] = json!(if self.is_retries { "retries" } else { "deadLetters" });
        value
    }

    /// Completes the options that the topic shares with its parent. The members move the waiting retries
    /// themselves, and no new group ever reads a retry topic, so its history is not copied.
    pub(crate) fn options(&self, shared: MigrationOptions, copies_history: bool) -> MigrationOptions {
        if copies_history && !self.is_retries { shared.copy_history() } else { shared }
    }
}

/// Returns the options that started the migration of `record`, apart from the history copy.
pub(crate) fn recorded_options(record: &Record) -> Option<MigrationOptions> {
    // A source that has confirmed its fence is back.
    let is_back = record.mode == Mode::Forced && record.closed.from;
    let options = MigrationOptions::to(record.to.clone()?)
        .mode(if is_back { Mode::Ordered } else { record.mode.clone() })
        .hold_limit(Duration::from_millis(record.hold_limit_ms()));
    let accepted = RISKS.into_iter().filter(|risk| record.accepts(*risk));
    let options = accepted.fold(options, MigrationOptions::accept);
    let options = match record.chosen_fence(record.from.as_ref()?) {
        Some(FenceKind::Acl) => options.fence(FenceKind::Acl),
        _ => options,
    };
    Some(if record.legacy { options.accept_legacy() } else { options })
}
