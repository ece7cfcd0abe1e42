//! The unhandled records that a command would destroy.

use std::{collections::HashSet, fmt};

use serde::Serialize;

use crate::{ops::backlog::failures::letter::LetterId, text::plural};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Kind {
    /// A group has yet to read them.
    Unread,
    Retries,
    /// They have not been replayed.
    DeadLetters,
    /// No group has an offset in their partitions.
    NeverRead,
    /// The topic is compacted or its history was to be copied, and no complete copy is known.
    Uncopied,
    /// A group whose topics and offsets the client library cannot read may need them.
    UnlistedGroups,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Loss {
    pub(crate) kind: Kind,
    pub(crate) group: Option<String>,
    /// Except for dead letters this counts offsets, of which some may have no record.
    pub(crate) count: u64,
    /// How to avoid the loss.
    #[serde(skip)]
    pub(crate) remedy: String,
    #[serde(skip)]
    pub(crate) letters: HashSet<LetterId>,
}

impl Loss {
    pub(super) fn new(kind: Kind, group: Option<&str>, count: u64, remedy: impl Into<String>) -> Self {
        Self { kind, group: group.map(str::to_owned), count, remedy: remedy.into(), letters: HashSet::new() }
    }

    /// Returns whether an operator who has accepted `stated` has accepted this too.
    pub(crate) fn is_within(&self, stated: &[Self]) -> bool {
        stated.iter().any(|it| it.kind == self.kind && it.group == self.group && it.count >= self.count)
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = self.group.as_deref().unwrap_or_default();
        let records = plural(self.count, "record");
        match self.kind {
            Kind::Unread => write!(f, "{} of group {group}", plural(self.count, "unread record")),
            Kind::Retries if self.count == 1 => write!(f, "1 waiting retry of group {group}"),
            Kind::Retries => write!(f, "{} waiting retries of group {group}", self.count),
            Kind::DeadLetters => write!(f, "{} of group {group}", plural(self.count, "dead letter")),
            Kind::NeverRead => write!(f, "{records} that nobody has read"),
            Kind::Uncopied => write!(f, "{records} without a complete history copy"),
            Kind::UnlistedGroups => {
                write!(f, "{records} that share or streams groups may not have read ({group})")
            }
        }
    }
}

/// Returns a list such as "12 dead letters of group billing and 40 records that nobody has read".
pub(crate) fn listed(losses: &[Loss]) -> String {
    losses.iter().map(Loss::to_string).collect::<Vec<_>>().join(" and ")
}
