//! What an operator can do about the finding of a check.

use std::{collections::BTreeMap, fmt, time::Duration};

use super::{Mode, Risk};
use crate::{
    command::Command,
    metadata::name::{ClusterName, TopicName},
};

/// The fix for a [`Check`](super::Check) that has not passed. Each fix that a program acts on has a variant.
///
/// A remedy names a [`Risk`] to accept, and the program that shows it knows how to accept one. The text of
/// [`Display`](fmt::Display) therefore has no flag for that.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Remedy {
    /// A sentence or a command, which a program only shows.
    Advice(String),
    /// Resolve the blocks of these topics, which the checked topic only waits for.
    ResolveBlocksOf(Vec<TopicName>),
    /// Run this migration instead.
    Migrate(Box<JointMigration>),
    /// Copy the history.
    CopyHistory {
        /// Whether the migration is also safe without the copy.
        is_optional: bool,
    },
    /// Stop the producers that have no registration.
    StopProducers {
        /// The cluster that they must use afterwards.
        target: ClusterName,
        /// Whether the migration could leave the source open for them instead.
        can_await: bool,
        /// Whether they may be ZMS's Java producers, which follow by themselves.
        may_be_java: bool,
    },
    /// Keep the former copy until the keys that the history lacks have been sent again.
    KeepSource {
        /// The cluster of the former copy.
        source: ClusterName,
        /// The risk that a drain must accept afterwards.
        then_accept: Risk,
    },
}

/// The migration of several linked topics, with the options that the operator has chosen for one of them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct JointMigration {
    /// The topics.
    pub topics: Vec<TopicName>,
    /// The target.
    pub to: ClusterName,
    /// The mode.
    pub mode: Mode,
    /// Whether it accepts clients that take no part in migrations.
    pub accepts_legacy: bool,
    /// Whether it copies the history.
    pub copies_history: bool,
    /// Whether each of these plain groups loads the history at every start.
    pub history_loaders: BTreeMap<String, bool>,
    /// The accepted risks that apply to all of the topics.
    pub accepted: Vec<Risk>,
    /// How long the source must have had no write before it is closed.
    pub awaits_producers: Option<Duration>,
}

impl JointMigration {
    /// Returns the command that starts it. `accept` adds the words that accept a risk.
    pub fn command(&self, accept: impl Fn(Command, Risk) -> Command) -> Command {
        let answers = self.history_loaders.iter();
        let answers = answers.map(|(group, loads)| format!("{group}={}", if *loads { "yes" } else { "no" }));
        let command = zmsctl!("topic migrate")
            .each("{}", &self.topics)
            .words("--to {}", &[&self.to])
            .each("--mode {}", Some(&self.mode).filter(|mode| **mode != Mode::Ordered))
            .flag("--legacy", self.accepts_legacy)
            .flag("--copy-history", self.copies_history)
            .each("--loads-history {}", answers);
        let command = self.accepted.iter().copied().fold(command, accept);
        command.each("--await-producers {}", self.awaits_producers.map(|period| format!("{period:?}")))
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Advice(text) => f.write_str(text),
            Self::ResolveBlocksOf(topics) => {
                let names: Vec<_> = topics.iter().map(TopicName::as_str).collect();
                write!(f, "resolve the blocking checks of {}", names.join(", "))
            }
            Self::Migrate(migration) => {
                let risks = if migration.accepted.is_empty() { "" } else { "accept the same risks in: " };
                write!(f, "{risks}{}", migration.command(|command, _| command))
            }
            Self::CopyHistory { is_optional: false } => f.write_str("add --copy-history"),
            Self::CopyHistory { is_optional: true } => {
                f.write_str("add --copy-history if the history is still needed")
            }
            Self::StopProducers { target, can_await, may_be_java } => {
                let wait =
                    if *can_await { ", or leave the source open for it with --await-producers" } else { "" };
                let java = if *may_be_java { "; if it is ZMS's Java producer, use --legacy" } else { "" };
                write!(f, "stop any such producer and point it to {target} after the migration{wait}{java}")
            }
            Self::KeepSource { source, .. } => {
                write!(
                    f,
                    "keep the topic on {source} until the missing keys have been sent again or are not needed"
                )
            }
        }
    }
}

impl From<String> for Remedy {
    fn from(advice: String) -> Self {
        Self::Advice(advice)
    }
}

impl From<&String> for Remedy {
    fn from(advice: &String) -> Self {
        Self::Advice(advice.clone())
    }
}

impl From<&str> for Remedy {
    fn from(advice: &str) -> Self {
        Self::Advice(advice.to_owned())
    }
}

impl From<Command> for Remedy {
    fn from(command: Command) -> Self {
        Self::Advice(command.into())
    }
}
