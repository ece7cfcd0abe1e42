//! The partitions that the application has paused.

use std::collections::BTreeSet;

use parking_lot::{Mutex, MutexGuard};

use crate::consumer::status::inspection::PauseReason;

/// The partitions that the application has paused.
#[derive(Debug, Default)]
pub(crate) struct Pauses(Mutex<Paused>);

#[derive(Debug, Clone, Default)]
pub(crate) struct Paused {
    pub(crate) all: bool,
    pub(crate) partitions: BTreeSet<i32>,
}

impl Pauses {
    /// Returns a snapshot.
    pub(crate) fn now(&self) -> Paused {
        self.lock().clone()
    }

    // Held only to change or clone the set, which is nearly always empty.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Paused> {
        self.0.lock()
    }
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
