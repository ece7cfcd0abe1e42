//! The partitions that the application has paused.

use std::collections::BTreeSet;

use crate::consumer::status::inspection::PauseReason;

#[derive(Debug, Clone, Default)]
pub(crate) struct Paused {
    pub(crate) all: bool,
    pub(crate) partitions: BTreeSet<i32>,
}

impl Paused {
    /// Returns the pause reason if `partition` is paused.
    pub(crate) fn reason(&self, partition: i32) -> Option<PauseReason> {
        (self.all || self.partitions.contains(&partition)).then_some(PauseReason::Requested)
    }

    /// Returns `true` if any partition is paused.
    pub(crate) fn is_any(&self) -> bool {
        self.all || !self.partitions.is_empty()
    }
}
