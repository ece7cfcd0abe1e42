//! Partitions that the application has paused.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::consumer::status::inspection::PauseReason;

/// Partitions that the application has paused.
#[derive(Debug, Default)]
pub(crate) struct Pauses(Mutex<Paused>);

#[derive(Debug, Clone, Default)]
pub(crate) struct Paused {
    pub(crate) all: bool,
    pub(crate) partitions: BTreeSet<i32>,
}

impl Pauses {
    /// As they are now.
    pub(crate) fn now(&self) -> Paused {
        self.lock().clone()
    }

    // Short: a set of numbers is changed or copied, which is nearly always empty.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Paused> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Paused {
    /// Why this partition must not flow.
    pub(crate) fn reason(&self, partition: i32) -> Option<PauseReason> {
        (self.all || self.partitions.contains(&partition)).then_some(PauseReason::Requested)
    }

    /// Whether something may be held up.
    pub(crate) fn is_any(&self) -> bool {
        self.all || !self.partitions.is_empty()
    }
}
