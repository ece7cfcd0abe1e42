//! Wakes a driver when a znode that it has read changes.

use std::{collections::HashSet, time::Duration};

use parking_lot::Mutex;
use tokio::sync::Notify;
use zms_sdk_client::registry::port::ChangeListener;

/// A listener for changes of the watched znodes.
#[derive(Debug, Default)]
pub(super) struct ChangeSignal {
    watched: Mutex<HashSet<String>>,
    changed: Notify,
}

impl ChangeSignal {
    /// Adds a path before its watch is set. Paths are never removed, because an earlier watch may still fire.
    pub(super) fn watches(&self, path: &str) {
        self.watched.lock().insert(path.to_owned());
    }

    /// Waits up to `timeout` for a change since the last wait. Returns whether there was one.
    pub(super) async fn wait(&self, timeout: Duration) -> bool {
        tokio::time::timeout(timeout, self.changed.notified()).await.is_ok()
    }

    /// Ends the next wait at once, for a caller that has not read everything that may have changed.
    pub(super) fn repeat(&self) {
        self.changed.notify_one();
    }
}

impl ChangeListener for ChangeSignal {
    fn changed(&self, path: &str) {
        if self.watched.lock().contains(path) {
            self.changed.notify_one();
        }
    }
}
