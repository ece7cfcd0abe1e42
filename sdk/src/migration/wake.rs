//! Waking a run when something changes that it has read.

use std::{
    collections::HashSet,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::sync::Notify;

use crate::registry::port::ChangeListener;

/// Notices changes of nodes that were read.
#[derive(Debug, Default)]
pub(super) struct Wake {
    watched: Mutex<HashSet<String>>,
    changed: Notify,
}

impl Wake {
    /// A watch is about to be armed on this node. It stays of interest: one that was armed before may fire in between.
    pub(super) fn watches(&self, path: &str) {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner).insert(path.to_owned());
    }

    /// Waits for a change since the last wait, at most so long.
    pub(super) async fn wait(&self, limit: Duration) {
        let _ = tokio::time::timeout(limit, self.changed.notified()).await;
    }
}

impl ChangeListener for Wake {
    fn changed(&self, path: &str) {
        if self.watched.lock().unwrap_or_else(PoisonError::into_inner).contains(path) {
            self.changed.notify_one();
        }
    }
}
