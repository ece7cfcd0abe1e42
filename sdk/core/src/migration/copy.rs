//! The history copy: its stored state, and the messages between a coordinator and its copier.
//!
//! The copier writes to the target in transactions under one transactional id per topic, and commits its source offsets in
//! the same transactions. A coordinator first increments [`HistoryCopy::epoch`] in the record, then opens its copier,
//! which fences all earlier ones, and then reads the record again. The cutover is a compare-and-set on that record, so it
//! succeeds only for the coordinator whose copier is the last one that can write.

use std::{num::NonZeroU64, time::Duration};

use super::{GroupRecord, StartRule};
use crate::metadata::name::{GroupName, TopicName};

/// Appended to the migration id in a [`GroupRecord`] without start offsets.
const PENDING_SUFFIX: &str = "/pending";
const PENDING_OFFSET: i64 = -1;

/// The stored state of a migration's history copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub struct HistoryCopy {
    /// Incremented by each coordinator that takes over the copy.
    pub epoch: u64,
    /// The rate limit in bytes per second.
    pub rate: Option<NonZeroU64>,
    /// The source was declared dead, or could be neither reopened nor copied. The target may lack part of the history.
    pub is_abandoned: bool,
}

impl HistoryCopy {
    /// The prefix of every [`group`](Self::group). Such groups have no consumers.
    pub const GROUP_PREFIX: &str = "zms-copy-";

    /// Returns the name of the group that stores the copier's offsets on the target. It is also the transactional id.
    #[expect(
        clippy::missing_panics_doc,
        clippy::expect_used,
        reason = "topic names are shorter and more restricted than group names"
    )]
    pub fn group(topic: &TopicName) -> GroupName {
        GroupName::new(format!("{}{topic}", Self::GROUP_PREFIX)).expect("a valid group name")
    }
}

/// An operation that a coordinator requests from its copier. See [`Coordinator::take_copy_order`](super::Coordinator).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CopyOrder {
    /// Fence all other copiers, load the last checkpoint, and verify that the target has no later records.
    Open,
    /// Fence all other copiers without contacting the source. Report [`CopyOutcome::Fenced`] even if that fails.
    Fence,
    /// Copy records in one transaction, which may end early. After writing the records and before committing them, read
    /// the migration record and check [`Record::allows_copier_of`](super::Record::allows_copier_of).
    Copy {
        /// The source offset to reach in each partition.
        until: Vec<i64>,
        /// Producers are paused, so the rate limit does not apply.
        is_final: bool,
    },
}

/// The result of a [`CopyOrder`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CopyOutcome {
    /// The copier is open at these offsets.
    Opened(CopyOffsets),
    /// The transaction was committed, and took this long.
    Copied(CopyOffsets, Duration),
    /// [`CopyOrder::Fence`] has ended.
    Fenced,
    /// The driver has closed the copier.
    Closed,
    /// The order failed, and the copier is closed.
    Failed(CopyError),
}

/// The committed progress of a copier, by partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct CopyOffsets {
    /// The next source offset to copy.
    pub source: Vec<i64>,
    /// The target's log end offset once the last transaction marker is written.
    pub target: Vec<i64>,
}

impl CopyOffsets {
    /// Creates the progress from both lists of offsets.
    pub fn new(source: Vec<i64>, target: Vec<i64>) -> Self {
        Self { source, target }
    }
}

/// A failure of the copier.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum CopyError {
    /// A transient failure. The coordinator opens the copier again.
    #[error("{0}")]
    Interrupted(String),
    /// A broker refuses the copy. It can continue once an operator has fixed the cause.
    #[error("{0}")]
    Refused(String),
    /// The target can no longer become a correct copy. The coordinator aborts the migration.
    #[error("{0}")]
    Invalid(String),
}

impl GroupRecord {
    /// Returns `true` if this record belongs to migration `id`, with or without start offsets.
    pub fn belongs_to(&self, id: &str) -> bool {
        self.id.strip_suffix(PENDING_SUFFIX).unwrap_or(&self.id) == id
    }

    pub(super) fn is_pending(&self) -> bool {
        self.id.ends_with(PENDING_SUFFIX)
    }

    pub(super) fn into_pending(self) -> Self {
        Self { id: self.id + PENDING_SUFFIX, start_at: vec![PENDING_OFFSET], ..self }
    }
}

impl StartRule {
    /// Returns `true` if the start offsets are unknown until the cutover. The consumer joins the target, but neither
    /// chooses nor commits an offset there.
    pub fn is_pending(&self) -> bool {
        self.start_at == [PENDING_OFFSET]
    }
}
